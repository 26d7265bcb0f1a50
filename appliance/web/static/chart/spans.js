// @partly-typed
// The spans that a chart can show: the last minutes to years, or a day, week, month or year of the calendar.

const HOUR = 3600e3;
export const SPANS = [
  ["15 min", HOUR / 4],
  ["1 h", HOUR],
  ["6 h", 6 * HOUR],
  ["1 d", 24 * HOUR],
  ["1 w", 168 * HOUR],
  ["30 d", 720 * HOUR],
  ["1 y", 8766 * HOUR],
];
export const PERIODS = [
  ["Day", "day"],
  ["Week", "week"],
  ["Month", "month"],
  ["Year", "year"],
];

// Begin and end of the day, week, ... that holds a time, by the browser's clock; weeks begin on Monday.
export function periodAt(period, time) {
  const date = new Date(time);
  const [year, month, day] = [date.getFullYear(), date.getMonth(), date.getDate()];
  const monday = day - ((date.getDay() + 6) % 7);
  const [begin, end] = {
    day: [
      [year, month, day],
      [year, month, day + 1],
    ],
    week: [
      [year, month, monday],
      [year, month, monday + 7],
    ],
    month: [
      [year, month, 1],
      [year, month + 1, 1],
    ],
    year: [
      [year, 0, 1],
      [year + 1, 0, 1],
    ],
  }[period];
  return [new Date(...begin).getTime(), new Date(...end).getTime()];
}

// The widths of bars: their usual length, and the span that shows them well, up to now or of the calendar.
export const SPAN_OF_BARS = {
  hour: { length: HOUR, span: 24 * HOUR, period: "day" },
  day: { length: 24 * HOUR, span: 720 * HOUR, period: "month" },
  month: { length: 730 * HOUR, span: 8766 * HOUR, period: "year" },
};
const BARS_MIN = 2;
const BARS_USUAL_MAX = 100;
const BARS_MAX = 800;

export const areTooMany = (span, per) => span > BARS_MAX * SPAN_OF_BARS[per].length;

// Returns the width of bars for a span: the wanted one if it fits. "": no bars fit. A typed span may have only one bar.
export function fittingBars(span, wanted, isTyped = false) {
  const fits = (per, most) => span >= BARS_MIN * SPAN_OF_BARS[per].length && span <= most * SPAN_OF_BARS[per].length;
  if (Object.hasOwn(SPAN_OF_BARS, wanted) && (isTyped ? !areTooMany(span, wanted) : fits(wanted, BARS_MAX)))
    return wanted;
  return ["hour", "day"].find((per) => fits(per, BARS_USUAL_MAX)) ?? (fits("month", BARS_MAX) ? "month" : "");
}

function barAt(per, time) {
  if (per !== "hour") return periodAt(per, time);
  // Not by setMinutes, which cannot tell the two hours apart that the clock shows twice.
  const date = new Date(time);
  const begin = date.getTime() - (date.getMinutes() * 60 + date.getSeconds()) * 1000 - date.getMilliseconds();
  return [begin, begin + HOUR];
}

// Returns a range of whole bars. The last week is today and the six days before it.
export function barRange(per, [begin, end], isLive) {
  const last = barAt(per, end - 1);
  if (!isLive) return [barAt(per, begin)[0], last[1]];
  const { length } = SPAN_OF_BARS[per];
  const count = Math.round((end - begin) / length);
  return [barAt(per, last[0] - (count - 1.5) * length)[0], last[1]];
}
