// A section of Settings, which loads by itself, and its lists and buttons.

import { confirm } from "../ui/dialogs.js";
import { useAnswer, useListener } from "../ui/hooks.js";
import { Button, breakable, Card, ErrorLine } from "../ui/parts.js";
import { createContext, html, useContext, useRef } from "../ui/preact.js";
import { warningsOf } from "../ui/warnings.js";

/** @import { Children } from "../ui/preact.js" */

const AWAITED_EVERY_MS = 3000;

/** The function that reloads the list in which a button stands. */
export const Reloading = createContext(async () => {});

/**
 * Return the component of a section. It asks the node by itself, so one that fails leaves the others.
 * @template T @param {string} title @param {() => Promise<T>} ask @param {(answer: T) => Children} show
 * @param {(answer: T) => boolean} [isAwaiting] whether it shows what has not happened yet, and so keeps asking
 */
export const section = (title, ask, show, isAwaiting) =>
  function Section() {
    const card = useRef(/** @type {HTMLElement | null} */ (null));
    const { answer, error, reload } = useAnswer(ask, [], {
      every_ms: (last) => (last && isAwaiting?.(last) ? AWAITED_EVERY_MS : 0),
    });
    useListener(document, "stale", reload);
    function renew() {
      // The button that has the keyboard's focus may be gone afterwards.
      if (card.current?.contains(document.activeElement)) card.current.focus({ preventScroll: true });
      return reload();
    }
    const retry = error && html`<div class="actions"><${Button} onPress=${renew}>Try again<//></div>`;
    return html`<${Card} title=${title} tabindex="-1" ref=${card}>
      <${ErrorLine} error=${error} />
      <div class="form">
        <${Reloading} value=${renew}>${retry ?? (answer ? show(answer) : html`<p class="hint">Loading …</p>`)}<//>
      </div>
    <//>`;
  };

/** @param {{ rows: Children[], empty?: string }} props */
export const Items = ({ rows, empty }) =>
  rows.length ? html`<ul class="items">${rows}</ul>` : html`<p class="hint">${empty}</p>`;

/** @param {{ name: string, about: Children, children: Children }} props `children` are its buttons */
export const Item = ({ name, about, children }) =>
  html`<li><div><strong>${breakable(name)}</strong><p class="hint">${about}</p></div>${children}</li>`;

/**
 * Show a button that reloads its section if `onPress` resolves to a true value.
 * @param {{ onPress: () => unknown }} props
 */
export function ChangeButton({ onPress, ...props }) {
  const reload = useContext(Reloading);
  return html`<${Button} onPress=${async () => (await onPress()) && reload()} ...${props} />`;
}

/**
 * Show a button such as "Revoke", which asks first. `what` completes its name and its question. `text` says what
 * follows.
 * @param {{ verb: string, what: string, text: string, onConfirm: () => unknown, title?: string,
 *   action?: string, label?: string, warnOf?: import("#api").ProtoInput.ListWarningsRequest,
 *   premise?: import("../ui/dialogs.js").Premise }} props
 *   `label` replaces the verb on the button
 */
export function DeleteButton({
  verb,
  what,
  text,
  onConfirm,
  title = `${verb} ${what}?`,
  action = verb,
  label,
  warnOf,
  premise,
}) {
  const ask = async () =>
    confirm(title, text, { action, onConfirm, premise, warnings: warnOf && (await warningsOf(warnOf)) });
  return html`<${ChangeButton} class="danger" aria-label=${label ?? `${verb} ${what}`} onPress=${ask}>
    ${label ?? verb}
  <//>`;
}
