// The card of a device, the tile of a pinned series, and the row of a value.

import * as format from "../format.js";
import { Icon } from "../icons.js";
import { chartLink, countedToday, isActive, keyOf, midnight } from "../series.js";
import { useId } from "../ui/hooks.js";
import { breakable, classes } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { Curve } from "./curve.js";
import { curveOf } from "./curves.js";
import { Hint, JoinHint } from "./hint.js";
import { RowWarning, Newest, useRow } from "./rows.js";

/**
 * @import { Children } from "../ui/preact.js"
 * @import { Row } from "./rows.js"
 * @typedef {{ row: Row, children: Children }} ValueProps the children stand at the end of the row
 */

/** The age from which a tile shows it. The node calls a sensor silent only if that is certain. */
const AGE_SHOWN_MS = 600e3;

/**
 * The first pattern that fits the class of a device's main value, or else its unit or its metric, gives the icon.
 * @type {[string, RegExp][]}
 */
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

/** @param {Row} row */
function iconOf(row) {
  for (const hint of [row.class, row.unit, row.metric]) {
    const found = hint && ICONS.find(([, pattern]) => pattern.test(hint));
    if (found) return found[0];
  }
  return "gauge";
}

/**
 * Return the amount and the note of a row. A meter shows what it counted today, and notes its total.
 * @param {Row} row
 */
function statisticsOf(row) {
  const value = countedToday(row, curveOf(row)?.today, row.now_ms);
  // A meter that has been silent since yesterday has not counted 0 today.
  if (value === null || (row.silence && (row.time_ms ?? 0) < midnight(row.now_ms)))
    return { amount: html`<span class="num"><${Newest} row=${row} /></span>` };
  const first_ms = row.first_ms ?? 0;
  const span = first_ms > midnight(row.now_ms) ? ` since\u00a0${format.since(first_ms, row.now_ms)}` : " today";
  const hasTotal = row.meter_kind !== "amount" && row.meter_kind !== "restarting";
  return {
    amount: html`<span class="num"><${Newest} row=${{ ...row, value }} /><span class="today">${span}</span></span>`,
    note: hasTotal && html`<span class="note">${format.newest(row)} total</span>`,
  };
}

/** @param {ValueProps} props */
export function ValueRow({ row, children }) {
  const { curve, warning, attributes } = useRow(row, { look: "value", countsToday: true });
  const { amount, note } = statisticsOf(row);
  return html`<li ...${attributes}>
    <span class="label">
      <a class="whole" href=${chartLink(keyOf(row))} data-key=${`chart ${keyOf(row)}`}>${breakable(row.name)}</a>
      ${note}<${RowWarning} warning=${warning} />
    </span>
    <${Curve} row=${row} curve=${curve} />
    ${amount}${children}
  </li>`;
}

/**
 * Show the top of a card: icon, heading, and one value in large type.
 * @param {ValueProps & { heading: Children, label?: string, age?: Children }} props
 */
function MainValue({ row, heading, label, age, children }) {
  const { curve, warning, attributes } = useRow(row, { look: "first", countsToday: true });
  const { amount, note } = statisticsOf(row);
  const icon = iconOf(row);
  const badge = classes("badge", `${icon}-badge`, isActive(format.newest(row)) && "active");
  return html`<div ...${attributes}>
    <span class=${badge}><${Icon} name=${icon} /></span>
    ${heading}
    <span class="label">
      <a class="whole" href=${chartLink(keyOf(row))} data-key=${`chart ${keyOf(row)}`}>
        ${amount} <span class=${label ? "of" : "sr"}>${breakable(label || row.title)}</span>
      </a>
      ${note}${!warning && age}<${RowWarning} warning=${warning} />
    </span>
    <${Curve} row=${row} curve=${curve} />
    ${children}
  </div>`;
}

/** @param {object} attributes */
const MoreButton = (attributes) =>
  html`<button type="button" class="quiet open" ...${attributes}><${Icon} name="more" /></button>`;

/**
 * @param {{ card: import("#api").DeviceTile, now_ms: number, onOpen: () => void, onChange: () => void }} props
 *   `onOpen` shows all of the device. `onChange`: the reader has changed something
 */
export function DeviceCard({ card, now_ms, onOpen, onChange }) {
  const { device, name, more_count } = card;
  const id = useId();
  const rows = card.series.map((row) => ({ ...row, now_ms }));
  const [first, ...others] = rows;
  // One warning on top is enough for a device that is silent as a whole.
  const judged = [first, ...others.filter((row) => row.text === undefined)];
  const isSilent = judged.every((row) => row.silence);
  const heading = html`<h3 id=${id}>${breakable(name)}</h3>`;
  const age_ms = now_ms - (card.heard_ms ?? now_ms);
  const age = age_ms > AGE_SHOWN_MS && html`<span class="note age">${format.age(age_ms)} ago</span>`;
  const more = more_count ? { title: `${format.count(more_count)} more` } : {};
  const values = others.map((row) => html`<${ValueRow} key=${keyOf(row)} row=${row} />`);
  return html`<section class=${classes("card group", isSilent && "silent")} aria-labelledby=${id}>
    <${MainValue} row=${first} heading=${heading} age=${age} label=${first.title === name ? "" : first.name}>
      <${MoreButton} aria-label=${`All of ${name}`} data-key=${device} onClick=${onOpen} ...${more} />
    <//>
    ${values.length > 0 && html`<ul class="values">${values}</ul>`}
    ${card.changes[0] && html`<${Hint} change=${card.changes[0]} onChange=${onChange} />`}
    ${card.offers?.[0] && html`<${JoinHint} offer=${card.offers[0]} onChange=${onChange} />`}
  </section>`;
}

/** @param {{ row: Row, onOpen: () => void }} props */
export const PinnedTile = ({ row, onOpen }) =>
  html`<li class="card">
    <${MainValue} row=${row} heading=${html`<h3>${breakable(row.title)}</h3>`}>
      <${MoreButton} aria-label=${`Options of ${row.title}`} onClick=${onOpen} />
    <//>
  </li>`;
