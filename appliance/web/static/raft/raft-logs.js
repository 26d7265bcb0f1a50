// @ts-nocheck
// The end of the log on each node: which entries it holds, and which are committed.

import { h, setClass, setText } from "../dom.js";

const CELLS = 9;

export class RaftLogs {
  constructor() {
    this.names = [];
    this.cells = new Map();
    this.body = h("tbody", {});
    this.element = h(
      "section",
      { class: "card" },
      h("h2", {}, "The log on each node"),
      h(
        "table",
        { class: "logs" },
        h("caption", { class: "sr" }, "The latest entries on each node and whether they are committed there"),
        h("colgroup", {}, h("col", {}), h("col", {})),
        this.body,
      ),
      h(
        "p",
        { class: "keys muted" },
        "Green: committed, it can’t be lost any more. Yellow: on this node, not known to be committed. Dashed: not here yet.",
      ),
    );
  }

  draw(moment) {
    if (moment.names.join() !== this.names.join()) this.arrange(moment.names);
    const last = Math.max(...this.names.map((name) => moment.of(name).last), 0);
    for (const name of this.names) {
      this.cells.get(name).forEach((cell, place) => {
        const index = last - CELLS + 1 + place;
        setClass(cell, `cell ${lookOf(index, moment.of(name))}`);
        setText(cell, index < 1 ? "" : String(index));
      });
    }
  }

  arrange(names) {
    this.names = names;
    this.cells = new Map(
      names.map((name) => [name, Array.from({ length: CELLS }, () => h("span", { class: "cell" }))]),
    );
    this.body.replaceChildren(
      ...names.map((name) =>
        h(
          "tr",
          {},
          h("th", { scope: "row" }, name),
          h("td", {}, h("div", { class: "cells" }, ...this.cells.get(name))),
        ),
      ),
    );
  }
}

function lookOf(index, state) {
  if (index < 1) return "missing";
  if (index <= state.commit) return "committed";
  return index <= state.last ? "held" : "missing";
}
