// A series on the pages: its name and key, the way to its chart, and its warning.

import * as format from "./format.js";

/**
 * @import { ChartAnswer, HomeRow, ListedSeries, MeterToday } from "#api"
 * @typedef {Pick<HomeRow, "sensor" | "metric">} SeriesName
 * @typedef {(HomeRow | ListedSeries) & Partial<HomeRow>} SeriesRow a series with its newest reading
 */

const MINUTE_MS = 60e3;
// A sensor's clock may be a little ahead.
const AHEAD_MS = MINUTE_MS;

/** Tell whether a metric or a search may name a roll-up, like `power@1h.max`. @param {string} text */
export const mayNameRollUp = (text) => text.includes("@");
/** @param {SeriesName} name */
export const keyOf = ({ sensor, metric }) => `${sensor}\n${metric}`;
/** @param {...string} keys */
export const chartLink = (...keys) => `#/chart?${new URLSearchParams(keys.map((key) => ["s", key]))}`;

// How many of them one request may name, by its length: names are long where people like them so.
const AT_ONCE = 20;
const URL_BYTES_MAX = 3500;

/** Return the first keys that fit into one request, and at least one. @param {string[]} keys */
export function firstOf(keys) {
  const fits = (/** @type {number} */ count) => chartLink(...keys.slice(0, count)).length <= URL_BYTES_MAX;
  return keys.slice(0, AT_ONCE).filter((_, place) => place === 0 || fits(place + 1));
}

/** @type {(row: SeriesRow, now: number) => number} */
const ageOf = ({ time_ms, future_ms }, now) => now - (time_ms ?? future_ms ?? now);

/** Return the words for a series that the node calls silent, or "". @param {Pick<SeriesRow, "silence" | "silence_since_ms">} row @param {number} now */
export function silenceOf({ silence, silence_since_ms }, now) {
  const since = silence_since_ms ?? now;
  if (silence === "offline") return `offline since ${format.since(since, now)}`;
  return silence ? `silent for ${format.age(now - since)}` : "";
}

/** Return the warning about a reading that is old or no measurement, or "". @param {SeriesRow} row @param {number} now */
export function warningOf(row, now) {
  if (row.silence) return silenceOf(row, now);
  const age = ageOf(row, now);
  if (age < -AHEAD_MS) return `in ${format.age(-age)}: wrong\u00a0clock?`;
  return row.is_probe_lost ? "probe\u00a0failed?" : "";
}

/** Tell whether the word of a state says that something is going on. @param {string} word */
export const isActive = (word) => /^(open|on|wet|leak|detected|motion|occupied|unlocked|smoke|running)$/i.test(word);

/** Return the beginning of the day, in the browser's zone. @param {number} now_ms */
export const midnight = (now_ms) => new Date(now_ms).setHours(0, 0, 0, 0);

/**
 * Return what a meter has counted today, or null if that is not known. `today` is some minutes old, and a small rise
 * since then is added. Anything else may be a restart or a glitch, which only the node can tell.
 * @param {SeriesRow} row @param {MeterToday | null | undefined} today @param {number} now_ms
 */
export function countedToday({ kind, meter_kind, value, text }, today, now_ms) {
  if (kind !== "meter" || text !== undefined || today?.begin_ms !== midnight(now_ms)) return null;
  if (today.last === null || meter_kind === "amount") return today.increase;
  const rise = Number(value) - today.last;
  return today.increase + (rise > 0 && rise <= today.last / 10 ? rise : 0);
}

/** Tell whether a chart's readings are all 0 or 1, as those of a door. @param {ChartAnswer} chart */
export const isSwitch = ({ step_ms: step, values = [], min = [], max = [] }) =>
  (step ? [...min, ...max] : values).every((each) => each === null || each === 0 || each === 1);
