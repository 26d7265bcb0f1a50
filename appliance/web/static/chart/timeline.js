// The timeline of a state or a text: its panel and its statistics.

import * as format from "../format.js";
import { cssColour, plainColour } from "../plot.js";

/**
 * @import { ChartAnswer, TimelineState } from "#api"
 * @import { Drawn, Panel } from "./lines.js"
 * @typedef {{ begin: number, end: number, code: number, share: number, rest: number }} Interval
 */

const HEIGHT = 88;
const COLUMN_PX = 2;
// A state that is in so few columns gets its full colour, and any other at least a tint: a door is open for seconds.
const RARE_SHARE = 0.05;
const TINT_MIN = 0.1;
// A shorter interval is given to the millisecond.
const BRIEF_MS = 10_000;
const LABEL_PADDING = 8;
const LABEL_LETTERS_MAX = 40;
const RESTING = "var(--resting)";
const UNKNOWN = "var(--unknown)";
// No red, amber or green: the page cannot know whether a text is good news. The few hues come strong and pale.
const STRONG = ["blue", "violet", "cyan", "navy"].map((hue) => `var(--state-${hue})`);
const PALE = ["violet", "cyan", "blue", "sand"].map((hue) => `var(--state-pale-${hue})`);
const PALETTE = STRONG.flatMap((colour, index) => [colour, PALE[index]]);
const RESTING_WORDS = /^(0|off|closed|clear|dry|ok|normal|idle|standby|locked|no|none|false|away|not.home)$/i;
const UNKNOWN_WORDS = /^(unavailable|unknown|nan)$/i;

export const moments = new Intl.DateTimeFormat(undefined, {
  day: "numeric",
  month: "short",
  hour: "numeric",
  minute: "2-digit",
  second: "2-digit",
});

export const lasting = (/** @type {number} */ milliseconds) =>
  milliseconds < BRIEF_MS ? `${format.value(Math.round(milliseconds) / 1000)} s` : format.duration(milliseconds / 1000);

/** A measurement has a timeline only in a span with text. @param {Drawn} drawn @returns {drawn is Drawn<"timeline">} */
export const hasTimeline = (drawn) =>
  Boolean(drawn.answer.timeline?.states.some((state) => drawn.answer.kind === "state" || state.other !== "value"));

/** @param {TimelineState} state @param {ChartAnswer} answer */
function labelOf(state, answer) {
  if (state.other === "outage") return "No readings";
  if (state.other === "text") return "Other texts";
  if (state.other) return answer.kind === "state" ? "Other values" : "A number";
  if (state.text === undefined) return format.described(state.value, answer, 7);
  return format.describedText(state.text, answer, Infinity);
}

/** A state of rest is grey, so that others stand out. @param {TimelineState} state @param {ChartAnswer} answer */
function greyOf(state, answer) {
  const label = labelOf(state, answer);
  if (state.other === "outage" || (UNKNOWN_WORDS.test(label) && answer.kind === "state")) return UNKNOWN;
  return state.other || RESTING_WORDS.test(label) ? RESTING : null;
}

/** Return the colour of each label in these series' timelines, by the label in small letters. @param {Drawn[]} drawn */
export function stateColoursOf(drawn) {
  const timelines = drawn.filter(hasTimeline);
  const labels = timelines.flatMap(({ answer }) =>
    answer.timeline.states
      .filter((state) => !greyOf(state, answer))
      .map((state) => labelOf(state, answer).toLowerCase()),
  );
  // By name, so that a state keeps its colour when another one overtakes it.
  return new Map([...new Set(labels)].sort().map((label, place) => [label, PALETTE[place % PALETTE.length]]));
}

/** Return the states with `label` and `colour`. @param {Drawn<"timeline">} drawn */
export const statesOf = ({ answer, colour, stateColours }) =>
  answer.timeline.states.map((state) => {
    const label = labelOf(state, answer);
    return { ...state, label, colour: stateColours?.get(label.toLowerCase()) ?? greyOf(state, answer) ?? colour };
  });

/** @param {Drawn<"timeline">} drawn @returns {Panel} */
export function timelinePanel(drawn) {
  const { title, timeline, sensor, metric } = drawn.answer;
  const states = statesOf(drawn);
  const { begins_ms: begins, states: codes, counts, shares, rests } = timeline.stretches;
  const intervals = begins.map((begin, place) => ({
    begin,
    end: begins[place + 1] ?? timeline.end_ms,
    code: codes[place],
    count: counts[place],
    share: shares[place],
    rest: rests[place],
  }));
  return {
    drawn: [drawn],
    shape: ["timeline", sensor, metric, title],
    series: [{ label: title, colour: drawn.colour, points: false }],
    options: { height: HEIGHT, paint: (plot) => paint(plot, intervals, states) },
    data: [
      [begins[0] / 1000, timeline.end_ms / 1000],
      [0, 1],
    ],
    readAt(time, reach) {
      // A finger cannot hit an interval of two pixels, so the shortest one within reach counts.
      const near = intervals.filter(({ begin, end }) => begin - reach / 2 <= time && time < end + reach / 2);
      const length = (/** @type {Interval} */ { begin, end }) => end - begin;
      const [shortest] = near.filter((interval) => length(interval) < reach).sort((a, b) => length(a) - length(b));
      const found = shortest ?? near.find(({ begin, end }) => begin <= time && time < end);
      if (!found) return [];
      const { label, colour } = states[found.code];
      const name =
        [...label].length > LABEL_LETTERS_MAX ? `${[...label].slice(0, LABEL_LETTERS_MAX).join("")}…` : label;
      const more = timeline.is_open && found === intervals[0] ? "at least " : "";
      const text = found.count > 1 ? `${name} at times: zoom in` : `${name} for ${more}${lasting(length(found))}`;
      const when =
        length(found) < BRIEF_MS ? format.whenExactly(found.begin) : moments.formatRange(found.begin, found.end);
      return [{ when, title, colour, text }];
    },
  };
}

/**
 * Return for each state the share of each column in which it held.
 * @param {Interval[]} intervals with begin and end in columns @param {number} stateCount @param {number} columnCount
 */
export function sharesOf(intervals, stateCount, columnCount) {
  const shares = Array.from({ length: stateCount }, () => new Float64Array(columnCount));
  for (const { begin, end, code, share, rest } of intervals)
    for (let column = Math.max(Math.floor(begin), 0); column < Math.min(end, columnCount); column += 1) {
      const part = Math.min(end, column + 1) - Math.max(begin, column);
      shares[code][column] += part * share;
      shares[rest][column] += part * (1 - share);
    }
  return shares;
}

/**
 * Paint each column in the mix of its states' colours, and name the intervals that are wide enough.
 * @param {import("uplot")} plot @param {Interval[]} intervals @param {ReturnType<typeof statesOf>} states
 */
function paint({ ctx, bbox, valToPos }, intervals, states) {
  const colours = states.map(({ colour }) => plainColour(colour));
  const inks = states.map(({ colour }) => cssColour(STRONG.includes(colour) ? "--card" : "--text"));
  const padding = LABEL_PADDING * devicePixelRatio;
  const placed = intervals.map(({ begin, end, code }) => {
    const left = Math.max(valToPos(begin / 1000, "x", true), bbox.left);
    return { code, left, width: Math.min(valToPos(end / 1000, "x", true), bbox.left + bbox.width) - left };
  });
  ctx.font = `600 ${13 * devicePixelRatio}px system-ui, sans-serif`;
  ctx.textAlign = "left";
  ctx.textBaseline = "middle";
  const needed = states.map(({ label }) => ctx.measureText(label).width + 2 * padding);
  const pixels = Math.round(COLUMN_PX * devicePixelRatio);
  const painted = new Float64Array(Math.ceil(bbox.width / pixels));
  const columnAt = (/** @type {number} */ time) => (valToPos(time / 1000, "x", true) - bbox.left) / pixels;
  const inColumns = intervals.map((interval) => ({
    ...interval,
    begin: columnAt(interval.begin),
    end: columnAt(interval.end),
  }));
  for (const [code, shares] of sharesOf(inColumns, states.length, painted.length).entries()) {
    const least = shares.filter(Boolean).length <= RARE_SHARE * painted.length ? 1 : TINT_MIN;
    ctx.fillStyle = colours[code];
    for (const [column, share] of shares.entries()) {
      if (!share) continue;
      painted[column] += share;
      ctx.globalAlpha = Math.max(share / painted[column], least);
      ctx.fillRect(Math.round(bbox.left) + column * pixels, bbox.top, pixels, bbox.height);
    }
  }
  ctx.globalAlpha = 1;
  for (const { code, left } of placed.filter((interval) => interval.width >= needed[interval.code])) {
    ctx.fillStyle = inks[code];
    ctx.fillText(states[code].label, left + padding, bbox.top + bbox.height / 2);
  }
}

/**
 * Return how long each state held.
 * @param {Drawn<"timeline">} drawn @returns {import("./chart-statistics.js").Statistic[]}
 */
export function durationsOf(drawn) {
  const states = statesOf(drawn);
  const total = states.reduce((sum, state) => sum + state.duration_ms, 0);
  return states.map(({ label, colour, duration_ms, count }) => {
    const percent = (100 * duration_ms) / total;
    const rounded =
      percent < 1 ? "<\u00a01" : format.count(Math.min(Math.round(percent), states.length > 1 ? 99 : 100));
    const note = `${rounded}\u00a0% · ${count === 1 ? "once" : `${format.count(count)} times`}`;
    return { name: label, value: lasting(duration_ms), note, colour };
  });
}
