// What Home and Sensors have around their lists: the search, and the buttons that turn pages.

import { replaceAddress } from "../places.js";
import { useListener } from "../ui/hooks.js";
import { html, useLayoutEffect, useRef } from "../ui/preact.js";

const SEARCH_AFTER_MS = 150;

/**
 * Put each change of a list's state into the address, for the way back from a chart.
 * @param {string} page @param {Record<string, string | false>} state
 */
export function useAddress(page, state) {
  const kept = new URLSearchParams(Object.entries(state).flatMap(([name, value]) => (value ? [[name, value]] : [])));
  const address = `#/${page}${kept.toString() && `?${kept}`}`;
  const shown = useRef(address);
  useLayoutEffect(() => {
    if (shown.current !== address) replaceAddress(address);
    shown.current = address;
  }, [address]);
}

/** Return the offset of the page in an address, and then those of the pages before it. @param {URLSearchParams} parameters */
export const offsetsIn = (parameters) => [...(parameters.get("offset")?.match(/[1-9]\d{0,6}/g) ?? []).map(Number), 0];

/**
 * Show a search field. `/` goes to it, and Escape empties it.
 * @param {{ label: string, first: string, onSearch: (changed: { q: string }) => void }} props
 *   other props are attributes of the input
 */
export function Search({ label, first, onSearch, ...attributes }) {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  const timer = useRef(0);
  function searchIn(/** @type {number} */ delay_ms) {
    clearTimeout(timer.current);
    timer.current = setTimeout(() => input.current && onSearch({ q: input.current.value }), delay_ms);
  }
  useListener(document, "keydown", (/** @type {KeyboardEvent & { target: Element }} */ event) => {
    const isTaken = event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input, select, textarea");
    if (event.key === "/" && !isTaken) {
      event.preventDefault();
      input.current?.focus();
    } else if (event.key === "Escape" && event.target === input.current && input.current.value) {
      event.preventDefault();
      input.current.value = "";
      searchIn(0);
    }
  });
  return html`<label class="sr" for="search">${label}</label>
    <input type="search" id="search" autocomplete="off" defaultValue=${first} ref=${input}
      onInput=${() => searchIn(SEARCH_AFTER_MS)} ...${attributes} />`;
}

/** @param {{ children: import("../ui/preact.js").Children }} props */
export const SearchBar = ({ children, ...attributes }) =>
  html`<form class="bar" role="search" onSubmit=${(/** @type {Event} */ event) => event.preventDefault()}
    ...${attributes}>${children}</form>`;

/**
 * @param {{ previous: number | null, next: number | null, onTurn: (changed: { offset: number }) => void }} props
 *   the offsets of the neighbouring pages
 */
export function Pager({ previous, next, onTurn, ...attributes }) {
  /** @param {string} text @param {number | null} offset */
  function button(text, offset) {
    function turn() {
      onTurn({ offset: offset ?? 0 });
      scrollTo(0, 0);
    }
    return html`<button type="button" disabled=${offset === null} onClick=${turn}>${text}</button>`;
  }
  return html`<div hidden=${previous === null && next === null} ...${attributes}>
    ${button("‹ Previous", previous)}${button("Next ›", next)}
  </div>`;
}
