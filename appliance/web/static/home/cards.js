// @ts-nocheck
// The card of a device, the tile of a pinned series, and the row of a value.

import { breakable, h } from "../dom.js";
import * as format from "../format.js";
import { icon } from "../icons.js";
import { chartLink, isActive, keyOf } from "../series.js";

// The first pattern that fits the class of a device's main value, or else its unit or its metric, gives the icon.
const ICONS = [
  ["temperature", /temperature|^°[CF]$|climate|cold|heat/],
  ["water", /humidity|moisture|water|precipitation/],
  ["window", /window/],
  ["door", /door|opening|lock/],
  ["motion", /motion|occupancy|presence|vibration/],
  ["battery", /battery/],
  ["power", /power|energy|current|voltage|plug|outlet|switch|^k?Wh?$/],
  ["light", /light|illuminance|^lx$/],
  ["flame", /gas|smoke/],
  ["air", /wind|carbon|pm\d|volatile|aqi|^pp[mb]$|^km\/h$/],
  ["computer", /data_|cpu|mem|disk|load/],
];

let cardCount = 0;

function iconOf(each) {
  for (const hint of [each.class, each.unit, each.metric]) {
    const found = hint && ICONS.find(([, pattern]) => pattern.test(hint));
    if (found) return found[0];
  }
  return "gauge";
}

// The part of a series that decides how its row is built. Values change without that.
export const shapeOf = (each) => [keyOf(each), each.title, each.name, each.kind, each.class, each.diagnostic];

// after: an element at the end of the row.
export function valueRow(rows, each, { after, onShow } = {}) {
  const parts = rows.parts();
  const link = h("a", { class: "whole", href: chartLink(keyOf(each)) }, breakable(each.name));
  const element = h(
    "li",
    {},
    h("span", { class: "label" }, link, parts.note, parts.age),
    parts.curve.svg,
    parts.range,
    h("span", { class: "num" }, parts.value, parts.today),
    after,
  );
  return rows.add(parts, each, element, { look: "value", onShow });
}

// The top of a card: icon, heading, and one value in large type.
function mainValue(rows, each, heading, { label, after, onShow }) {
  const parts = rows.parts();
  const badge = h("span", { class: `badge ${iconOf(each)}-badge` }, icon(iconOf(each)));
  const link = h(
    "a",
    { class: "whole", href: chartLink(keyOf(each)) },
    h("span", { class: "num" }, parts.value, parts.today),
    " ",
    h("span", { class: label ? "of" : "sr" }, breakable(label || each.title)),
  );
  const element = h(
    "div",
    {},
    badge,
    heading,
    h("span", { class: "label" }, link, parts.note, parts.age),
    parts.curve.svg,
    parts.range,
    after,
  );
  function show(now, old) {
    badge.classList.toggle("active", isActive(format.newest(now)));
    onShow?.(now, old);
  }
  return rows.add(parts, each, element, { look: "first", onShow: show });
}

// onOpen: called to show all of the device.
export function deviceCard(rows, { name, series, more_count: moreCount }, onOpen) {
  const id = `device-${(cardCount += 1)}`;
  const [first, ...others] = series;
  const more = h(
    "button",
    {
      type: "button",
      class: "quiet open",
      title: moreCount ? `${format.count(moreCount)} more` : null,
      "aria-label": `All of ${name}`,
      onclick: onOpen,
    },
    icon("more"),
  );
  // One warning on top is enough for a device that is silent as a whole.
  const warnings = new Map();
  function onShow(each, old) {
    if (each.text === undefined) warnings.set(keyOf(each), old);
    const isSilent = warnings.has(keyOf(first)) && [...warnings.values()].every((text) => text.startsWith("silent"));
    card.classList.toggle("silent", isSilent || Boolean(each.offline_ms));
  }
  const label = first.title === name ? "" : first.name;
  const card = h(
    "section",
    { class: "card group", "aria-labelledby": id },
    mainValue(rows, first, h("h3", { id }, breakable(name)), { label, after: more, onShow }),
    others.length ? h("ul", { class: "values" }, ...others.map((each) => valueRow(rows, each, { onShow }))) : null,
  );
  return card;
}

export function pinnedTile(rows, each, onOpen) {
  const more = h(
    "button",
    { type: "button", class: "quiet open", "aria-label": `Options of ${each.title}`, onclick: onOpen },
    icon("more"),
  );
  return h("li", { class: "card" }, mainValue(rows, each, h("h3", {}, breakable(each.title)), { after: more }));
}
