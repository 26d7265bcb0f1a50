// Series that are pinned to Home. An owner pins in the cluster, for all browsers. Other readers pin in their browser.

import { call } from "./call.js";
import { keyOf } from "./series.js";
import { isOwner } from "./session.js";

/** @typedef {Pick<import("#api").DescribedSeries, "sensor" | "metric" | "pinned">} Pinnable */

const PINS_MAX = 12;
const PLACE = "pins";

/** Return the keys of the series that this browser has pinned. @returns {string[]} */
export function pins() {
  try {
    const found = JSON.parse(localStorage.getItem(PLACE) ?? "[]");
    return Array.isArray(found) ? found.filter((key) => /^[^\n]+\n[^\n]+$/.test(key)).slice(0, PINS_MAX) : [];
  } catch {
    return [];
  }
}

/** @param {Pinnable} row */
export const isPinned = (row) => Boolean(row.pinned) || pins().includes(keyOf(row));

/** Tell whether this reader can change the pin of a series. @param {Pinnable} row */
export const mayPin = (row) => isOwner() || (!row.pinned && (isPinned(row) || pins().length < PINS_MAX));

/** @param {Pinnable} row */
export function unpinHere(row) {
  localStorage.setItem(PLACE, JSON.stringify(pins().filter((key) => key !== keyOf(row))));
}

/** @param {Pinnable} row */
export async function togglePin(row) {
  if (!mayPin(row)) return;
  const pinned = !isPinned(row);
  if (isOwner()) {
    await call("DeviceService/SetDescription", { sensor: row.sensor, metric: row.metric, pinned, replace: true });
    row.pinned = pinned;
  }
  if (!pinned) unpinHere(row);
  else if (!isOwner()) localStorage.setItem(PLACE, JSON.stringify([...pins(), keyOf(row)]));
}
