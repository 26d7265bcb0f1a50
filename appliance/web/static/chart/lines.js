// @ts-nocheck
// A panel of lines: the series of one unit.
//
// Every kind of panel is { shape, series, options, data, readAt }. A plot is made anew only when `shape` changes.
// readAt(time_ms, reach_ms) returns what lies under the pointer, as [{ when, title, colour, text }].

import * as format from "../format.js";
import { isSwitch } from "../series.js";

const SPARSE_POINTS = 80;
const READING_DIGITS = 7;

// drawn: [{ answer, colour }].
export function linePanel(drawn) {
  const times = timesOf(drawn.map(({ answer }) => answer));
  const { series, bands, limits, data } = columnsOf(drawn, times);
  const { unit } = drawn[0].answer;
  const words = drawn.length === 1 ? drawn[0].answer.words : null;
  function write(value, digits) {
    if (words && value !== 0 && value !== 1) return "";
    return format.described(value, { unit, words }, digits);
  }
  return {
    shape: ["lines", unit, words, limits, series],
    series,
    options: { bands, limits, format: write },
    data,
    readAt: (time, reach) => drawn.flatMap((each) => pointAt(each, time, reach)),
  };
}

function pointAt({ answer, colour }, time, reach) {
  const { times_ms: times, step_ms, min, mean, max, values } = { ...answer, ...answer.exact };
  const distance = (place) => Math.abs(times[place] - time);
  const at = times.reduce((best, _, place) => (distance(place) < distance(best) ? place : best), 0);
  if (!(distance(at) <= Math.max(reach, 2 * usualDistance(times)))) return [];
  const write = (value, digits) => format.described(value, answer, digits);
  const text = step_ms
    ? `${write(mean[at], 4)} (${write(min[at], 4)} to ${write(max[at], 4)})`
    : write(values[at], READING_DIGITS);
  return [{ when: format.when(times[at]), title: answer.title, colour, text }];
}

function timesOf(answers) {
  return [...new Set(answers.flatMap((answer) => [...answer.times_ms, ...holesOf(answer)]))].sort((a, b) => a - b);
}

// The series as uPlot wants them: holes where one has no point at another's time.
function columnsOf(drawn, times) {
  const places = new Map(times.map((time, place) => [time, place]));
  const spread = (answer, values) => {
    // undefined: no reading at this time, the line goes on; null: a value that is no number, the line is cut.
    const column = Array(times.length).fill(undefined);
    answer.times_ms.forEach((time, place) => (column[places.get(time)] = values[place]));
    for (const time of holesOf(answer)) column[places.get(time)] = null;
    return column;
  };
  const [series, bands, limits] = [[], [], []];
  const data = [times.map((time) => time / 1000)];
  for (const { answer, colour } of drawn) {
    limits.push(...answer.limits.map(({ limit }) => ({ limit, colour })));
    const line = { label: answer.title, colour, isStepped: answer.kind === "state" || isSwitch(answer) };
    if (answer.step_ms !== 0) {
      bands.push({ series: [data.length, data.length + 1], colour });
      series.push({ ...line, width: 0, points: false }, { ...line, width: 0, points: false });
      data.push(spread(answer, answer.max), spread(answer, answer.min));
    }
    series.push({ ...line, width: 1.8, points: answer.times_ms.length < SPARSE_POINTS });
    data.push(spread(answer, answer.step_ms === 0 ? answer.values : answer.mean));
  }
  return { series, bands, limits, data };
}

const distancesOf = (times) => times.slice(1).map((time, place) => time - times[place]);

function usualDistance(times) {
  const distances = distancesOf(times).sort((a, b) => a - b);
  return distances[distances.length >> 1] ?? 0;
}

// Where a sensor was silent much longer than it uses to be, the line is cut. A state holds until it changes.
function holesOf({ times_ms: times, kind }) {
  if (kind === "state") return [];
  const usual = usualDistance(times);
  return distancesOf(times).flatMap((distance, place) => (distance > 5 * usual ? [times[place] + distance / 2] : []));
}
