// @ts-nocheck
// The figures of a series in a span: what its readings come to.

import { barName } from "./bars.js";
import * as format from "../format.js";
import { durationsOf, hasTimeline } from "./timeline.js";

const DIGITS = 4;
const METER_DIGITS = 7;

// A column that holds integers above 2^53 comes as text.
const exactly = (value) => (typeof value === "string" ? BigInt(value) : value);

function meanOf(values) {
  const sum = values.map(exactly).reduce((a, b) => a + b);
  if (typeof sum === "number") return sum / values.length;
  const count = BigInt(values.length);
  return String((2n * sum + (sum < 0n ? -count : count)) / (2n * count));
}

// found: minimum, mean, maximum, last value and increase. count: the points that have a value.
export function figuresOf(answer) {
  const { step_ms, values, increase, ...windows } = { ...answer, ...answer.exact };
  const [low, mean, high, last] = ["min", "mean", "max", "last"].map((name) =>
    (step_ms ? windows[name] : values).filter((each) => each !== null),
  );
  const found = mean.length
    ? [
        low.reduce((a, b) => (exactly(b) < exactly(a) ? b : a)),
        meanOf(mean),
        high.reduce((a, b) => (exactly(b) > exactly(a) ? b : a)),
        last.at(-1),
      ]
    : Array(4).fill(null);
  return { found: [...found, increase ?? null], count: mean.length };
}

// Returns the figures as [name, value, note, colour]. drawn: { answer, colour, look }. per: the width of bars.
export function figuresToShow(drawn, per, now) {
  const { answer } = drawn;
  const write = (value, digits = DIGITS) => format.described(value, answer, digits);
  const [low, mean, high, last, increase] = figuresOf(answer).found;
  const durations = hasTimeline(answer) ? durationsOf(drawn) : [];
  if (answer.kind === "state" || last === null) return durations;
  if (answer.kind !== "meter") {
    const figures = { Minimum: low, Mean: mean, Maximum: high, Last: last };
    if (increase !== null) figures.Increase = increase;
    return [...Object.entries(figures).map(([name, value]) => [name, write(value)]), ...durations];
  }
  const ofBars = answer.bars ? figuresOfBars(answer.bars, per, now) : [];
  return [
    ["Total", format.described(increase, answer)],
    ...ofBars.map(([name, value, note]) => [name, format.described(value, answer), note]),
    ["Meter reading", write(last, METER_DIGITS)],
    ...durations,
  ];
}

// The mean is that of the bars from the first reading to the last, without one that is still growing.
function figuresOfBars({ edges_ms: edges, counted, after_gap: afterGap }, per, now) {
  const first = counted.findIndex((each) => each !== null);
  const last = counted.findLastIndex((each, place) => each !== null && edges[place + 1] <= now);
  const ended = first < 0 ? [] : counted.slice(first, last + 1);
  // A bar after a gap holds more than its own time.
  const own = counted.map((each, place) => (afterGap.includes(place) ? 0 : (each ?? 0)));
  const highest = Math.max(...own);
  return [
    ended.length > 1 && [`Mean per ${per}`, ended.reduce((sum, each) => sum + (each ?? 0), 0) / ended.length],
    highest > 0 && [`Highest ${per}`, highest, barName(per, edges[own.indexOf(highest)])],
  ].filter(Boolean);
}
