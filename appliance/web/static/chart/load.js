// Asks the node for all that a chart shows.

import { get } from "../call.js";
import { keyOf } from "../series.js";
import { areTariffs, stacksOf } from "./bars.js";
import { ZONE } from "./caption.js";
import { alignedBars, earlierOf } from "./earlier.js";
import { lookOf, panelsOf } from "./panels.js";
import { stateColoursOf } from "./timeline.js";
import { inCommonUnits, isPower } from "./units.js";

/**
 * @import { ChartAnswer } from "#api"
 * @import { Drawn } from "./lines.js"
 * @import { View } from "./view.js"
 * @typedef {{ sensor: string, metric: string }} Name
 * @typedef {object} Chart
 * @property {Drawn[]} drawn
 * @property {import("./lines.js").Panel[]} panels
 * @property {number[]} range
 * @property {string} per
 * @property {boolean} isStacked
 * @property {boolean} [isTyped] the owner has typed the range
 * @property {boolean} isRunning the range has begun, and has not ended
 * @property {number} now
 * @property {ReturnType<typeof earlierOf> | null} earlier
 * @property {number} pause_ms the time until the chart may be asked for again
 */

export const COLOURS = ["var(--n1)", "var(--n2)", "var(--n3)", "var(--n4)", "var(--n5)", "var(--n6)"];
const PAUSE_MS_MIN = 1000;
const POINTS_MAX = 1500;

/** @param {URLSearchParams} parameters */
export const namesIn = (parameters) =>
  [...new Set(parameters.getAll("s"))]
    .map((key) => key.split("\n"))
    .filter((parts) => parts.length === 2)
    .slice(0, COLOURS.length)
    .map(([sensor, metric]) => ({ sensor, metric }));

/**
 * @param {Name} name @param {number[]} range @param {string} per
 * @param {{ wantsEnergy?: boolean, wantsRms?: boolean, isForFile?: boolean }} [options] a file is the same on every screen
 */
export function ask({ sensor, metric }, [start, end], per, { wantsEnergy, wantsRms, isForFile } = {}) {
  const fitting = Math.max(Math.round((document.querySelector(".chart")?.clientWidth ?? 0) / 1.5), 100);
  const range = { start: start.toFixed(3), end: end.toFixed(3) };
  return get("/api/v1/chart", {
    sensor,
    metric,
    ...range,
    points: isForFile ? POINTS_MAX : Math.min(fitting, POINTS_MAX),
    timezone: ZONE,
    per,
    energy: wantsEnergy ? 1 : undefined,
    rms: wantsRms ? 1 : undefined,
    file: isForFile ? 1 : undefined,
  });
}

/** Return the struck readings of a series, times a factor. @param {Name} name @param {number[]} range @param {number} factor */
async function askStruck({ sensor, metric }, [start, end], factor) {
  const { points } = await get("/api/v1/struck", { sensor, metric, start: start.toFixed(3), end: end.toFixed(3) });
  return points.map(([time, value]) => [time, value * factor]);
}

/**
 * @param {Name[]} names @param {View} view
 * @param {{ withStruck?: string[], isForFile?: boolean }} [options] `withStruck`: keys of series whose struck readings are shown
 * @returns {Promise<Chart>}
 */
export async function load(names, view, { withStruck = [], isForFile = false } = {}) {
  const begun_ms = performance.now();
  view.keepUp();
  const { per, look, hasMeter, compare, period, wantsBars, isTyped } = view;
  const range = view.range();
  const now = view.now();
  const options = { wantsEnergy: wantsBars, wantsRms: look === "rms", isForFile };
  const askEach = (/** @type {number[]} */ range) => Promise.all(names.map((name) => ask(name, range, per, options)));
  const inOwnUnits = await askEach(range);
  const answers = inCommonUnits(inOwnUnits);
  // A meter changes the range to whole bars.
  const hasBars = answers.some((answer) => answer.kind === "meter" || (wantsBars && isPower(answer)));
  view.hasMeter = hasBars;
  if (per && hasBars !== hasMeter) return load(names, view, { withStruck, isForFile });
  /** @type {Drawn[]} */
  const drawn = answers.map((answer, place) => ({
    answer,
    colour: COLOURS[place],
    look: lookOf(answer, look === "line"),
  }));
  const stateColours = stateColoursOf(drawn);
  for (const [place, series] of drawn.entries()) {
    series.stateColours = stateColours;
    const factor = inOwnUnits[place].unit_size / series.answer.unit_size;
    if (withStruck.includes(keyOf(names[place]))) series.struck = await askStruck(names[place], range, factor);
  }
  const earlier = compare ? earlierOf(compare, period, hasBars ? per : "", range) : null;
  if (earlier) {
    const fullPeriods = await askEach(earlier.range);
    // Each series is compared as far as its readings go, so that a meter which has died is no saving.
    const ends = answers.map(({ covered_ms }) => earlier.sameEnd(Math.min(covered_ms?.[1] ?? now, now)));
    const matchingParts = await Promise.all(
      ends.map((end, place) =>
        end < earlier.range[1] ? ask(names[place], [earlier.range[0], end], per, options) : fullPeriods[place],
      ),
    );
    const [wholes, parts] = [fullPeriods, matchingParts].map(inCommonUnits);
    for (const [place, series] of drawn.entries())
      series.earlier = earlierPart(series.answer, wholes[place], parts[place], earlier.later, now);
  }
  const isStacked = view.isStacked ?? stacksOf(drawn, true).every(areTariffs);
  // As often as something new can be seen, and never more than a tenth of the node's time.
  const step_ms = Math.min(...answers.map((answer) => answer.step_ms), 60000);
  const pause_ms = Math.max(PAUSE_MS_MIN, step_ms / 2, 10 * (performance.now() - begun_ms));
  const chart = {
    drawn,
    range,
    per,
    isStacked,
    isTyped,
    isRunning: range[0] <= now && now < range[1],
    now,
    earlier,
    pause_ms,
  };
  return { ...chart, panels: panelsOf(chart) };
}

/**
 * Return the earlier period of a series at the times of the chart. The running bar gets the same part of the earlier one.
 * @param {ChartAnswer} answer @param {ChartAnswer} whole @param {ChartAnswer} same the part that matches the time that `answer` covers
 * @param {(time: number) => number | null} later @param {number} now
 */
export function earlierPart(answer, whole, same, later, now) {
  const edges = answer.bars?.edges_ms ?? [];
  const [all, begun] = [whole, same].map(({ bars }) => alignedBars(bars, edges, later));
  const values = whole.rms ?? (whole.step_ms ? whole.mean : whole.values) ?? [];
  /** @type {Map<number, number | null>} */
  const points = new Map();
  /** @param {number | null} time @param {number | null} value */
  const add = (time, value) => time !== null && points.set(time, value);
  if (whole.opening) add(later(whole.opening[0]), whole.opening[1]);
  for (const time of whole.gaps_ms) add(later(time), null);
  for (const [place, time] of whole.times_ms.entries()) add(later(time), values[place]);
  const counted = all.map((amount, place) => (edges[place] <= now && now < edges[place + 1] ? begun[place] : amount));
  return {
    same,
    isCut: same.covered_ms?.[1] !== whole.covered_ms?.[1],
    counted,
    points: new Map([...points].sort(([a], [b]) => a - b)),
  };
}
