// @ts-nocheck
// The page Chart: up to six series over any span. It asks the node for them, and hands the answers to its parts.

import { caption, spanText, ZONE } from "./caption.js";
import { breakable, h, setText } from "../dom.js";
import { toast } from "../forms.js";
import { getJson } from "../call.js";
import { lookOf, Panels, panelsOf } from "./panels.js";
import { ownName, Picker, seriesLine } from "./picker.js";
import { chartLink, keyOf } from "../series.js";
import { SeriesCard } from "./series-card.js";
import { SpanBar } from "./span-bar.js";
import { filledSpan, SPAN_OF_BARS } from "./spans.js";
import { View } from "./view.js";

const HOUR = 3600e3;
const COLOURS = ["var(--n1)", "var(--n2)", "var(--n3)", "var(--n4)", "var(--n5)", "var(--n6)"];
const TAIL_MS = 1000;
const NEWEST_SHOWN = 12;

export function chartPage(root, live, parameters) {
  const page = new ChartPage(live, parameters);
  root.append(page.element);
  page.begin();
  return () => page.end();
}

class ChartPage {
  constructor(live, parameters) {
    this.live = live;
    this.names = [...new Set(parameters.getAll("s"))]
      .map((each) => each.split("\n"))
      .filter((each) => each.length === 2)
      .slice(0, COLOURS.length)
      .map(([sensor, metric]) => ({ sensor, metric }));
    this.view = new View(parameters, () => live.now());
    this.asked = 0;
    this.answers = [];
    this.hasMeter = false;
    this.cards = new Map();
    this.build();
  }

  build() {
    this.heading = h("div", { class: "chart-title" }, h("h1", {}, "Chart"));
    this.chips = h("ul", { class: "chips", "aria-label": "Series shown" });
    this.picker = new Picker("Add a series", { placeholder: "Add a series", onPick: (row) => this.add(row) });
    this.picker.label.classList.add("sr");
    this.spanBar = new SpanBar(this.view, { onChange: () => this.load(), onAll: () => this.showAll() });
    this.span = h("h2", {});
    this.look = h("select", { "aria-label": "Show as", hidden: true });
    this.look.addEventListener("change", () => this.change((view) => view.showAs(this.look.value)));
    this.box = h("div", { class: "plot", tabindex: 0, role: "img" });
    this.box.addEventListener("keydown", (event) => this.onKey(event));
    this.box.addEventListener("dblclick", () => this.change((view) => view.zoom(2)));
    this.panels = new Panels(this.box, {
      onSelect: (begin, end) => this.change((view) => view.show(begin, end)),
      onMoved: (low, high) => this.change((view) => view.move(low, high)),
    });
    this.note = h("p", { class: "hint chart-note", role: "status" });
    this.error = h("p", { class: "error", role: "alert" });
    this.below = h("div", { class: "series-cards" });
    const head = h("div", { class: "plot-head" }, this.span, this.look);
    const card = h("section", { class: "card plot-card" }, head, this.box, this.note);
    this.shown = h("div", {}, this.spanBar.element, this.error, card, this.below);
    this.newest = h("ul", { class: "newest" });
    const invitation = h("p", { class: "muted" }, "Search for a series, or choose one of those that wrote last.");
    this.empty = h("section", { class: "card", hidden: true }, invitation, this.newest);
    const top = h("div", { class: "chart-head" }, this.heading, this.picker.element);
    this.element = h("div", { class: "chart" }, top, this.chips, this.shown, this.empty);
  }

  async begin() {
    this.timer = setInterval(() => this.follow(), TAIL_MS);
    if (!this.view.span) await this.chooseSpan();
    await this.load();
  }

  // As often as something new can be seen, and never more than a tenth of the node's time.
  follow() {
    const step_ms = Math.min(...this.answers.map((each) => each.step_ms), 60000);
    const pause_ms = Math.max(step_ms / 2, 10 * (this.took_ms ?? 0));
    const isDue = performance.now() - (this.loaded_ms ?? 0) >= pause_ms;
    const isBusy = this.isLoading || this.panels.touch.isActive;
    if (this.view.isGrowing && isDue && !isBusy && !document.hidden && this.names.length) this.load();
  }

  end() {
    clearInterval(this.timer);
    this.isOver = true;
    this.asked += 1;
    this.panels.end();
  }

  change(alter) {
    alter(this.view);
    return this.load();
  }

  // Returns the rows of /api/v1/series for the series that have readings.
  async findRows() {
    if (!this.names.length) return [];
    const asked = new URLSearchParams(this.names.map((each) => ["s", keyOf(each)]));
    const { series } = await getJson(`/api/v1/series?${asked}`).catch(() => ({ series: [] }));
    return series.filter((row) => row.time_ms !== undefined);
  }

  // A sensor that is silent for long is shown whole.
  async chooseSpan() {
    this.view.follow(HOUR);
    this.isLoading = true;
    const rows = await this.findRows();
    if (!rows.length) return;
    this.hasMeter = rows.some((row) => row.kind === "meter");
    const span = filledSpan(rows, this.live.now());
    if (span) this.view.follow(span);
    else this.view.showAll(boundsOf(rows));
  }

  async showAll() {
    const rows = await this.findRows();
    if (!rows.length) return;
    // The answer for a span before all readings tells how far the roll-ups reach.
    const early = await Promise.all(rows.map((row) => this.findOldestRollUp(row)));
    const [begin, end] = boundsOf(rows);
    await this.change((view) => view.showAll([Math.min(begin, ...early), end]));
  }

  async findOldestRollUp({ sensor, metric, first_time_ms: first }) {
    const answer = await this.ask({ sensor, metric }, [first - 2, first - 1], "").catch(() => ({}));
    return answer.rolled_from_ms ?? first;
  }

  onKey(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const alter = {
      ArrowLeft: (view) => view.pan(-0.25),
      ArrowRight: (view) => view.pan(0.25),
      "+": (view) => view.zoom(0.5),
      "=": (view) => view.zoom(0.5),
      "-": (view) => view.zoom(2),
      l: (view) => view.follow(),
    }[event.key];
    if (alter) this.change(alter);
    else if (event.key === "a") this.showAll();
    else return;
    event.preventDefault();
  }

  async add({ sensor, metric }) {
    if (this.names.some((each) => keyOf(each) === keyOf({ sensor, metric }))) return;
    if (this.names.length >= COLOURS.length)
      return toast(`A chart shows ${COLOURS.length} series at most. Remove one first.`, "bad");
    this.names.push({ sensor, metric });
    if (this.names.length === 1) await this.chooseSpan();
    await this.load();
  }

  remove(removed) {
    this.names = this.names.filter((each) => keyOf(each) !== keyOf(removed));
    this.load();
  }

  // It can be kept and shared.
  keepAddress() {
    const kept = new URLSearchParams(this.names.map((each) => ["s", keyOf(each)]));
    if (this.names.length) this.view.writeTo(kept);
    history.replaceState(null, "", `#/chart?${kept}`);
  }

  async load() {
    if (this.isOver) return;
    const mine = (this.asked += 1);
    this.keepAddress();
    this.spanBar.show();
    this.shown.hidden = !this.names.length;
    this.empty.hidden = Boolean(this.names.length);
    if (!this.names.length) return this.listNewest();
    const { per } = this.view;
    const range = this.view.range(this.hasMeter);
    const begun_ms = performance.now();
    this.isLoading = true;
    try {
      const answers = await Promise.all(this.names.map((name) => this.ask(name, range, per)));
      if (mine !== this.asked) return;
      setText(this.error, "");
      // A meter changes the range to whole bars.
      const hadMeter = this.hasMeter;
      this.hasMeter = answers.some((each) => each.kind === "meter");
      if (per && this.hasMeter !== hadMeter) return await this.load();
      this.answers = answers;
      if (!this.panels.touch.isActive) this.draw(range, per);
      else this.panels.touch.afterwards(() => mine === this.asked && this.draw(range, per));
    } catch (failure) {
      if (mine === this.asked) setText(this.error, `The chart could not be had: ${failure.message}`);
    } finally {
      if (mine === this.asked) this.isLoading = false;
      this.loaded_ms = performance.now();
      this.took_ms = this.loaded_ms - begun_ms;
    }
  }

  ask(name, [start, end], per) {
    const points = Math.min(Math.max(Math.round(this.element.clientWidth / 1.5), 100), 1500);
    const asked = { ...name, start: start.toFixed(3), end: end.toFixed(3), points, timezone: ZONE, per };
    return getJson(`/api/v1/chart?${new URLSearchParams(asked)}`);
  }

  // Without a series: those that wrote last.
  async listNewest() {
    this.answers = [];
    this.panels.clear();
    this.showNames([]);
    const path = `/api/v1/series?sort=-time&rollups=0&limit=${NEWEST_SHOWN}`;
    const { series } = await getJson(path).catch(() => ({ series: [] }));
    const link = (row) => h("li", {}, h("a", { href: chartLink(keyOf(row)) }, seriesLine(row)));
    this.newest.replaceChildren(...series.map(link));
  }

  draw(range, per) {
    const isLineWanted = this.view.look === "line";
    const drawn = this.answers.map((answer, place) => ({
      answer,
      colour: COLOURS[place],
      look: lookOf(answer, isLineWanted),
    }));
    const panels = panelsOf(drawn, per);
    const words = caption(drawn, per, !panels.length);
    this.showNames(drawn);
    this.showLooks(per);
    setText(this.span, spanText(range));
    setText(this.note, words);
    this.box.classList.toggle("empty", !panels.length);
    this.panels.draw(panels, range, drawn.length > 1);
    this.box.setAttribute(
      "aria-label",
      `Chart of ${this.answers.map((each) => each.title).join(", ")}, ${spanText(range)}. Arrow keys move, plus and minus zoom, A shows all, L follows. The figures are below.`,
    );
    this.showCards(drawn, { range, per, now: this.live.now(), isAlone: drawn.length === 1 });
  }

  // One series is the page's heading. Several are chips.
  showNames(drawn) {
    const named = JSON.stringify(drawn.map(({ answer }) => [keyOf(answer), answer.title]));
    if (named === this.named) return;
    this.named = named;
    const alone = drawn.length === 1 ? drawn[0].answer : null;
    this.heading.replaceChildren(h("h1", {}, breakable(alone?.title ?? "Chart")), alone ? ownName(alone) : "");
    this.chips.hidden = drawn.length < 2;
    this.chips.replaceChildren(
      ...drawn.map(({ answer, colour }) =>
        h(
          "li",
          {},
          h("span", { class: "dot", vars: { "--c": colour } }),
          h("span", {}, breakable(answer.title)),
          h(
            "button",
            { type: "button", "aria-label": `Remove ${answer.title}`, onclick: () => this.remove(answer) },
            "×",
          ),
        ),
      ),
    );
  }

  // Meters and states can be shown as lines too.
  showLooks(per) {
    const hasState = this.answers.some((each) => each.kind === "state" && each.exists);
    const bars = Object.keys(SPAN_OF_BARS).map((each) => [each, `Per ${each}`]);
    const looks = [...(this.hasMeter ? bars : [["", "Timeline"]]), ["line", "Line"]];
    this.look.hidden = !this.hasMeter && !hasState;
    if (this.look.length !== looks.length)
      this.look.replaceChildren(...looks.map(([value, text]) => h("option", { value }, text)));
    const look = this.hasMeter ? per || "line" : this.view.look === "line" ? "line" : "";
    if (this.look.value !== look) this.look.value = look;
  }

  showCards(drawn, chart) {
    const stored = drawn.filter(({ answer }) => answer.exists || answer.timeline);
    const cardOf = (answer) => this.cards.get(keyOf(answer)) ?? new SeriesCard(answer, () => this.load());
    this.cards = new Map(stored.map(({ answer }) => [keyOf(answer), cardOf(answer)]));
    for (const each of stored) this.cards.get(keyOf(each.answer)).show(each, chart);
    const elements = [...this.cards.values()].map((card) => card.element);
    const { children } = this.below;
    if (elements.length !== children.length || elements.some((each, place) => children[place] !== each))
      this.below.replaceChildren(...elements);
  }
}

const boundsOf = (rows) => [
  Math.min(...rows.map((row) => row.first_time_ms)),
  Math.max(...rows.map((row) => row.time_ms)),
];
