// What the rows of series share on cards, in the device's dialog and on Sensors.

import { distinct } from "../digits.js";
import * as format from "../format.js";
import { Icon } from "../icons.js";
import { keyOf, midnight, warningOf } from "../series.js";
import { useRedraw } from "../ui/hooks.js";
import { Button, classes, unbroken } from "../ui/parts.js";
import { html, useLayoutEffect } from "../ui/preact.js";
import { curveOf, useCurveInView } from "./curves.js";

/**
 * @typedef {import("../series.js").SeriesRow & { now_ms: number }} Row a series, with the node's time when it was read
 */

/**
 * Return the curve of a row, its warning, and the attributes of its element.
 * @param {Row} row @param {{ look?: string, countsToday?: boolean }} options
 */
export function useRow(row, { look, countsToday } = {}) {
  const redraw = useRedraw();
  const day_ms = countsToday && row.kind === "meter" ? midnight(row.now_ms) : 0;
  const ref = useCurveInView({ key: keyOf(row), version: row.version, day_ms, onCurve: redraw });
  const curve = curveOf(row);
  const warning = warningOf(row, row.now_ms);
  // The first date that a page formats takes long, so it waits for the pointer.
  function onPointerMove(/** @type {{ currentTarget: HTMLElement }} */ { currentTarget }) {
    if (row.time_ms !== undefined) currentTarget.title = format.when(row.time_ms);
  }
  const names = classes(look, warning && "stale", row.alarm === "ringing" && "fires", row.is_low && "low");
  return { curve, warning, attributes: { ref, class: names, onPointerMove } };
}

// A room or the weather may rest for hours. Only half a day within one rounding step shows a finer sensor.
const RESTING_WINDOWS_MAX = 24;

/** Return the newest reading, with the digits in which its curve moves and its alarms decide. @param {Row} row */
function newestText(row) {
  if (row.kind !== "measurement" || row.text !== undefined || row.future_ms) return format.newest(row);
  const means = curveOf(row)?.mean.filter((mean) => mean !== null) ?? [];
  const mayRest = format.hasKnownDecimals(row) && means.length <= RESTING_WINDOWS_MAX;
  return distinct(row.value, row, { among: mayRest ? [] : means, limits: row.thresholds });
}

/** @param {{ row: Row }} props */
export function Newest({ row }) {
  const isText = row.text !== undefined || row.future_ms;
  return isText ? html`<span class="text">${newestText(row)}</span>` : html`<span>${unbroken(newestText(row))}</span>`;
}

/** @param {{ warning: string }} props */
export const RowWarning = ({ warning }) => (warning ? html`<span class="old">⚠\u00a0${warning}</span>` : null);

/** @param {{ label: string, onPress: () => unknown }} props */
export const EditButton = ({ label, ...props }) =>
  html`<${Button} class="quiet open" aria-label=${`Edit ${label}`} ...${props}><${Icon} name="edit" /><//>`;

/**
 * Give a lost focus to the element with this `data-key`.
 * @param {Element | null} within @param {string | null} [key]
 */
export function refocus(within, key) {
  if (!key || document.activeElement !== document.body) return;
  const found = /** @type {HTMLElement | null} */ (within?.querySelector(`[data-key="${CSS.escape(key)}"]`));
  found?.focus({ preventScroll: true });
}

/**
 * Keep the focus on an element with a `data-key` when a render moves it to another list.
 * @param {{ current: Element | null }} within
 */
export function useKeptFocus(within) {
  const key = document.activeElement?.getAttribute("data-key");
  useLayoutEffect(() => refocus(within.current, key));
}
