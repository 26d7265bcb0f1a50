// The curves of the rows in view: asked for when a row is seen, a few at a time, and again every five minutes
// or for a new version of the series.
// The document gets the event "curves" when some have arrived, and "constant" when a series turns out to be one.

import { get } from "../call.js";
import { firstOf, keyOf } from "../series.js";
import { useLayoutEffect, useRef, useState } from "../ui/preact.js";

/**
 * @typedef {{ key: string, version: number, day_ms: number, onCurve: () => void }} WatchedRow
 *   `day_ms`: a meter's midnight, or 0
 */

const AGAIN_MS = 5 * 60 * 1000;
const RETRY_MS = 2000;
const SHARE_OF_NODE = 10;

/**
 * `versions`: those of the series' rows when the curve was asked for. A dialog may know a newer one than its tile.
 * @type {Map<string, { curve?: import("#api").SeriesCurve, versions: number[], day_ms: number, due_ms: number }>}
 */
const kept = new Map();
/** @type {Map<Element, WatchedRow & { isInView?: boolean }>} */
const rows = new Map();
let isAsking = false;

const observer = new IntersectionObserver(
  (entries) => {
    for (const { target, isIntersecting } of entries)
      Object.assign(rows.get(target) ?? {}, { isInView: isIntersecting });
    ask();
  },
  { rootMargin: "100px" },
);
setInterval(ask, RETRY_MS);

const rowsInView = () => [...rows.values()].filter((row) => row.isInView);
export const keysInView = () => [...new Set(rowsInView().map((row) => row.key))];

/** @param {import("../series.js").SeriesName} name */
export const curveOf = (name) => kept.get(keyOf(name))?.curve;

/**
 * Return the `ref` for the element of a row. `onCurve` is called when its curve has arrived.
 * @param {WatchedRow} row
 */
export function useCurveInView(row) {
  // A row that is shown already keeps its curve until the next one comes, or each late reading would make it flicker.
  useState(() => kept.get(row.key)?.versions.includes(row.version) || kept.delete(row.key));
  const ref = useRef(/** @type {Element | null} */ (null));
  useLayoutEffect(() => {
    const element = /** @type {Element} */ (ref.current);
    rows.set(element, row);
    observer.observe(element);
    return () => {
      observer.unobserve(element);
      rows.delete(element);
    };
  }, [row.key, row.version, row.day_ms]);
  return ref;
}

/** @param {WatchedRow} row */
function isDue({ key, version, day_ms }) {
  const found = kept.get(key);
  return !found?.versions.includes(version) || found.due_ms <= performance.now() || found.day_ms < day_ms;
}

async function ask() {
  if (isAsking || document.hidden) return;
  isAsking = true;
  const shown = new Set([...rows.values()].map((row) => row.key));
  for (const [key, { due_ms }] of kept) if (due_ms <= performance.now() && !shown.has(key)) kept.delete(key);
  try {
    while (rowsInView().some(isDue)) await askFor(rowsInView().filter(isDue));
  } catch {
    // The page says that its node does not answer; the timer tries again.
  } finally {
    isAsking = false;
  }
}

/** @param {string} key @param {WatchedRow[]} among */
const versionsOf = (key, among) => among.filter((row) => row.key === key).map((row) => row.version);

/** @param {WatchedRow[]} due */
async function askFor(due) {
  const days = new Map(due.map((row) => [row.key, row.day_ms]));
  const keys = firstOf([...days.keys()]);
  const isRepeat = keys.some((key) => kept.has(key));
  const watched = [...rows.values()];
  const begun_ms = performance.now();
  const { curves } = await get("/api/v1/curves", { s: keys, day: Math.max(...days.values()) || undefined });
  const now_ms = performance.now();
  const hasNewConstant = curves.some((curve) => curve.is_constant && !curveOf(curve)?.is_constant);
  for (const key of keys) {
    const curve = curves.find((each) => keyOf(each) === key);
    const versions = versionsOf(key, watched);
    // The series may have changed, and got a new row, while the answer was on its way.
    const present = versionsOf(key, [...rows.values()]);
    if (kept.has(key) || present.every((version) => versions.includes(version)))
      kept.set(key, { curve, versions, day_ms: days.get(key) ?? 0, due_ms: now_ms + AGAIN_MS });
  }
  for (const row of rows.values()) if (keys.includes(row.key)) row.onCurve();
  document.dispatchEvent(new Event("curves"));
  if (hasNewConstant) document.dispatchEvent(new Event("constant"));
  // After its first curves a page takes a tenth of the node's time at most.
  if (isRepeat) await new Promise((resolve) => setTimeout(resolve, (now_ms - begun_ms) * (SHARE_OF_NODE - 1)));
}
