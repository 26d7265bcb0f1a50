// @ts-nocheck
// A search field that finds series by their display names and their own names, and lets the reader pick one.
// Replaced by SeriesPicker in ui/series-picker.js. This file goes with its last user.

import { breakable, h, setText } from "../dom.js";
import * as format from "../format.js";
import { getJson } from "../call.js";

const FOUND_MAX = 50;
const TYPING_MS = 120;

let pickerCount = 0;

// The name under which a series is stored.
export const ownName = ({ sensor, metric }) => h("small", { class: "own-name" }, breakable(`${sensor} ${metric}`));

// The content of a line in a list of series. row: of /api/v1/series.
export const seriesLine = (row) => [
  h("span", { class: "names" }, h("span", {}, breakable(row.title)), ownName(row)),
  h(
    "span",
    { class: "newest-value" },
    row.text === undefined ? format.described(row.value, row) : format.describedText(row.text, row, 16),
  ),
];

export class Picker {
  // onPick: gets a row of /api/v1/series.
  constructor(label, { placeholder, onPick }) {
    const id = `picker-${(pickerCount += 1)}`;
    this.onPick = onPick;
    this.rows = [];
    this.active = 0;
    this.asked = 0;
    this.input = h("input", {
      type: "search",
      id,
      placeholder,
      autocomplete: "off",
      autocapitalize: "off",
      role: "combobox",
      "aria-autocomplete": "list",
      "aria-controls": `${id}-list`,
      "aria-expanded": "false",
      oninput: () => this.searchSoon(),
      onclick: () => this.search(),
      onkeydown: (event) => this.onKey(event),
      onblur: () => this.close(),
    });
    this.list = h("ul", { id: `${id}-list`, role: "listbox", "aria-label": "Series found" });
    this.note = h("p", { class: "hint", "aria-live": "polite" });
    // A press in the list leaves the focus in the field.
    const onmousedown = (event) => event.preventDefault();
    this.found = h("div", { class: "found", hidden: true, onmousedown }, this.list, this.note);
    this.label = h("label", { for: id }, label);
    this.element = h("div", { class: "field picker" }, this.label, this.input, this.found);
  }

  searchSoon() {
    clearTimeout(this.timer);
    this.isStale = true;
    this.timer = setTimeout(() => this.search(), TYPING_MS);
  }

  // Resolves to whether its answer is shown.
  async search() {
    clearTimeout(this.timer);
    const mine = (this.asked += 1);
    const q = this.input.value.trim();
    const asked = new URLSearchParams({ q, limit: FOUND_MAX, rollups: Number(q.includes("@")) });
    const found = await getJson(`/api/v1/series?${asked}`).catch((failure) => ({ series: [], failure }));
    if (mine !== this.asked) return false;
    this.isStale = q !== this.input.value.trim();
    // What Home folds away or hides comes last.
    const place = ({ hidden, diagnostic }) => 2 * hidden + diagnostic;
    this.rows = found.series.sort((a, b) => place(a) - place(b));
    this.list.replaceChildren(
      ...this.rows.map((row, place) =>
        h("li", { id: `${this.list.id}-${place}`, role: "option", onclick: () => this.pick(row) }, seriesLine(row)),
      ),
    );
    setText(this.note, noteOn(found));
    this.setOpen(true);
    this.activate(0);
    return true;
  }

  activate(place) {
    this.active = place;
    [...this.list.children].forEach((option, at) => option.setAttribute("aria-selected", String(at === place)));
    const option = this.list.children[place];
    if (!option) return;
    this.input.setAttribute("aria-activedescendant", option.id);
    option.scrollIntoView({ block: "nearest" });
  }

  async onKey(event) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step && event.key !== "Enter" && (event.key !== "Escape" || this.found.hidden)) return;
    event.preventDefault();
    if (event.key === "Escape") this.close();
    else if (step && this.found.hidden) this.search();
    else if (step) this.activate((this.active + step + this.rows.length) % this.rows.length);
    else if (this.isStale ? await this.search() : !this.found.hidden) this.pick(this.rows[this.active]);
  }

  pick(row) {
    if (!row) return;
    this.input.value = "";
    this.close();
    this.onPick(row);
  }

  close() {
    clearTimeout(this.timer);
    this.asked += 1;
    this.setOpen(false);
  }

  setOpen(isOpen) {
    this.found.hidden = !isOpen;
    this.input.setAttribute("aria-expanded", String(isOpen));
    this.input.removeAttribute("aria-activedescendant");
  }
}

function noteOn({ series, total, failure }) {
  if (failure) return `The search failed: ${failure.message}`;
  if (!series.length) return "No series has such a name.";
  return total > series.length ? `${format.count(total - series.length)} more: type more of the name.` : "";
}
