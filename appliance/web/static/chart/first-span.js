// The span with which a chart opens.

import { SPANS } from "./spans.js";

const DAY_MS = 86400e3;
const READINGS_WANTED = 60;
// Days say more about a meter than minutes do, and a day more about a door.
const SPAN_OF_KIND = { measurement: 0, meter: 7 * DAY_MS, state: DAY_MS };

/**
 * Return the shortest of SPANS that the readings fill up to now, or 0.
 * @param {import("#api").ListedSeries[]} rows @param {number} now
 */
export function filledSpan(rows, now) {
  const least = Math.max(
    ...rows.map(({ kind, time_ms = now, first_time_ms, reading_count }) => {
      const usual = (time_ms - first_time_ms) / Math.max(reading_count - 1, 1);
      const telling = Math.min(SPAN_OF_KIND[kind] ?? 0, time_ms - first_time_ms);
      return Math.max(READINGS_WANTED * usual, 2 * (now - time_ms), telling);
    }),
  );
  return SPANS.map(([, span]) => Number(span)).find((span) => span >= least) ?? 0;
}
