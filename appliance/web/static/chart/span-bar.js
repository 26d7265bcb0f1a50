// @ts-nocheck
// The controls above a chart that choose its span.

import { h } from "../dom.js";
import { PERIODS, SPANS } from "./spans.js";

export class SpanBar {
  // onChange: called after the view was changed. onAll: asks for all readings.
  constructor(view, { onChange, onAll }) {
    this.view = view;
    const button = (label, change, attributes) =>
      h("button", { type: "button", ...attributes, onclick: () => (change(), onChange()) }, label);
    // From the list of spans: milliseconds, or a period of the calendar.
    const choose = (choice) => {
      if (view.look !== "line") view.look = "";
      if (Number(choice)) view.follow(Number(choice));
      else view.showPeriod(choice);
    };
    const choices = [...SPANS, ...PERIODS];
    this.buttons = new Map(choices.map(([label, each]) => [each, button(label, () => choose(each))]));
    this.list = h(
      "select",
      { class: "narrow", "aria-label": "Span" },
      h("option", { value: "", disabled: true }, "Span"),
      ...choices.map(([label, each]) => h("option", { value: each }, label)),
      h("option", { value: "all" }, "All"),
    );
    this.list.addEventListener("change", () => {
      if (this.list.value === "all") return onAll();
      choose(this.list.value);
      onChange();
    });
    this.date = h("input", { type: "date", min: "1900-01-01", max: "2099-12-31", "aria-label": "Date shown" });
    // Shows the day, or the week, month or year around it where one is shown.
    this.date.addEventListener("change", () => {
      if (!this.date.value || !this.date.validity.valid) return;
      view.showPeriod(view.period || "day", new Date(`${this.date.value}T00:00`).getTime());
      onChange();
    });
    this.live = button("Live", () => (view.isLive ? view.stop() : view.follow()), { class: "wide" });
    const buttons = [...this.buttons.values()];
    this.element = h(
      "div",
      { class: "bar span-bar", role: "group", "aria-label": "Span" },
      this.list,
      h("span", { class: "joined wide" }, buttons.slice(0, SPANS.length)),
      h(
        "span",
        { class: "joined wide" },
        buttons.slice(SPANS.length),
        h("button", { type: "button", onclick: onAll }, "All"),
      ),
      this.date,
      this.live,
      h(
        "span",
        { class: "joined" },
        button("←", () => view.pan(-0.5), { "aria-label": "Earlier" }),
        button("→", () => view.pan(0.5), { "aria-label": "Later" }),
      ),
      h(
        "span",
        { class: "joined zoom" },
        button("+", () => view.zoom(0.5), { "aria-label": "Zoom in" }),
        button("−", () => view.zoom(2), { "aria-label": "Zoom out" }),
      ),
    );
  }

  show() {
    const { view } = this;
    const chosen = view.period || (view.isLive && this.buttons.has(view.span) ? view.span : "");
    for (const [each, button] of this.buttons) button.setAttribute("aria-pressed", String(each === chosen));
    this.live.setAttribute("aria-pressed", String(view.isLive));
    if (this.list.value !== String(chosen)) this.list.value = chosen;
    // A refresh must not overwrite a date that is half typed.
    if (document.activeElement === this.date) return;
    const shown = new Date(view.end - (view.period ? view.span : 1));
    this.date.value = [shown.getFullYear(), shown.getMonth() + 1, shown.getDate()]
      .map((each) => String(each).padStart(2, "0"))
      .join("-");
  }
}
