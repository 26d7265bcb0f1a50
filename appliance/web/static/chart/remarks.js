// Why a chart shows less than one would think.

import * as format from "../format.js";

/** @import { ChartAnswer } from "#api" */

/** @param {ChartAnswer[]} answers */
export function remarksOn(answers) {
  return answers
    .flatMap((answer) => [
      remarkOn(answer),
      sourceOf(answer),
      estimateRemark(answer),
      edgeRemark(answer),
      rmsRemark(answer),
    ])
    .filter(Boolean);
}

const moments = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
const HOUR_MS = 3600e3;
const DAY_MS = 24 * HOUR_MS;
const RHYTHMS = { [HOUR_MS]: "hourly", [DAY_MS]: "daily", [7 * DAY_MS]: "weekly", [30 * DAY_MS]: "monthly" };

/** @param {ChartAnswer} answer */
function sourceOf({ title: name, rolled_ms, kept_from_ms, fills_gaps, bars, kind, rms }) {
  const kept = kept_from_ms ? `Readings of ${name} are kept from ${moments.format(kept_from_ms)}.` : "";
  if (!rolled_ms?.length) return kept;
  const rhythms = rolled_ms.map((width) => RHYTHMS[width] ?? `${width / 60e3}-minute`).join(" and ");
  const source = `its ${rhythms} ${rms || (bars && kind === "meter") ? "roll-ups" : "averages"}`;
  if (fills_gaps) return `Where ${name} has no readings, the chart uses ${source}.`;
  return kept ? `${kept} Before that, the chart uses ${source}.` : `${name} has only ${source} left.`;
}

/** @param {ChartAnswer} answer */
function estimateRemark({ title: name, line_caveats }) {
  if (!line_caveats?.length) return "";
  return `The line of ${name} is partly an estimate: a roll-up that spans two points is drawn where its middle lies.`;
}

/** @param {ChartAnswer} answer */
function edgeRemark({ title: name, edge_caveats }) {
  if (!edge_caveats?.length) return "";
  return `The statistics of ${name} are estimates: the span cuts a roll-up, whose readings may lie on either side.`;
}

/** @param {ChartAnswer} answer */
function remarkOn({ sensor, metric, title: name, exists, step_ms, times_ms, left_out_count, bars, timeline }) {
  if (timeline?.is_cut) return `${name} has too many readings for one timeline: zoom in to see the earlier ones.`;
  if (!exists && !timeline) return `There is no series ${sensor} ${metric}.`;
  if (timeline?.states.length && !times_ms.length) return "";
  if (bars?.after_gap.length) return `${name}: a pale bar includes what was counted in the gap before it.`;
  // Windows are asked for only where readings were found; one without a number is absent.
  if (!times_ms.length) return `${name} has ${step_ms ? "only NaN" : "no readings"} in this span.`;
  if (!left_out_count) return "";
  if (step_ms)
    return `${name}: ${left_out_count === 1 ? "1 window holds" : `${left_out_count} windows hold`} infinite readings and ${left_out_count === 1 ? "is" : "are"} skipped.`;
  return `${name}: ${format.counted(left_out_count, "reading is", "readings are")} NaN or infinite and skipped.`;
}

/** @param {ChartAnswer} answer */
function rmsRemark({ title: name, rms, span_rms, times_ms, rolled_ms }) {
  if (span_rms === undefined || !times_ms.length) return "";
  if (!rms) return `${name} is drawn as single readings: zoom out for a line of its RMS.`;
  const isLacking = rolled_ms.length > 0 && rms[0] === null;
  return isLacking ? `The RMS of ${name} is missing where its roll-ups keep no standard deviation.` : "";
}
