// The span with which a chart opens.

import { SPANS } from "./spans.js";

const DAY_MS = 86400e3;
const READINGS_WANTED = 60;
// A chart shows at least the day of the small curve that leads to it. A meter needs several days to compare.
const SPAN_OF_KIND = { measurement: DAY_MS, meter: 7 * DAY_MS, state: DAY_MS };

/**
 * Return the shortest of SPANS that the readings fill up to now, or 0.
 * @param {import("#api").ListedSeries[]} rows @param {number} now
 */
export function filledSpan(rows, now) {
  const least = Math.max(
    ...rows.map(({ kind, time_ms = now, first_time_ms, reading_count }) => {
      const usual = (time_ms - first_time_ms) / Math.max(reading_count - 1, 1);
      const telling = Math.min(SPAN_OF_KIND[kind] ?? 0, now - first_time_ms);
      return Math.max(READINGS_WANTED * usual, 2 * (now - time_ms), telling);
    }),
  );
  return SPANS.map(([, span]) => Number(span)).find((span) => span >= least) ?? 0;
}
