// A panel of lines: the series of one unit.

import { onLine } from "../digits.js";
import * as format from "../format.js";
import { isSwitch } from "../series.js";
import { EARLIER } from "./bars.js";

/** @import { ChartAnswer } from "#api" */
/**
 * @template {keyof ChartAnswer} [Has=never]
 * @typedef {{ answer: ChartAnswer & Required<Pick<ChartAnswer, Has>>, colour: string,
 *   look: "bars" | "timeline" | "line", earlier?: ReturnType<typeof import("./load.js").earlierPart>,
 *   struck?: number[][], stateColours?: Map<string, string> }} Drawn
 *   `struck`: times and values, if they were asked for. `stateColours`: by label, for all timelines of the chart
 */
/**
 * @typedef {object} Panel What one plot shows. The plot is made anew only when `shape` changes.
 * @property {Drawn[]} drawn
 * @property {unknown} shape
 * @property {object[]} series
 * @property {{ height?: number, paint?: (plot: import("uplot")) => void, overlay?: (plot: import("uplot")) => void,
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
  // An alarm watches readings, so its limit says nothing about their RMS.
  const limits = drawn
    .filter(({ answer }) => !answer.rms)
    .flatMap(({ answer, colour }) =>
      answer.limits.map(({ above, below }) => ({ limit: Number(above ?? below), colour })),
    );
  const { unit } = drawn[0].answer;
  const { words = null, number_words = [] } = drawn.length === 1 ? drawn[0].answer : {};
  /** @param {number} value @param {number} digits @param {number} most */
  function write(value, digits, most) {
    if (words && !number_words.length && value !== 0 && value !== 1) return "";
    return format.scaled(value, { unit, words, number_words }, digits, most);
  }
  return {
    drawn,
    shape: ["lines", unit, words, number_words, limits, series],
    series,
    options: { bands, limits, format: write },
    data,
    readAt: (time, reach) => drawn.flatMap((series) => [...pointAt(series, time, reach), ...earlierAt(series, time)]),
  };
}

/** @param {Drawn} drawn @param {number} time @param {number} reach */
function pointAt({ answer, colour }, time, reach) {
  const { times_ms: times, step_ms, min = [], mean = [], max = [], values = [] } = { ...answer, ...answer.exact };
  const distance = (/** @type {number} */ place) => Math.abs(times[place] - time);
  const nearest = times.reduce((best, _, place) => (distance(place) < distance(best) ? place : best), 0);
  // Away from all readings, the value is that of the one before, unless an outage follows it.
  const at = distance(nearest) <= reach ? nearest : times.findLastIndex((pointTime) => pointTime <= time);
  const isOver = time > (answer.held_until_ms ?? (times.at(-1) ?? 0) + step_ms);
  if (at < 0 || (distance(at) > reach && (isOver || answer.gaps_ms.some((gap) => times[at] < gap && gap <= time))))
    return [];
  const [usual, low, high] = [mean, min, max].map((column) => onLine(column[at], answer));
  const middle = answer.rms ? `RMS ${onLine(answer.rms[at], answer)}` : usual;
  const text = step_ms ? `${middle} (${low} to ${high})` : onLine(values[at], answer, READING_DIGITS);
  const isFast = [at - 1, at + 1].some((place) => Math.abs(times[place] - times[at]) < 1000);
  return [{ when: (isFast ? format.whenExactly : format.when)(times[at]), title: answer.title, colour, text }];
}

/** @param {Drawn} drawn @param {number} time */
function earlierAt({ answer, earlier }, time) {
  const [at = 0, value = null] = [...(earlier?.points ?? [])].findLast(([pointTime]) => pointTime <= time) ?? [];
  return value === null
    ? []
    : [{ when: format.when(at), title: "Earlier", colour: EARLIER, text: onLine(value, answer) }];
}

/** Return the series as uPlot wants them: holes where one has no point at another's time. @param {Drawn[]} drawn */
function columnsOf(drawn) {
  const all = drawn.flatMap(({ answer, earlier }) => [...pointsOf(answer).keys(), ...(earlier?.points.keys() ?? [])]);
  const times = [...new Set(all)].sort((a, b) => a - b);
  /** @param {ChartAnswer} answer @param {(number | null)[]} [values] */
  const spread = (answer, values) => columnAt(times, pointsOf(answer, values));
  const series = [];
  const bands = [];
  /** @type {Panel["data"]} */
  const data = [times.map((time) => time / 1000)];
  for (const { answer, colour, earlier } of drawn) {
    const line = {
      label: answer.title,
      colour,
      marksLonePoints: true,
      // A reading holds until the next one, as it does for the mean. A slope would show values that never were.
      isStepped: !answer.step_ms || answer.kind === "state" || isSwitch(answer),
    };
    if (earlier) {
      const behind = drawn.length === 1 ? { colour: EARLIER } : { isDashed: true, width: 1 };
      series.push({ ...line, ...behind, isStepped: line.isStepped || !earlier.same.step_ms, points: false });
      data.push(times.map((time) => earlier.points.get(time)));
    }
    if (answer.step_ms !== 0 && !answer.rms) {
      bands.push({ series: [data.length, data.length + 1], colour });
      // The pale band alone would hide a peak of one window.
      const edge = { ...line, width: 0.7, points: false };
      series.push(edge, edge);
      data.push(spread(answer, answer.max), spread(answer, answer.min));
    }
    series.push({ ...line, width: 1.8, points: answer.times_ms.length < SPARSE_POINTS });
    data.push(spread(answer, answer.step_ms === 0 ? answer.values : (answer.rms ?? answer.mean)));
  }
  return { series, bands, data };
}

/**
 * Return the values of a line at the times of all lines. At undefined it goes on. At null, a gap or a value that is no
 * number, it is cut until its own next point.
 * @param {number[]} times @param {Map<unknown, number | null | undefined>} points
 */
export function columnAt(times, points) {
  let isCut = false;
  return times.map((time) => {
    if (points.get(time) !== undefined) isCut = points.get(time) === null;
    return isCut ? null : points.get(time);
  });
}

/**
 * Return the points of a line by their times: the readings, the gaps, and the values that hold at both ends.
 * @param {ChartAnswer} answer @param {(number | null)[]} values
 */
function pointsOf({ times_ms: times, gaps_ms: gaps, opening, held_until_ms: until }, values = []) {
  /** @type {Map<number, number | null | undefined>} */
  const points = new Map(opening ? [opening] : []);
  for (const time of gaps) points.set(time, null);
  for (const [place, time] of times.entries()) points.set(time, values[place]);
  const last = Math.max(...points.keys());
  if (until && until > last) points.set(until, points.get(last));
  return points;
}
