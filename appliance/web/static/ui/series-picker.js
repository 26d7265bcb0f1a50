// A search field that finds series by their display names and their own names, and lets the reader pick one.

import { get } from "../call.js";
import * as format from "../format.js";
import { mayNameRollUp } from "../series.js";
import { useAnswer, useId } from "./hooks.js";
import { breakable, unbroken } from "./parts.js";
import { html, useLayoutEffect, useState } from "./preact.js";

/** @import { ListedSeries, SeriesAnswer } from "#api" */

const FOUND_MAX = 50;
const TYPING_MS = 120;

/** Return the name under which a series is stored. @param {{ sensor: string, metric: string }} series */
export const ownName = ({ sensor, metric }) =>
  html`<small class="own-name">${breakable(`${sensor} ${metric}`)}</small>`;

/** Return the content of a line in a list of series. @param {ListedSeries} row */
export const seriesLine = (row) =>
  html`<span class="names"><span>${breakable(row.title)}</span>${ownName(row)}</span>
    <span class="newest-value">
      ${row.text === undefined ? unbroken(format.described(row.value, row)) : format.describedText(row.text, row, 16)}
    </span>`;

/** Return the series that have the text in a name. Those that Home folds away or hides come last. @param {string} q */
async function search(q) {
  const found = await get("/api/v1/series", { q, limit: FOUND_MAX, rollups: Number(mayNameRollUp(q)) });
  const rank = (/** @type {ListedSeries} */ { hidden, diagnostic }) => 2 * Number(hidden) + Number(diagnostic);
  found.series.sort((a, b) => rank(a) - rank(b));
  return found;
}

/** @param {SeriesAnswer} answer */
function noteOn({ series, total }) {
  if (!series.length) return "No series has such a name.";
  return total > series.length ? `${format.count(total - series.length)} more: type more of the name.` : null;
}

/**
 * @param {{ label: string, isLabelHidden?: boolean, onPick: (row: ListedSeries) => void }} props Other props are
 *   attributes of the input, such as `placeholder`.
 */
export function SeriesPicker({ label, isLabelHidden, onPick, ...attributes }) {
  const id = useId();
  const [text, setText] = useState("");
  // "picking": Enter was pressed before the answer came.
  const [phase, setPhase] = useState(/** @type {"closed" | "open" | "picking"} */ ("closed"));
  const [active, setActive] = useState(0);
  const q = phase === "closed" ? null : text.trim();
  const found = useAnswer(async () => (q === null ? null : search(q)), [q], { after_ms: q ? TYPING_MS : 0 });
  const isShown = q !== null && Boolean(found.answer || found.error);
  const rows = (!found.error && found.answer?.series) || [];

  /** @param {ListedSeries} row */
  function pick(row) {
    setText("");
    setPhase("closed");
    onPick(row);
  }
  useLayoutEffect(() => setActive(0), [found.answer]);
  useLayoutEffect(() => document.getElementById(`${id}-${active}`)?.scrollIntoView({ block: "nearest" }), [active]);
  useLayoutEffect(() => {
    if (phase !== "picking" || !found.isCurrent) return;
    if (rows.length) pick(rows[0]);
    else setPhase("open");
  });

  /** @param {KeyboardEvent} event */
  function onKey(event) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && !isShown) setPhase("open");
    else if (step) setActive((active + step + rows.length) % rows.length || 0);
    else if (event.key === "Escape" && isShown) setPhase("closed");
    else if (event.key !== "Enter") return;
    else if (q !== null && !found.isCurrent) setPhase("picking");
    else if (isShown && rows[active]) pick(rows[active]);
    event.preventDefault();
  }
  /** @param {{ currentTarget: HTMLInputElement }} event */
  function open({ currentTarget }) {
    setText(currentTarget.value);
    setPhase("open");
  }
  const option = (/** @type {ListedSeries} */ row, /** @type {number} */ place) =>
    html`<li id=${`${id}-${place}`} role="option" aria-selected=${place === active} onClick=${() => pick(row)}>
      ${seriesLine(row)}
    </li>`;
  const keepFocus = (/** @type {Event} */ event) => event.preventDefault();
  return html`<div class="field picker">
    <label for=${id} class=${isLabelHidden && "sr"}>${label}</label>
    <input type="search" id=${id} value=${text} autocomplete="off" autocapitalize="off"
      role="combobox" aria-autocomplete="list" aria-controls=${`${id}-list`} aria-expanded=${isShown}
      aria-activedescendant=${isShown && rows.length ? `${id}-${active}` : null}
      onInput=${open} onClick=${open} onKeyDown=${onKey} onBlur=${() => setPhase("closed")} ...${attributes} />
    <div class="found" hidden=${!isShown} onMouseDown=${keepFocus}>
      <ul id=${`${id}-list`} role="listbox" aria-label="Series found">${rows.map(option)}</ul>
      <p class="hint" aria-live="polite">
        ${found.error ? `The search failed: ${found.error.message}` : found.answer && noteOn(found.answer)}
      </p>
    </div>
  </div>`;
}
