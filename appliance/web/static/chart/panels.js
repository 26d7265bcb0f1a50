// @ts-nocheck
// The plots of a chart, one below the other on one time axis: one for each unit, and one for each timeline.
// A tip above the plot tells the values under the pointer or the finger.

import { barPanel } from "./bars.js";
import { h } from "../dom.js";
import { linePanel } from "./lines.js";
import { Plot } from "../plot.js";
import { hasTimeline, timelinePanel } from "./timeline.js";
import { Touch } from "./touch.js";

const HEIGHT = 340;
const HEIGHT_OF_MANY = 210;
const REACH_PX = 16;

// Returns "bars", "timeline" or "line": the main way in which a series is drawn.
export function lookOf(answer, isLineWanted) {
  if (answer.bars) return "bars";
  return !answer.exists || (answer.kind === "state" && !isLineWanted) ? "timeline" : "line";
}

// drawn: [{ answer, colour, look }]. A series with nothing to draw gets no panel: an empty grid would look like zeros.
export function panelsOf(drawn, per) {
  const byUnit = (some) =>
    [...new Set(some.map(({ answer }) => answer.unit))].map((unit) =>
      some.filter(({ answer }) => answer.unit === unit),
    );
  const lines = drawn.filter(({ answer, look }) => look === "line" && answer.times_ms.length);
  const bars = drawn.filter(({ answer, look }) => look === "bars" && answer.increase !== null);
  const timelines = drawn.filter(
    ({ answer, look }) => hasTimeline(answer) && (look === "timeline" || answer.kind !== "state"),
  );
  return [
    ...byUnit(lines).map((some) => ({ ...linePanel(some), drawn: some })),
    ...byUnit(bars).map((some) => ({ ...barPanel(some, per), drawn: some })),
    ...timelines.map((one) => ({ ...timelinePanel(one), drawn: [one] })),
  ];
}

export class Panels {
  // onSelect(begin_ms, end_ms): the mouse chose a range. onMoved(low, high): fingers did; see touch.js.
  constructor(box, { onSelect, onMoved }) {
    Object.assign(this, { box, onSelect, panels: [], plots: [], shape: "", range: [0, 1], pointed: null });
    this.tip = h("div", { class: "tip", hidden: true, "aria-hidden": "true" });
    this.touch = new Touch(box, {
      area: (target) => this.plotOf(target)?.plot.over.getBoundingClientRect(),
      onPoint: (x, target) => this.point(x, target, true),
      onMove: (low, high) => this.preview(low, high),
      onMoved,
    });
    box.addEventListener("mousemove", (event) => this.point(event.clientX, event.target, false));
    box.addEventListener("mouseleave", () => this.unpoint());
    this.onPress = (event) => box.contains(event.target) || this.unpoint();
    document.addEventListener("pointerdown", this.onPress);
  }

  // range: begin and end in ms. hasLegend: each plot names its series.
  draw(panels, range, hasLegend) {
    this.panels = panels;
    this.range = range;
    const shape = JSON.stringify([hasLegend, panels.map((each) => each.shape)]);
    if (this.shape !== shape) this.make(hasLegend);
    this.shape = shape;
    this.plots.forEach((plot, place) => plot.set(panels[place].data, [range[0] / 1000, range[1] / 1000]));
    // The widest axis is known only now.
    if (this.plots.length > 1) for (const { plot } of this.plots) plot.redraw(false, true);
    // uPlot takes its new scales in a microtask.
    queueMicrotask(() => this.pointed && this.point(...this.pointed));
  }

  make(hasLegend) {
    this.clear();
    const gutter = { width: 0 };
    const tallCount = this.panels.filter(({ options }) => !options.height).length;
    this.plots = this.panels.map(({ series, options, drawn }, place) => {
      const box = h("div", {});
      this.box.append(h("div", { class: "panel" }, hasLegend && legendOf(drawn), box));
      // The plot outlives the panel from which it was made.
      const newest = (name) => options[name] && ((argument) => this.panels[place].options[name](argument));
      return new Plot(box, series, {
        height: tallCount > 1 ? HEIGHT_OF_MANY : Math.min(HEIGHT, this.box.clientWidth * 0.85),
        ...options,
        paint: newest("paint"),
        ticks: newest("ticks"),
        gutter,
        sync: "chart",
        onSelect: (low, high) => this.onSelect(low * 1000, high * 1000),
      });
    });
    this.box.append(this.tip);
  }

  clear() {
    this.unpoint();
    for (const plot of this.plots) plot.destroy();
    this.plots = [];
    this.shape = "";
    this.box.replaceChildren();
  }

  end() {
    this.clear();
    document.removeEventListener("pointerdown", this.onPress);
  }

  plotOf(target) {
    return this.plots.find(({ box }) => box.parentElement.contains(target));
  }

  // Moves what is drawn already. The readings of the new range come when the fingers are lifted.
  preview(low, high) {
    this.unpoint();
    const [begin, end] = this.range;
    const range = [low, high].map((share) => (begin + share * (end - begin)) / 1000);
    for (const plot of this.plots) plot.set(plot.data, range);
  }

  point(x, target, isFinger) {
    const area = this.plotOf(target)?.plot.over.getBoundingClientRect();
    if (!area) return this.unpoint();
    this.pointed = [x, target, isFinger];
    const left = Math.min(Math.max(x - area.left, 0), area.width - 1);
    if (isFinger) for (const { plot } of this.plots) plot.setCursor({ left, top: 1 });
    const perPixel = (this.range[1] - this.range[0]) / area.width;
    const read = (panel) => panel.readAt(this.range[0] + left * perPixel, REACH_PX * perPixel);
    // The panel under the pointer comes first, because the tip begins with its time.
    const own = this.panels[this.plots.indexOf(this.plotOf(target))];
    const found = [own, ...this.panels.filter((each) => each !== own)].flatMap(read);
    this.tip.hidden = !found.length;
    if (!found.length) return;
    const isAlone = this.panels.length === 1 && own.drawn.length === 1;
    this.tip.replaceChildren(
      h("div", { class: "muted" }, found[0].when),
      ...found.map((each) => tipLine(each, isAlone)),
    );
    const box = this.box.getBoundingClientRect();
    const wanted = area.left + left - box.left - this.tip.offsetWidth / 2;
    this.tip.style.left = `${Math.max(Math.min(wanted, box.width - this.tip.offsetWidth), 0)}px`;
    // Above the plot, where no finger covers it, but within the window.
    this.tip.style.top = `${Math.max(area.top - this.tip.offsetHeight - 4, 0) - box.top}px`;
  }

  unpoint() {
    if (this.pointed?.[2]) for (const { plot } of this.plots) plot.setCursor({ left: -10, top: -10 });
    this.pointed = null;
    this.tip.hidden = true;
  }
}

const dot = (colour) => h("span", { class: "dot", vars: { "--c": colour } });

const legendOf = (drawn) =>
  h(
    "div",
    { class: "legend" },
    drawn.map(({ answer, colour }) => h("span", {}, dot(colour), answer.title)),
  );

const tipLine = ({ title, colour, text }, isAlone) =>
  h("div", {}, dot(colour), isAlone ? null : `${title} `, h("strong", {}, h("bdi", {}, text)));
