// @ts-nocheck
// Every series with its newest value: searched, sorted by any column, each row the way to its chart.

import { breakable, h, setText } from "../dom.js";
import { editSeries } from "./edit.js";
import * as format from "../format.js";
import { button } from "../forms.js";
import { icon } from "../icons.js";
import { getJson } from "../call.js";
import { searchKeys } from "./search-keys.js";
import { chartLink, firstOf, keyOf } from "../series.js";
import { SeriesRows } from "./series-rows.js";
import { isOwner } from "../session.js";

const PAGE = 50;
const REFRESH_MS = 5000;
const SEARCH_AFTER_MS = 150;

// Name for the node, heading, class, and what the first press puts on top: "" the lowest, "-" the highest.
const COLUMNS = [
  ["sensor", "Sensor", "", ""],
  ["metric", "Metric", "wide", ""],
  [null, "24 hours", "curve-cell", ""],
  ["value", "Last value", "num", "-"],
  ["time", "Time", "num", ""],
  ["readings", "Readings", "num wide", "-"],
];

export function sensorsPage(root, live, parameters) {
  const page = new SensorsPage(parameters);
  root.append(page.element);
  page.begin();
  return () => page.end();
}

class SensorsPage {
  constructor(parameters) {
    this.offset = 0;
    this.asked = 0;
    this.isAsking = false;
    this.sort = parameters.get("sort") ?? "sensor";
    this.rows = new SeriesRows();
    this.search = h("input", {
      type: "search",
      id: "search",
      class: "grow",
      placeholder: "Part of any name, or a room",
      value: parameters.get("q") ?? "",
      autocomplete: "off",
    });
    this.rollups = h("input", {
      type: "checkbox",
      id: "rollups",
      checked: parameters.has("rollups"),
      onchange: () => this.renew(),
    });
    this.total = h("p", { class: "muted", role: "status" });
    this.error = h("p", { class: "error", role: "alert" });
    this.heads = COLUMNS.map(([column, title, look, first]) =>
      h(
        "th",
        { scope: "col", class: look },
        column
          ? h("button", { type: "button", class: "sort", onclick: () => this.sortBy(column, first) }, title)
          : title,
      ),
    );
    const editHead = isOwner() && h("th", { scope: "col", class: "edit-cell" }, h("span", { class: "sr" }, "Edit"));
    this.body = h("tbody", {});
    this.back = h("button", { type: "button", onclick: () => this.turn(-PAGE) }, "‹ Previous");
    this.on = h("button", { type: "button", onclick: () => this.turn(PAGE) }, "Next ›");
    this.pages = h("div", { class: "bar after", hidden: true }, this.back, this.on);
    this.element = h(
      "div",
      {},
      h("h1", {}, "Sensors"),
      h(
        "form",
        { class: "bar", role: "search", onsubmit: (event) => event.preventDefault() },
        h("label", { class: "sr", for: "search" }, "Search"),
        this.search,
        h("span", {}, this.rollups, " ", h("label", { for: "rollups" }, "with roll-ups")),
      ),
      this.total,
      this.error,
      h(
        "div",
        { class: "card scroll", tabindex: 0, role: "region", "aria-label": "Series" },
        h("table", { class: "series" }, h("thead", {}, h("tr", {}, ...this.heads, editHead)), this.body),
      ),
      this.pages,
    );
  }

  begin() {
    this.search.addEventListener("input", () => {
      clearTimeout(this.waiting);
      this.waiting = setTimeout(() => this.renew(), SEARCH_AFTER_MS);
    });
    this.endKeys = searchKeys(this.search, () => this.renew());
    this.timer = setInterval(() => document.hidden || this.isAsking || this.refresh(), REFRESH_MS);
    this.load();
  }

  end() {
    this.asked += 1;
    clearInterval(this.timer);
    clearTimeout(this.waiting);
    this.endKeys();
    this.rows.end();
  }

  sortBy(column, first) {
    const isSame = this.sort.replace("-", "") === column;
    this.sort = isSame ? (this.sort === column ? `-${column}` : column) : `${first}${column}`;
    this.renew();
  }

  turn(by) {
    this.offset = Math.max(this.offset + by, 0);
    this.load();
    scrollTo(0, 0);
  }

  // From the first row; the address keeps how, for the way back from a chart.
  renew() {
    this.offset = 0;
    const kept = new URLSearchParams();
    if (this.search.value) kept.set("q", this.search.value);
    if (this.sort !== "sensor") kept.set("sort", this.sort);
    if (this.rollups.checked) kept.set("rollups", "1");
    history.replaceState(null, "", `#/sensors${kept.toString() && `?${kept}`}`);
    this.load();
  }

  async load() {
    const asked = {
      q: this.search.value,
      sort: this.sort,
      rollups: Number(this.rollups.checked),
      offset: this.offset,
      limit: PAGE,
    };
    await this.ask(new URLSearchParams(asked), (answer) => this.build(answer));
  }

  // Rows keep their places while their values come: only those in view are asked for.
  async refresh() {
    if (!this.rows.keys.length) return this.load();
    for (let keys = this.rows.keysInView; keys.length;) {
      const { taken, parameters } = firstOf(keys);
      if (!(await this.ask(parameters, (answer) => this.rows.update(answer.series, answer.now_ms)))) return;
      keys = keys.slice(taken.length);
    }
  }

  // False: something newer was asked meanwhile, or there is no answer.
  async ask(parameters, show) {
    this.asked += 1;
    const mine = this.asked;
    this.isAsking = true;
    try {
      const answer = await getJson(`/api/v1/series?${parameters}`);
      if (mine !== this.asked) return false;
      setText(this.error, "");
      show(answer);
      return true;
    } catch (failure) {
      if (mine === this.asked) setText(this.error, `The sensors could not be read: ${failure.message}`);
      return false;
    } finally {
      if (mine === this.asked) this.isAsking = false;
    }
  }

  build({ total, series, now_ms }) {
    const until = this.offset + series.length;
    const none = this.search.value
      ? "No series has that in its name."
      : "No series yet: write a reading, and it is here.";
    setText(
      this.total,
      total ? `${format.count(this.offset + 1)} to ${format.count(until)} of ${format.count(total)} series` : none,
    );
    this.back.disabled = this.offset === 0;
    this.on.disabled = this.offset + PAGE >= total;
    this.pages.hidden = this.back.disabled && this.on.disabled;
    COLUMNS.forEach(([column], place) => {
      if (column === this.sort.replace("-", ""))
        this.heads[place].setAttribute("aria-sort", column === this.sort ? "ascending" : "descending");
      else this.heads[place].removeAttribute("aria-sort");
    });
    this.body.replaceChildren(...series.map((each) => this.row(each)));
    this.rows.prune();
    this.rows.update(series, now_ms);
  }

  row(each) {
    const parts = this.rows.parts();
    const title = breakable(each.title);
    const change = async () => (await editSeries(each)) && this.load();
    const edit = button(icon("edit"), change, { look: "quiet open", "aria-label": `Edit ${each.title}` });
    const time = h("span", {});
    const readings = h("td", { class: "num wide" });
    const element = h(
      "tr",
      {},
      h(
        "td",
        {},
        h("a", { class: "whole", href: chartLink(keyOf(each)) }, title),
        each.hidden ? [" ", h("span", { class: "pill" }, "hidden")] : null,
        h(
          "span",
          { class: "stored-as" },
          breakable(each.sensor),
          " ",
          h("span", { class: "narrow" }, breakable(each.metric)),
        ),
      ),
      h("td", { class: "wide" }, breakable(each.metric)),
      h("td", { class: "curve-cell" }, parts.curve.svg, parts.range),
      h("td", { class: "num" }, parts.value),
      h("td", { class: "num muted" }, parts.age, time),
      readings,
      isOwner() && h("td", { class: "edit-cell" }, edit),
    );
    const onShow = ({ time_ms, reading_count }, old) => {
      setText(time, old ? "" : time_ms === undefined ? format.MISSING : format.ago(time_ms, this.rows.now_ms));
      setText(readings, format.count(reading_count));
    };
    return this.rows.add(parts, each, element, { onShow });
  }
}
