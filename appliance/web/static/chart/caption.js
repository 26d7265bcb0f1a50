// The words around a chart: its span, what it leaves out, and the limits of alarms.

import * as format from "../format.js";
import { struckCaption } from "./correcting/struck.js";
import { remarksOn } from "./remarks.js";

/** @import { ChartAnswer } from "#api" */

const DAY_MS = 86400e3;

export const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone?.replace("Etc/Unknown", "") ?? "";

const dates = (/** @type {Intl.DateTimeFormatOptions} */ options) => new Intl.DateTimeFormat(undefined, options);
const days = dates({ dateStyle: "medium" });
const isMidnight = (/** @type {number} */ time) => new Date(time).setHours(0, 0, 0, 0) === time;

/** @param {number[]} range @param {boolean} isExact a long span has its times too, and any span its seconds */
export function spanText([begin, end], isExact = false) {
  const isLong = !isExact && end - begin > 5 * DAY_MS;
  if (isLong || (isMidnight(begin) && isMidnight(end))) return days.formatRange(begin, end - 1);
  const year = new Date(begin).getFullYear() === new Date().getFullYear() ? undefined : "numeric";
  const second = end - begin < 600e3 || (isExact && (begin % 60e3 || end % 60e3)) ? "2-digit" : undefined;
  const moments = dates({ year, month: "short", day: "numeric", hour: "numeric", minute: "2-digit", second });
  return moments.formatRange(begin, end);
}

/** @param {import("./load.js").Chart} chart @param {boolean} isEmpty nothing is drawn */
export function caption({ drawn }, isEmpty) {
  const remarks = remarksOn(drawn.map(({ answer }) => answer));
  if (isEmpty) {
    const isStored = drawn.some(({ answer }) => answer.exists || answer.timeline);
    return [...remarks, isStored ? "Choose All to see where there are some." : ""].join(" ").trim();
  }
  const lines = drawn.filter(({ look, answer }) => look === "line" && !answer.rms).map(({ answer }) => answer);
  return [...remarks, ...new Set(lines.flatMap(limitsOf)), struckCaption(drawn)].filter(Boolean).join(" ");
}

const limitsOf = (/** @type {ChartAnswer} */ answer) =>
  answer.limits.map(
    ({ name, above, below }) =>
      `The alarm “${name}” fires ${above === undefined ? "below" : "above"} ${format.described(above ?? below, { unit: answer.unit }, 15)} (dashed where in sight).`,
  );

/** Return a time as the browser's clock shows it, such as "2026-01-31 18:30:00.000". @param {number} time */
export const localTime = (time) =>
  new Date(time - new Date(time).getTimezoneOffset() * 60e3).toISOString().replace("T", " ").slice(0, -1);
