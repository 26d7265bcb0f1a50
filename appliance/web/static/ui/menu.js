// A button that unfolds a list of links and buttons.

import { Icon } from "../icons.js";
import { useListener } from "./hooks.js";
import { html, useRef } from "./preact.js";

/**
 * A choice, Escape or a click elsewhere closes it. A button with `data-stays` leaves it open.
 * @param {{ label?: string, children: import("./preact.js").Children }} props `label`: the name for a screen reader
 */
export function Menu({ label, children, ...attributes }) {
  const menu = useRef(/** @type {HTMLDetailsElement | null} */ (null));
  function close() {
    // The focus would be lost in the folded list, and a dialog could not give it back.
    if (menu.current?.contains(document.activeElement)) menu.current.querySelector("summary")?.focus();
    menu.current?.removeAttribute("open");
  }
  useListener(document, "click", (/** @type {Event & { target: Element }} */ { target }) => {
    if (!menu.current?.contains(target) || target.closest("a, button:not([data-stays])")) close();
  });
  const reveal = () => menu.current?.open && menu.current.lastElementChild?.scrollIntoView({ block: "nearest" });
  return html`<details class="menu" ref=${menu} onToggle=${reveal}
    onKeyDown=${(/** @type {KeyboardEvent} */ { key }) => key === "Escape" && close()} ...${attributes}>
    <summary aria-label=${label}><${Icon} name="more" />More</summary>
    <div>${children}</div>
  </details>`;
}
