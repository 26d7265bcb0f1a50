// Dialogs, which are sheets from the bottom on a phone. Back closes one, and so does leaving the page.

import { refuseStale } from "../call.js";
import { catchBack } from "../places.js";
import { Form } from "./forms.js";
import { useId, useListener } from "./hooks.js";
import { createContext, html, render, useContext, useLayoutEffect, useRef } from "./preact.js";
import { Warnings } from "./warnings.js";

/** @import { Children } from "./preact.js" */

const Closing = createContext((/** @type {unknown} */ _result) => {});

/** Return the function that closes the dialog of this component. Its argument is the result of `openDialog`. */
export const useClose = () => useContext(Closing);

/**
 * Show content that has a `Dialog` or `FormDialog` in it. Resolve when that is closed: to undefined, unless it was
 * closed with a result.
 * @param {Children} content @returns {Promise<any>}
 */
export function openDialog(content) {
  const root = document.body.appendChild(document.createElement("div"));
  return new Promise((resolve) => {
    /** @param {unknown} result */
    function close(result) {
      // The browser gives the focus back to the button that opened it.
      root.querySelector("dialog")?.close();
      render(null, root);
      root.remove();
      resolve(result);
    }
    render(html`<${Closing} value=${close}>${content}<//>`, root);
  });
}

/** @param {{ title: Children, children: Children }} props */
export function Dialog({ title, children }) {
  const id = useId();
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const close = useClose();
  const dismiss = () => close(undefined);
  useListener(window, "hashchange", dismiss);
  useLayoutEffect(() => {
    element.current?.showModal();
    catchBack();
  }, []);
  return html`<dialog class="sheet" aria-labelledby=${id} ref=${element} onClose=${dismiss}>
    <div class="sheet-head">
      <h2 id=${id} tabindex="-1" autofocus>${title}</h2>
      <button type="button" class="quiet" aria-label="Close" onClick=${dismiss}>✕</button>
    </div>
    <div class="sheet-body">${children}</div>
  </dialog>`;
}

/**
 * Show a form in a dialog, which closes when `onSubmit` succeeds. Its result is what `onSubmit` returns, or else true.
 * @param {{ title: Children } & Parameters<typeof Form>[0]} props
 */
export function FormDialog({ title, onSubmit, ...props }) {
  const close = useClose();
  const submit = async (/** @type {unknown} */ values) => close((await onSubmit(values)) ?? true);
  return html`<${Dialog} title=${title}>
    <${Form} ...${props} onSubmit=${submit} onCancel=${() => close(undefined)} />
  <//>`;
}

/**
 * What a question relies on. It holds only what the question promises, and no count or time of readings, which change
 * all the time.
 * @typedef {{ what: string, shown: unknown, present: () => Promise<unknown> }} Premise `what`: as for `refuseStale`
 */

/** Refuse a step whose premise no longer holds, and let the lists behind the dialog load again. @param {Premise} premise */
export async function checkPremise({ what, shown, present }) {
  const found = await present();
  try {
    refuseStale(what, shown, found);
  } catch (refusal) {
    document.dispatchEvent(new Event("stale"));
    throw refusal;
  }
}

/**
 * Ask before a step that cannot be undone. Resolve to whether the reader agreed and `onConfirm` succeeded.
 * The question may stay open for hours, so its `premise` is checked just before `onConfirm`.
 * @param {string} title
 * @param {Children} text one paragraph, or a list of them
 * @param {{ action?: string, look?: string, onConfirm?: () => unknown, premise?: Premise,
 *   warnings?: import("#api").Proto.ChangeWarning[] }} options
 */
export async function confirm(
  title,
  text,
  { action = "Delete", look = "danger", onConfirm = () => {}, premise, warnings } = {},
) {
  async function submit() {
    if (premise) await checkPremise(premise);
    return onConfirm();
  }
  const question = html`<${FormDialog} title=${title} submit=${action} look=${look} onSubmit=${submit}>
    ${[text].flat().map((paragraph) => html`<p>${paragraph}</p>`)}<${Warnings} warnings=${warnings} />
  <//>`;
  return (await openDialog(question)) !== undefined;
}

/** Show a secret that the node does not show again. @param {string} title @param {Children} content */
export const showOnce = (title, content) =>
  openDialog(html`<${Dialog} title=${title}><div class="form">${content}<${Done} /></div><//>`);

const Done = () =>
  html`<div class="actions"><button type="button" class="primary" onClick=${useClose()}>Done</button></div>`;
