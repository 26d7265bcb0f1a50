// The curves of the rows in view: asked for when a row is seen, a few at a time, and again every five minutes.
// The document gets the event "constant" when a series turns out to be one.

import { get } from "../call.js";
import { firstOf, keyOf } from "../series.js";
import { useLayoutEffect, useRef } from "../ui/preact.js";

/** @typedef {{ key: string, day_ms: number, onCurve: () => void }} WatchedRow `day_ms`: a meter's midnight, or 0 */

const AGAIN_MS = 5 * 60 * 1000;
const RETRY_MS = 2000;
const SHARE_OF_NODE = 10;

/** @type {Map<string, { curve?: import("#api").SeriesCurve, day_ms: number, due_ms: number }>} */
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
  const ref = useRef(/** @type {Element | null} */ (null));
  useLayoutEffect(() => {
    const element = /** @type {Element} */ (ref.current);
    rows.set(element, row);
    observer.observe(element);
    return () => {
      observer.unobserve(element);
      rows.delete(element);
      if (!rows.size) kept.clear();
    };
  }, [row.key, row.day_ms]);
  return ref;
}

/** @param {WatchedRow} row */
function isDue({ key, day_ms }) {
  const found = kept.get(key);
  return !found || found.due_ms <= performance.now() || found.day_ms < day_ms;
}

async function ask() {
  if (isAsking || document.hidden) return;
  isAsking = true;
  try {
    while (rowsInView().some(isDue)) await askFor(rowsInView().filter(isDue));
  } catch {
    // The page says that its node does not answer; the timer tries again.
  } finally {
    isAsking = false;
  }
}

/** @param {WatchedRow[]} due */
async function askFor(due) {
  const days = new Map(due.map((row) => [row.key, row.day_ms]));
  const keys = firstOf([...days.keys()]);
  const isRepeat = keys.some((key) => kept.has(key));
  const begun_ms = performance.now();
  const { curves } = await get("/api/v1/curves", { s: keys, day: Math.max(...days.values()) || undefined });
  const now_ms = performance.now();
  const hasNewConstant = curves.some((curve) => curve.is_constant && !curveOf(curve)?.is_constant);
  for (const key of keys) {
    const curve = curves.find((each) => keyOf(each) === key);
    kept.set(key, { curve, day_ms: days.get(key) ?? 0, due_ms: now_ms + AGAIN_MS });
  }
  for (const row of rows.values()) if (keys.includes(row.key)) row.onCurve();
  if (hasNewConstant) document.dispatchEvent(new Event("constant"));
  // After its first curves a page takes a tenth of the node's time at most.
  if (isRepeat) await new Promise((resolve) => setTimeout(resolve, (now_ms - begun_ms) * (SHARE_OF_NODE - 1)));
}
