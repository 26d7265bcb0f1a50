// @ts-nocheck
// The card of a series below the chart: its names, its figures in the span, and what can be done with it.

import { barName, barText } from "./bars.js";
import { figuresToShow } from "./chart-figures.js";
import { breakable, h, setText } from "../dom.js";
import { button } from "../forms.js";
import { icon } from "../icons.js";
import { ownName } from "./picker.js";
import { isPinned, mayPin, togglePin } from "../pins.js";
import { isOwner } from "../session.js";
import { Changes, hasTimeline } from "./timeline.js";

const FIGURES_MAX = 12;

export class SeriesCard {
  // onChange: called after the series was renamed, pinned or given an alarm.
  constructor({ sensor, metric }, onChange) {
    const changing = (work) => async () => {
      await work();
      await onChange();
    };
    const alarm = async () => (await import("../alarms/alarm-form.js")).editAlarm({ series: { sensor, metric } });
    const edit = async () => (await import("../home/edit.js")).editSeries({ sensor, metric });
    this.alarm = button([icon("alarms"), "Alarm on this"], changing(alarm));
    this.edit = button([icon("edit"), "Edit"], changing(edit));
    this.pin = button(
      "",
      changing(() => togglePin(this.answer)),
    );
    this.csv = h("a", { download: `${sensor} ${metric}.csv`.replace(/[/\\:]/g, "-") }, "Download CSV");
    this.dot = h("span", { class: "dot" });
    this.title = h("span", {});
    this.head = h("header", {}, h("h2", {}, this.dot, this.title), ownName({ sensor, metric }));
    this.figures = h("dl", {});
    this.rest = h("p", { class: "hint" });
    this.changes = new Changes();
    this.barRows = h("tbody", {});
    this.barTitle = h("summary", {});
    this.bars = h("details", { ontoggle: () => this.listBars() }, this.barTitle, h("table", {}, this.barRows));
    const actions = h("div", { class: "series-actions" }, this.alarm, this.edit, this.pin, this.csv);
    const parts = [this.head, this.figures, this.rest, actions, this.changes.element, this.bars];
    this.element = h("section", { class: "card series-card" }, parts);
  }

  // drawn: { answer, colour, look }. The buttons stay while figures change, so that the focus does.
  show(drawn, { range, per, now, isAlone }) {
    const { answer, colour } = drawn;
    Object.assign(this, { answer, per, now });
    this.element.setAttribute("aria-label", answer.title);
    // The page's heading names a series that is alone.
    this.head.hidden = isAlone;
    this.dot.style.setProperty("--c", colour);
    if (this.title.textContent !== answer.title) this.title.replaceChildren(...breakable(answer.title));
    this.showFigures(figuresToShow(drawn, per, now));
    this.showActions(range);
    this.changes.element.hidden = !hasTimeline(answer);
    if (hasTimeline(answer)) this.changes.show(drawn);
    this.bars.hidden = !answer.bars || answer.increase === null;
    this.listBars();
  }

  showFigures(figures) {
    const shown = JSON.stringify(figures);
    if (shown !== this.shown) this.figures.replaceChildren(...figures.slice(0, FIGURES_MAX).map(figure));
    this.shown = shown;
    setText(
      this.rest,
      figures.length > FIGURES_MAX ? `${figures.length - FIGURES_MAX} more held for a shorter time.` : "",
    );
  }

  showActions([begin, end]) {
    const { sensor, metric, title, timeline } = this.answer;
    const asked = new URLSearchParams({ sensor, metric, start: Math.floor(begin), end: Math.ceil(end) });
    if (timeline) asked.set("text", "true");
    this.csv.href = `/api/v1/readings?${asked}`;
    this.csv.setAttribute("aria-label", `Download CSV of ${title}`);
    this.edit.hidden = !isOwner();
    this.edit.setAttribute("aria-label", `Edit ${title}`);
    this.alarm.setAttribute("aria-label", `Alarm on this: ${title}`);
    const text = isPinned(this.answer) ? "Unpin from Home" : "Pin to Home";
    setText(this.pin, text);
    this.pin.setAttribute("aria-label", `${text}: ${title}`);
    this.pin.disabled = !isPinned(this.answer) && !mayPin(this.answer);
    this.pin.title = this.pin.disabled ? "Home is full: unpin another series first." : "";
  }

  listBars() {
    const { answer, per, now } = this;
    if (this.bars.hidden) return;
    setText(this.barTitle, `Each ${per} as a table`);
    if (!this.bars.open) return;
    const begins = answer.bars.edges_ms.slice(0, -1).filter((begin) => begin <= now);
    const rows = begins.map((begin, place) =>
      h("tr", {}, h("th", { scope: "row" }, barName(per, begin)), h("td", { class: "num" }, barText(answer, place))),
    );
    this.barRows.replaceChildren(...rows.reverse());
  }
}

const figure = ([name, value, note, colour]) =>
  h(
    "div",
    {},
    h("dt", {}, colour && h("span", { class: "dot", vars: { "--c": colour } }), h("bdi", {}, name)),
    h("dd", {}, value, note && h("small", {}, note)),
  );
