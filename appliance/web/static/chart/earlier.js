// The earlier period with which a chart is compared, by the browser's calendar.

import { periodAt } from "./spans.js";

const HOUR_MS = 3600e3;
const DAY_MS = 24 * HOUR_MS;
const MONTH_MS = 730.5 * HOUR_MS;
// Weeks are compared from Monday to Monday.
const WEEKS_OF_YEAR = 52;

/** @typedef {{ months?: number, days?: number, ms?: number }} Distance */

/**
 * Return the same time of day, some months or days away. A day that the month lacks gives the month's end.
 * @param {number} time @param {Distance} distance @param {1 | -1} sign
 */
export function moved(time, { months = 0, days = 0, ms = 0 }, sign) {
  if (ms) return { time: time + sign * ms, exists: true };
  const date = new Date(time);
  const day = date.getDate();
  date.setMonth(date.getMonth() + sign * months, day + sign * days);
  const exists = !months || date.getDate() === day;
  return { time: exists ? date.getTime() : periodAt("month", date.getTime())[0], exists };
}

/** @param {string} compare @param {string} period @param {string} per @param {number[]} range @returns {Distance} */
export function distanceOf(compare, period, per, [begin, end]) {
  // Chosen days may begin and end within a month.
  const hasWholeMonths = new Date(begin).getDate() === new Date(end).getDate() && end - begin > 2 * DAY_MS;
  const isByMonths =
    period === "month" || period === "year" || (per === "month" && (hasWholeMonths || compare === "year"));
  if (isByMonths) return { months: compare === "year" ? 12 : Math.max(Math.round((end - begin) / MONTH_MS), 1) };
  if (compare === "year" && period === "week") return { days: 7 * WEEKS_OF_YEAR };
  if (compare === "year") return { days: Math.round((begin - moved(begin, { months: 12 }, -1).time) / DAY_MS) };
  const days = Math.round((end - begin) / DAY_MS);
  return days && Math.abs(end - begin - days * DAY_MS) <= HOUR_MS ? { days } : { ms: end - begin };
}

/**
 * Return the earlier range, a function for the end of its part that matches the chart up to a time, and one from its
 * times to those of the chart, which gives null for a day that the chart's month lacks.
 * @param {string} compare "previous" or "year" @param {string} period @param {string} per the width of bars, if any
 * @param {number[]} range
 */
export function earlierOf(compare, period, per, range) {
  const distance = distanceOf(compare, period, per, range);
  const [begin, end] = range.map((time) => moved(time, distance, -1).time);
  /** @param {number} time */
  const sameEnd = (time) =>
    time < range[1] ? Math.min(Math.max(moved(time, distance, -1).time, begin + 1), end) : end;
  /** @param {number} time */
  function later(time) {
    const found = moved(time, distance, 1);
    return found.exists ? found.time : null;
  }
  return { range: [begin, end], sameEnd, later };
}

/**
 * Return the amounts of earlier bars at the places of the chart's bars. An hour that the clock showed twice is one.
 * @param {import("#api").MeterBars | undefined} bars @param {number[]} edges
 * @param {(time: number) => number | null} later
 */
export function alignedBars(bars, edges, later) {
  /** @type {(number | null)[]} */
  const aligned = edges.slice(1).map(() => null);
  bars?.counted.forEach((amount, place) => {
    const time = later(bars.edges_ms[place]);
    const target = time === null ? -1 : edges.findLastIndex((edge) => edge <= time);
    if (amount !== null && target >= 0 && target < aligned.length) aligned[target] = (aligned[target] ?? 0) + amount;
  });
  return aligned;
}
