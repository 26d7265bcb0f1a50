// A panel of lines: the series of one unit.

import * as format from "../format.js";
import { isSwitch } from "../series.js";

/** @import { ChartAnswer } from "#api" */
/**
 * @template {keyof ChartAnswer} [Has=never]
 * @typedef {{ answer: ChartAnswer & Required<Pick<ChartAnswer, Has>>, colour: string,
 *   look: "bars" | "timeline" | "line" }} Drawn
 */
/**
 * @typedef {object} Panel What one plot shows. The plot is made anew only when `shape` changes.
 * @property {Drawn[]} drawn
 * @property {unknown} shape
 * @property {object[]} series
 * @property {{ height?: number, paint?: (plot: import("uplot")) => void,
 *   ticks?: (width: number) => unknown } & Record<string, unknown>} options
 * @property {(number | null | undefined)[][]} data
 * @property {(time_ms: number, reach_ms: number) => { when: string, title: string, colour: string,
 *   text: string }[]} readAt
 */

const SPARSE_POINTS = 80;
const READING_DIGITS = 7;

/** @param {Drawn[]} drawn @returns {Panel} */
export function linePanel(drawn) {
  const { series, bands, data } = columnsOf(drawn);
  const limits = drawn.flatMap(({ answer, colour }) =>
    answer.limits.map(({ above, below }) => ({ limit: Number(above ?? below), colour })),
  );
  const { unit } = drawn[0].answer;
  const { words = null, number_words = [] } = drawn.length === 1 ? drawn[0].answer : {};
  /** @param {number} value @param {number} digits */
  function write(value, digits) {
    if (words && !number_words.length && value !== 0 && value !== 1) return "";
    return format.described(value, { unit, words, number_words }, digits);
  }
  return {
    drawn,
    shape: ["lines", unit, words, number_words, limits, series],
    series,
    options: { bands, limits, format: write },
    data,
    readAt: (time, reach) => drawn.flatMap((each) => pointAt(each, time, reach)),
  };
}

/** @param {Drawn} drawn @param {number} time @param {number} reach */
function pointAt({ answer, colour }, time, reach) {
  const { times_ms: times, step_ms, min = [], mean = [], max = [], values = [] } = { ...answer, ...answer.exact };
  const distance = (/** @type {number} */ place) => Math.abs(times[place] - time);
  const at = times.reduce((best, _, place) => (distance(place) < distance(best) ? place : best), 0);
  if (!(distance(at) <= Math.max(reach, 2 * usualDistance(times)))) return [];
  const [usual, low, high] = [mean, min, max].map((column) => format.described(column[at], answer, 4));
  const text = step_ms ? `${usual} (${low} to ${high})` : format.described(values[at], answer, READING_DIGITS);
  return [{ when: format.when(times[at]), title: answer.title, colour, text }];
}

/** Return the series as uPlot wants them: holes where one has no point at another's time. @param {Drawn[]} drawn */
function columnsOf(drawn) {
  const times = [...new Set(drawn.flatMap(({ answer }) => [...answer.times_ms, ...holesOf(answer)]))].sort(
    (a, b) => a - b,
  );
  /** @param {ChartAnswer} answer @param {(number | null)[]} values */
  function spread(answer, values = []) {
    // undefined: no reading at this time, the line goes on; null: a value that is no number, the line is cut.
    const byTime = new Map(answer.times_ms.map((time, place) => [time, values[place]]));
    for (const time of holesOf(answer)) byTime.set(time, null);
    return times.map((time) => byTime.get(time));
  }
  const series = [];
  const bands = [];
  /** @type {Panel["data"]} */
  const data = [times.map((time) => time / 1000)];
  for (const { answer, colour } of drawn) {
    const line = { label: answer.title, colour, isStepped: answer.kind === "state" || isSwitch(answer) };
    if (answer.step_ms !== 0) {
      bands.push({ series: [data.length, data.length + 1], colour });
      series.push({ ...line, width: 0, points: false }, { ...line, width: 0, points: false });
      data.push(spread(answer, answer.max), spread(answer, answer.min));
    }
    series.push({ ...line, width: 1.8, points: answer.times_ms.length < SPARSE_POINTS });
    data.push(spread(answer, answer.step_ms === 0 ? answer.values : answer.mean));
  }
  return { series, bands, data };
}

const distancesOf = (/** @type {number[]} */ times) => times.slice(1).map((time, place) => time - times[place]);

/** @param {number[]} times */
function usualDistance(times) {
  const distances = distancesOf(times).sort((a, b) => a - b);
  return distances[distances.length >> 1] ?? 0;
}

/** Return where the line is cut: a sensor was silent for unusually long. A state holds. @param {ChartAnswer} answer */
function holesOf({ times_ms: times, kind }) {
  if (kind === "state") return [];
  const usual = usualDistance(times);
  return distancesOf(times).flatMap((distance, place) => (distance > 5 * usual ? [times[place] + distance / 2] : []));
}
