// The small parts that pages share: cards, notices, buttons that wait, toasts and values to copy.

import { reloadIfOutdated } from "../outdated.js";
import { loginCommand } from "../session.js";
import { useAnswer } from "./hooks.js";
import { html, useRef, useState } from "./preact.js";

/** @import { Children } from "./preact.js" */

const COPIED_MS = 2000;
const TOAST_MS = 4000;

/** Return a long name with breaks where its words end. A dot between digits is no such place. @param {string} name */
export const breakable = (name) =>
  (name.match(/(?:[^_/.]|\.(?=\d))+[_/.]*|[_/.]+/g) ?? []).map((word, place) => (place ? html`<wbr />${word}` : word));

// A number with more characters does not fit beside a curve on the narrowest phone.
const SHORT_NUMBER = 10;

/** Return a value whose number stays on one line. Only its unit may wrap. @param {string} value */
export function unbroken(value) {
  const [, number, unit] =
    value.match(/^(\p{Cf}?[-−]?\p{Nd}[\p{Nd}.,’\u202f\u00a0]*\p{Nd}(?:E[-−]?\d+)?)(\s.*)?$/u) ?? [];
  if (!number || number.length <= SHORT_NUMBER) return value;
  return html`<span class="long-number">${number}</span><wbr />${unit}`;
}

/** Return the names of the classes that are not false. @param {...unknown} names */
export const classes = (...names) => names.filter(Boolean).join(" ");

/** @param {{ title: string, children: Children }} props */
export const Card = ({ title, children, ...attributes }) =>
  html`<section class="card part" aria-label=${title} ...${attributes}><h2>${title}</h2>${children}</section>`;

/** @param {{ children: Children }} props */
export const Warning = ({ children }) => html`<div class="notice caution">${children}</div>`;

/** @param {{ colour: string }} props */
export const Dot = ({ colour }) => html`<span class="dot" style=${{ "--c": colour }} />`;

/**
 * Show a failure. It is there without one too: a screen reader announces only a change.
 * @param {{ error?: Error | string }} props
 */
export const ErrorLine = ({ error, ...attributes }) =>
  html`<p class="error" role="alert" ...${attributes}>${error instanceof Error ? error.message : error || null}</p>`;

/**
 * Show a page when its module has arrived.
 * @param {{ load: () => Promise<{ default: unknown }>, parameters: URLSearchParams }} props
 */
export function LazyPage({ load, parameters }) {
  const { answer: module, error } = useAnswer(() => load().catch(reloadIfOutdated));
  if (error) return html`<${ErrorLine} error="The node did not send this page. Reload it." />`;
  return module && html`<div><${module.default} parameters=${parameters} /></div>`;
}

/** Tell a visitor how to become the owner. @param {{ purpose: string }} props for example "set alarms" */
export const OwnerNotice = ({ purpose }) =>
  html`<p class="notice">Log in as the owner to ${purpose}: run <code>${loginCommand()}</code> on a node and open its link.</p>`;

/**
 * Return the attributes of a button that waits, and a function that runs its work. A second press meanwhile does
 * nothing. The button is not `disabled`, which would drop the keyboard's focus.
 */
export function useBusy() {
  const [isBusy, setBusy] = useState(false);
  /** @param {() => unknown} work @param {(failure: Error) => void} onError */
  async function run(work, onError) {
    if (isBusy) return;
    setBusy(true);
    try {
      await work();
    } catch (failure) {
      onError(/** @type {Error} */ (failure));
    } finally {
      setBusy(false);
    }
  }
  return { attributes: { "aria-busy": isBusy || undefined }, run };
}

/**
 * Show a button that is busy while `onPress` runs. Its class may be "primary", "danger" or "quiet".
 * @param {{ onPress: () => unknown, onError?: (text: string) => void, children: Children }} props `onError` gets ""
 *   at a press, and the text of a failure. Without it, a failure is a toast.
 */
export function Button({ onPress, onError, children, ...attributes }) {
  const busy = useBusy();
  function press() {
    onError?.("");
    busy.run(onPress, ({ message }) => (onError ? onError(message) : toast(message, "bad")));
  }
  return html`<button type="button" onClick=${press} ...${busy.attributes} ...${attributes}>${children}</button>`;
}

/** Say for some seconds that something was done, or has failed. @param {string} text @param {"good" | "bad"} look */
export function toast(text, look = "good") {
  const role = look === "bad" ? "alert" : "status";
  const element = Object.assign(document.createElement("p"), { className: `toast ${look}` });
  element.setAttribute("role", role);
  // The dialog that caused the toast may be about to close.
  setTimeout(() => {
    document.querySelector(".toast")?.remove();
    // An open dialog covers everything outside it.
    ([...document.querySelectorAll("dialog[open]")].at(-1) ?? document.body).append(element);
    // A screen reader announces only a change.
    setTimeout(() => element.append(text));
  });
  setTimeout(() => element.remove(), look === "bad" ? 3 * TOAST_MS : TOAST_MS);
}

/** @param {HTMLElement} code */
async function copy(code) {
  try {
    await navigator.clipboard.writeText(code.textContent);
    return true;
  } catch {
    // A page without TLS has no clipboard. The text stays selected, for a copy by hand.
    getSelection()?.selectAllChildren(code);
    return document.execCommand("copy");
  }
}

/**
 * Show a value, which may have several lines, with a button that copies it.
 * @param {{ label?: string, text: string, hint?: Children }} props
 */
export function Copyable({ label = "", text, hint }) {
  const code = useRef(/** @type {HTMLElement | null} */ (null));
  const [word, setWord] = useState("Copy");
  async function press() {
    setWord(code.current && (await copy(code.current)) ? "Copied" : "Selected");
    setTimeout(() => setWord("Copy"), COPIED_MS);
  }
  return html`<div class="field copyable">
    ${label && html`<span class="label">${label}</span>`}
    <div>
      <code ref=${code}>${text}</code>
      <button type="button" aria-label=${`Copy ${label}`.trim()} onClick=${press}>${word}</button>
    </div>
    ${hint && html`<p class="hint">${hint}</p>`}
  </div>`;
}

/** Save the file at an address. Without a name, it gets the one that the node gives. @param {string} href */
export const download = (href, name = "") =>
  Object.assign(document.createElement("a"), { href, download: name, referrerPolicy: "same-origin" }).click();
