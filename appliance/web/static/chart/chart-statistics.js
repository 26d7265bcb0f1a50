// The statistics of a series in a span: what its readings come to.

import { barName } from "./bars.js";
import { warningOf, withEdgeCaveats, withRmsCaveats } from "./caveats.js";
import { ENERGY, hasRms, ofBars } from "./units.js";
import { onLine } from "../digits.js";
import * as format from "../format.js";
import { durationsOf, hasTimeline } from "./timeline.js";

/**
 * @import { Drawn } from "./lines.js"
 * @typedef {{ name: string, value: string, note?: string, colour?: string, extreme?: import("#api").Extreme | null }} Statistic
 */

const METER_DIGITS = 7;

/** @param {(number | string)[]} values */
function meanOf(values) {
  if (typeof values[0] === "number") return values.map(Number).reduce((a, b) => a + b) / values.length;
  const sum = values.map(BigInt).reduce((a, b) => a + b);
  const count = BigInt(values.length);
  return String((2n * sum + (sum < 0n ? -count : count)) / (2n * count));
}

/**
 * Return minimum, mean, maximum, last value and increase.
 * @param {Drawn["answer"]} answer
 */
export function statisticsOf(answer) {
  // An integer above 2^53 comes as text.
  const { step_ms, values, mean, increase, span_min, span_max, span_last } = { ...answer, ...answer.exact };
  const points = [...((step_ms ? mean : values) ?? [])].filter((value) => value !== null);
  // A span without readings has the value that holds in it. Bars come with their last reading alone.
  const held = points.at(-1) ?? answer.opening?.[1] ?? null;
  const usual = (answer.exact ? null : answer.time_mean) ?? (points.length ? meanOf(points) : held);
  return [span_min ?? held, usual, span_max ?? held, span_last ?? held, increase ?? null];
}

/** Return the lowest, the highest and the last RMS of a line's windows, or nothing. @param {Drawn["answer"]} answer */
export function rmsOfWindows({ rms = [] }) {
  const known = rms.filter((value) => value !== null);
  return known.length ? [Math.min(...known), Math.max(...known), known[known.length - 1]] : [];
}

/** @param {Drawn["answer"]} answer @returns {Statistic[]} */
function rmsStatistics(answer) {
  if (!hasRms(answer)) return [];
  const [, highest] = rmsOfWindows(answer);
  const values = { RMS: answer.span_rms, ...(highest !== undefined && { "Highest RMS": highest }) };
  const note = warningOf([withRmsCaveats(answer)]);
  return Object.entries(values).map(([name, value]) => ({ name, value: onLine(value, answer), note }));
}

/** @param {Drawn} drawn @param {string} per the width of bars @returns {Statistic[]} */
export function statisticsToShow(drawn, per) {
  const { answer } = drawn;
  const [low, mean, high, last, increase] = statisticsOf(answer);
  const durations = hasTimeline(drawn) ? durationsOf(drawn) : [];
  if (answer.kind === "state")
    return durations.map((statistic) => ({ ...statistic, note: `${statistic.note} ${warningOf([answer])}`.trim() }));
  if (last === null) return durations;
  const { edges_ms: edges = [], counted = [], mean: barMean = null, highest = null } = answer.bars ?? {};
  const amount = (/** @type {number | null} */ value) => format.described(value, ofBars(answer));
  const barStatistics = [
    ...(barMean === null ? [] : [{ name: `Mean per ${per}`, value: amount(barMean) }]),
    ...(highest === null
      ? []
      : [{ name: `Highest ${per}`, value: amount(counted[highest]), note: barName(per, edges[highest]) }]),
  ];
  if (answer.kind !== "meter") {
    const statistics = Object.entries(
      answer.bars ? { Mean: mean, Last: last } : { Minimum: low, Mean: mean, Maximum: high, Last: last },
    );
    const extremes = new Map(Object.entries({ Minimum: answer.lowest, Maximum: answer.highest }));
    const energy = { name: "Energy", value: format.described(answer.energy_kwh, ENERGY), note: warningOf([answer]) };
    const estimate = warningOf([withEdgeCaveats(answer)]);
    return [
      ...rmsStatistics(answer),
      ...statistics.map(([name, value]) => ({
        name,
        value: onLine(value, answer),
        note: name === "Last" ? "" : estimate,
        extreme: extremes.get(name),
      })),
      ...(typeof answer.energy_kwh === "number" ? [energy] : []),
      ...barStatistics,
      ...durations,
    ];
  }
  return [
    { name: "Total", value: format.described(increase, answer), note: warningOf([answer]) },
    ...barStatistics,
    {
      name: answer.meter_kind === "amount" ? "Last" : "Meter reading",
      value: format.scaled(last, answer, METER_DIGITS),
    },
    ...durations,
  ];
}
