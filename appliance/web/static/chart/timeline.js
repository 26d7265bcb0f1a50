// @ts-nocheck
// The timeline of a state or a text: its panel, and the list of its changes. See lines.js for what a panel is.

import { cssColour, h, plainColour, setText } from "../dom.js";
import * as format from "../format.js";

const HEIGHT = 88;
const STRETCH_PX_MIN = 2;
const LABEL_PADDING = 8;
const LABEL_LETTERS_MAX = 40;
const CHANGES_SHOWN = 10;
const RESTING = "var(--resting)";
const UNKNOWN = "var(--unknown)";
const PALETTE = [1, 7, 3, 5, 6, 4, 9, 2].map((number) => `var(--n${number})`);
const RESTING_WORDS = /^(0|off|closed|clear|dry|ok|normal|idle|standby|locked|no|none|false|away|not.home)$/i;
const UNKNOWN_WORDS = /^(unavailable|unknown|nan)$/i;

const moments = new Intl.DateTimeFormat(undefined, {
  day: "numeric",
  month: "short",
  hour: "numeric",
  minute: "2-digit",
  second: "2-digit",
});

const lasting = (milliseconds) => format.duration(milliseconds / 1000).replace(/^0 s$/, "under 1 s");

// Whether there is a timeline to show. That of a measurement is shown only in a span that has text.
export const hasTimeline = ({ timeline, kind }) =>
  Boolean(timeline?.states.some((state) => kind === "state" || state.other !== "value"));

function labelOf(state, answer) {
  if (state.other === "text") return "Other texts";
  if (state.other) return answer.kind === "state" ? "Other values" : "A number";
  if (state.text === undefined) return format.described(state.value, answer, 7);
  return format.describedText(state.text, answer, Infinity);
}

// Returns the states with `label` and `colour`. A state of rest is grey, so that the others stand out.
export function statesOf({ answer, colour }) {
  const states = answer.timeline.states.map((state) => ({ ...state, label: labelOf(state, answer) }));
  const greyOf = ({ other, label }) => {
    if (UNKNOWN_WORDS.test(label) && answer.kind === "state") return UNKNOWN;
    return other || RESTING_WORDS.test(label) ? RESTING : null;
  };
  // By name, so that a state keeps its colour when another one overtakes it.
  const coloured = states.filter((state) => !greyOf(state)).map(({ label }) => label);
  coloured.sort();
  const palette = [colour, ...PALETTE.filter((each) => each !== colour)];
  const colourOf = (state) => greyOf(state) ?? palette[coloured.indexOf(state.label) % palette.length];
  return states.map((state) => ({ ...state, colour: colourOf(state) }));
}

export function timelinePanel(drawn) {
  const { title, timeline, sensor, metric } = drawn.answer;
  const states = statesOf(drawn);
  const { begins_ms: begins, states: codes, counts } = timeline.stretches;
  const stretches = begins.map((begin, place) => ({
    begin,
    end: begins[place + 1] ?? timeline.end_ms,
    code: codes[place],
    count: counts[place],
  }));
  return {
    shape: ["timeline", sensor, metric, title],
    series: [{ label: title, colour: drawn.colour, points: false }],
    options: { height: HEIGHT, paint: (plot) => paint(plot, stretches, states) },
    data: [
      [begins[0] / 1000, timeline.end_ms / 1000],
      [0, 1],
    ],
    readAt(time, reach) {
      // A finger cannot hit a stretch of two pixels, so the shortest one within reach counts.
      const near = stretches.filter(({ begin, end }) => begin - reach / 2 <= time && time < end + reach / 2);
      const length = ({ begin, end }) => end - begin;
      const [shortest] = near.filter((each) => length(each) < reach).sort((a, b) => length(a) - length(b));
      const found = shortest ?? near.find(({ begin, end }) => begin <= time && time < end);
      if (!found) return [];
      const { label, colour } = states[found.code];
      const name =
        [...label].length > LABEL_LETTERS_MAX ? `${[...label].slice(0, LABEL_LETTERS_MAX).join("")}…` : label;
      const more = timeline.is_open && found === stretches[0] ? "at least " : "";
      const text = found.count > 1 ? `${name} at times: zoom in` : `${name} for ${more}${lasting(length(found))}`;
      return [{ when: moments.formatRange(found.begin, found.end), title, colour, text }];
    },
  };
}

// Rare states are painted last, and never thinner than can be seen.
function paint({ ctx, bbox, valToPos }, stretches, states) {
  const colours = states.map(({ colour }) => plainColour(colour));
  const inks = states.map(({ colour }) => cssColour([RESTING, UNKNOWN].includes(colour) ? "--text" : "--card"));
  const padding = LABEL_PADDING * devicePixelRatio;
  const placed = stretches.map(({ begin, end, code }) => {
    const left = Math.max(valToPos(begin / 1000, "x", true), bbox.left);
    return { code, left, width: Math.min(valToPos(end / 1000, "x", true), bbox.left + bbox.width) - left };
  });
  ctx.font = `600 ${13 * devicePixelRatio}px system-ui, sans-serif`;
  ctx.textAlign = "left";
  ctx.textBaseline = "middle";
  const needed = states.map(({ label }) => ctx.measureText(label).width + 2 * padding);
  for (const { code, left, width } of placed.filter((each) => each.width >= 0).sort((a, b) => a.code - b.code)) {
    ctx.fillStyle = colours[code];
    ctx.fillRect(left, bbox.top, Math.max(width, STRETCH_PX_MIN * devicePixelRatio), bbox.height);
    if (width < needed[code]) continue;
    ctx.fillStyle = inks[code];
    ctx.fillText(states[code].label, left + padding, bbox.top + bbox.height / 2);
  }
}

// Returns the figures of a timeline, as [name, value, note, colour]: how long each state held.
export function durationsOf(drawn) {
  const states = statesOf(drawn);
  const total = states.reduce((sum, state) => sum + state.duration_ms, 0);
  return states.map(({ label, colour, duration_ms, count }) => {
    const percent = (100 * duration_ms) / total;
    const rounded =
      percent < 1 ? "<\u00a01" : format.count(Math.min(Math.round(percent), states.length > 1 ? 99 : 100));
    return [
      label,
      lasting(duration_ms),
      `${rounded}\u00a0% · ${count === 1 ? "once" : `${format.count(count)} times`}`,
      colour,
    ];
  });
}

// The newest changes, as a table.
export class Changes {
  constructor() {
    this.isOpen = false;
    this.shown = "";
    this.body = h("tbody", {});
    this.more = h("button", { type: "button", class: "quiet", onclick: () => this.open() });
    this.note = h("p", { class: "hint" });
    const heads = ["Since", "State", "For"].map((each) => h("th", { scope: "col" }, each));
    const table = h("table", {}, h("thead", {}, h("tr", {}, heads)), this.body);
    this.element = h("div", { class: "changes" }, table, this.more, this.note);
  }

  open() {
    this.isOpen = true;
    this.show(this.drawn);
  }

  show(drawn) {
    this.drawn = drawn;
    const { changes, change_count: count, end_ms: end, is_open: isOpen } = drawn.answer.timeline;
    const states = statesOf(drawn);
    const listed = this.isOpen ? changes : changes.slice(0, CHANGES_SHOWN);
    const rows = listed.map(({ time_ms, state }) => [time_ms, states[state].label, states[state].colour]);
    // The rows stay while nothing changes, so that a selection does.
    const shown = JSON.stringify(rows);
    if (shown !== this.shown) this.body.replaceChildren(...rows.map(changeRow));
    this.shown = shown;
    listed.forEach(({ time_ms }, place) => {
      const more = isOpen && place === count - 1 ? "≥\u00a0" : "";
      setText(this.body.children[place].lastChild, more + lasting((listed[place - 1]?.time_ms ?? end) - time_ms));
    });
    this.more.hidden = listed.length === changes.length;
    this.more.textContent = `Show ${changes.length - listed.length} more`;
    this.note.hidden = !this.more.hidden || count === changes.length;
    this.note.textContent = `${format.count(count - changes.length)} earlier changes: zoom in, or download them as CSV.`;
  }
}

const changeRow = ([time, label, colour]) =>
  h(
    "tr",
    {},
    h("td", { class: "muted", title: format.when(time) }, moments.format(time)),
    h("td", {}, h("span", { class: "dot", vars: { "--c": colour } }), h("bdi", {}, label)),
    h("td", {}),
  );
