// The spans in which the node says that a total is incomplete or uncertain: their marks in a plot, and their words.

import * as format from "../format.js";
import { plainColour } from "../plot.js";

/**
 * @import { ChartAnswer, ChartCaveat as Caveat } from "#api"
 * @import { Drawn, Panel } from "./lines.js"
 */

/** @type {Record<Caveat["reason"], string>} */
const VERDICTS = {
  dropped: "incomplete",
  silence: "incomplete",
  estimated: "estimated",
  held: "estimated",
  spread: "estimated",
  restart: "uncertain",
  skipped: "uncertain",
  fall: "uncertain",
  jump: "uncertain",
};
const COLOUR = "var(--warn)";
const MARK_PX = 4;
const HOURS_MAX = 72;
const TINT = 0.1;

/** Tell whether the node had to guess, so that a correction or a declared kind may help. @param {Caveat} caveat */
export const isDoubt = ({ reason }) => VERDICTS[reason] === "uncertain";

/** Return a word or two for what some caveats mean, or "". @param {Caveat[]} caveats */
export const verdictOf = (caveats) => [...new Set(caveats.map(({ reason }) => VERDICTS[reason]))].join(", ");

/** Return the line below a total, or "". @param {ChartAnswer[]} answers */
export function warningOf(answers) {
  const caveats = answers.flatMap((answer) => answer.caveats);
  // The silences of stacked series may be the same hours, so the longest stands for all.
  const hoursOf = (/** @type {ChartAnswer} */ { caveats }) =>
    caveats.reduce((sum, caveat) => sum + (caveat.hours ?? 0), 0);
  const hours = Math.max(0, ...answers.map(hoursOf));
  const length =
    hours < HOURS_MAX ? `${format.value(hours, 2)}\u00a0h` : `${format.count(Math.round(hours / 24))}\u00a0days`;
  const leftOut = hours ? `: ${length} skipped` : "";
  return caveats.length ? `⚠\u00a0${format.sentenceCase(verdictOf(caveats))}${leftOut}` : "";
}

/** Return an answer with the caveats of its RMS in place of its own. @param {ChartAnswer} answer */
export const withRmsCaveats = (answer) => ({ ...answer, caveats: answer.rms_caveats ?? [] });

/** Return an answer with only the caveats that make its statistics estimates. @param {ChartAnswer} answer */
export const withEdgeCaveats = (answer) => ({
  ...answer,
  caveats: answer.edge_caveats ?? answer.caveats.filter(({ reason }) => reason === "estimated"),
});

/** Return the caveats that touch a half-open span. @param {ChartAnswer} answer @param {number} begin @param {number} end */
export const caveatsIn = (answer, begin, end) =>
  answer.caveats.filter((caveat) => caveat.start < end && begin < caveat.end);

/** Return the caveats of the bar at a time, or of a line within reach. @param {Drawn} drawn @param {number} time @param {number} reach */
export function caveatsAt({ answer }, time, reach) {
  const edges = answer.bars?.edges_ms;
  if (!edges) return caveatsIn(answer, time - reach, time + reach);
  const place = edges.findLastIndex((edge) => edge <= time);
  return caveatsIn(answer, edges[place], edges[place + 1]);
}

/** Return the spans to mark: whole bars, or the caveats' own. @param {Drawn} drawn */
function markedSpans({ answer }) {
  const edges = answer.bars?.edges_ms;
  if (!edges) return answer.caveats.map(({ start, end }) => [start, end]);
  const bars = edges.slice(1).map((end, place) => [edges[place], end]);
  return bars.filter(([begin, end]) => caveatsIn(answer, begin, end).length);
}

/** Return a panel that also marks the caveats of its series. @param {Panel} panel @returns {Panel} */
export function withCaveats(panel) {
  const spans = panel.drawn.flatMap(markedSpans);
  if (!spans.length) return panel;
  /** @param {import("uplot")} plot */
  function overlay(plot) {
    panel.options.overlay?.(plot);
    paint(plot, spans);
  }
  /** @type {Panel["readAt"]} */
  function readAt(time, reach) {
    const text = verdictOf(panel.drawn.flatMap((drawn) => caveatsAt(drawn, time, reach)));
    const marks = text ? [{ when: format.when(time), title: "⚠", colour: "", text }] : [];
    return [...panel.readAt(time, reach), ...marks];
  }
  return { ...panel, options: { ...panel.options, overlay }, readAt };
}

/** @param {import("uplot")} plot @param {number[][]} spans */
function paint({ ctx, bbox, valToPos }, spans) {
  const least = MARK_PX * devicePixelRatio;
  ctx.fillStyle = plainColour(COLOUR);
  for (const [alpha, height] of [
    [TINT, bbox.height],
    [1, least],
  ]) {
    // One path, so that the tint is no darker where spans overlap.
    ctx.beginPath();
    for (const span of spans) {
      const [left, right] = span.map((time) => valToPos(time / 1000, "x", true));
      ctx.rect(Math.min(left, right - least), bbox.top, Math.max(right - left, least), height);
    }
    ctx.globalAlpha = alpha;
    ctx.fill();
  }
}
