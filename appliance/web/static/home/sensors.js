// Every series with its newest value: searched, sorted, each row the way to its chart.

import { get } from "../call.js";
import * as format from "../format.js";
import { chartLink, firstOf, keyOf } from "../series.js";
import { isOwner } from "../session.js";
import { useAnswer } from "../ui/hooks.js";
import { breakable, ErrorLine } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";
import { Curve } from "./curve.js";
import { keysInView } from "./curves.js";
import { editSeries } from "./edit.js";
import { offsetsIn, Pager, Search, SearchBar, useAddress } from "./list-controls.js";
import { RowWarning, EditButton, Newest, useRow } from "./rows.js";

/**
 * @typedef {{ q: string, sort: string, rollups: boolean, offset: number, edit_count: number }} ListQuery
 *   `edit_count` rises with each edit, which may change the order
 * @typedef {import("#api").ListedSeries & { now_ms: number }} ListedRow
 * @typedef {{ query: ListQuery, total: number, rows: ListedRow[] }} List
 */

const PAGE = 50;
const REFRESH_MS = 5000;
const RECOUNT_MS = 60_000;

/** `sort` is the order at the first press: the node's name of the column, with "-" for the highest on top. */
const COLUMNS = [
  { title: "Sensor", sort: "sensor" },
  { title: "Metric", sort: "metric", look: "wide" },
  { title: "24 hours", look: "curve-cell" },
  { title: "Last value", sort: "-value", look: "num" },
  { title: "Time", sort: "time", look: "num" },
  { title: "Readings", look: "num wide" },
];

const reversed = (/** @type {string} */ sort) => (sort.startsWith("-") ? sort.slice(1) : `-${sort}`);

/** Return the order of an address. A bookmark may name one that no column has. @param {URLSearchParams} parameters */
function sortIn(parameters) {
  const asked = parameters.get("sort") ?? "";
  return COLUMNS.some(({ sort }) => sort && [sort, reversed(sort)].includes(asked)) ? asked : "sensor";
}

/** @param {Parameters<typeof get>[1]} parameters */
async function readRows(parameters) {
  const { total, series, now_ms } = await get("/api/v1/series", parameters);
  return { total, rows: series.map((row) => ({ ...row, now_ms })) };
}

/**
 * Return the list of a query. The rows of a list that is shown keep their places, and only those in view are read
 * again.
 * @param {ListQuery} query @param {List} [shown] @returns {Promise<List>}
 */
async function readList(query, shown) {
  const { q, sort, rollups, offset } = query;
  if (shown?.query !== query || !shown.rows.length)
    return { query, ...(await readRows({ q, sort, rollups: Number(rollups), offset, limit: PAGE })) };
  /** @type {Map<string, ListedRow>} */
  const fresh = new Map();
  for (const keys = keysInView(); keys.length;) {
    const { rows } = await readRows({ s: keys.splice(0, firstOf(keys).length) });
    for (const row of rows) fresh.set(keyOf(row), row);
  }
  return { ...shown, rows: shown.rows.map((row) => fresh.get(keyOf(row)) ?? row) };
}

/**
 * Return the stored readings of a list's rows by their keys. Counting reads the store, so the list does not wait for it.
 * @param {ListedRow[]} shown
 */
async function readCounts(shown) {
  /** @type {Map<string, number | undefined>} */
  const counts = new Map();
  for (const keys = shown.map(keyOf); keys.length;) {
    const { rows } = await readRows({ s: keys.splice(0, firstOf(keys).length), counts: 1 });
    for (const row of rows) counts.set(keyOf(row), row.stored_count);
  }
  return counts;
}

/** @param {List} list */
function summary({ query: { q, offset }, total, rows }) {
  if (total)
    return `${format.count(offset + 1)} to ${format.count(offset + rows.length)} of ${format.count(total)} series`;
  return q ? "No series has that in its name." : "No series yet: write a reading, and it is here.";
}

/** @param {{ parameters: URLSearchParams }} props */
export default function SensorsPage({ parameters }) {
  const [query, setQuery] = useState({
    q: parameters.get("q") ?? "",
    sort: sortIn(parameters),
    rollups: parameters.has("rollups"),
    offset: offsetsIn(parameters)[0],
    edit_count: 0,
  });
  const { q, sort, rollups, offset } = query;
  /** @type {() => Promise<List>} */
  const ask = () => readList(query, list);
  const { answer: list, error } = useAnswer(ask, [query], { every_ms: REFRESH_MS });
  const shown = list?.rows ?? [];
  const { answer: counts } = useAnswer(() => readCounts(shown), shown.map(keyOf), { every_ms: RECOUNT_MS });
  useAddress("sensors", {
    q,
    sort: sort !== "sensor" && sort,
    rollups: rollups && "1",
    offset: offset > 0 && `${offset}`,
  });
  /** @param {Partial<ListQuery>} changed */
  const change = (changed) => setQuery((before) => ({ ...before, offset: 0, ...changed }));
  /** @param {ListedRow} row */
  async function edit(row) {
    if (await editSeries(row)) change({ offset, edit_count: query.edit_count + 1 });
  }
  const heads = COLUMNS.map((column) => html`<${ColumnHead} column=${column} sort=${sort} onChange=${change} />`);
  const editHead = html`<th scope="col" class="edit-cell"><span class="sr">Edit</span></th>`;
  const rows = shown.map(
    (row) =>
      html`<${SensorRow} key=${keyOf(row)} row=${row} count=${counts?.get(keyOf(row))} onEdit=${() => edit(row)} />`,
  );
  const next = list && offset + PAGE < list.total ? offset + PAGE : null;
  return html`<h1>Sensors</h1>
    <${SearchBar}>
      <${Search} label="Search" class="grow" placeholder="Name or room" first=${q} onSearch=${change} />
      <span>
        <input type="checkbox" id="rollups" checked=${rollups} onChange=${() => change({ rollups: !rollups })} />
        ${" "}<label for="rollups">with roll-ups</label>
      </span>
    <//>
    <p class="muted" role="status">${list && summary(list)}</p>
    <${ErrorLine} error=${error && `The sensors could not be read: ${error.message}`} />
    <div class="card scroll" tabindex="0" role="region" aria-label="Series">
      <table class="series">
        <thead><tr>${heads}${isOwner() && editHead}</tr></thead>
        <tbody>${rows}</tbody>
      </table>
    </div>
    <${Pager} class="bar after" previous=${offset ? Math.max(offset - PAGE, 0) : null} next=${next} onTurn=${change} />`;
}

/** @param {{ column: (typeof COLUMNS)[number], sort: string, onChange: (changed: { sort: string }) => void }} props */
function ColumnHead({ column, sort, onChange }) {
  const { title, look, sort: first } = column;
  if (!first) return html`<th scope="col" class=${look}>${title}</th>`;
  const isSorted = sort === first || sort === reversed(first);
  const order = sort.startsWith("-") ? "descending" : "ascending";
  return html`<th scope="col" class=${look} aria-sort=${isSorted ? order : null}>
    <button type="button" class="sort"
      onClick=${() => onChange({ sort: isSorted ? reversed(sort) : first })}>${title}</button>
  </th>`;
}

/** @param {{ row: ListedRow, count?: number, onEdit: () => unknown }} props */
function SensorRow({ row, count, onEdit }) {
  const { curve, warning, attributes } = useRow(row);
  const time = row.time_ms === undefined ? format.MISSING : format.ago(row.time_ms, row.now_ms);
  return html`<tr ...${attributes}>
    <td>
      <a class="whole" href=${chartLink(keyOf(row))}>${breakable(row.title)}</a>
      ${row.hidden && html`${" "}<span class="pill">hidden</span>`}
      <span class="stored-as">${breakable(row.sensor)} <span class="narrow">${breakable(row.metric)}</span></span>
    </td>
    <td class="wide">${breakable(row.metric)}</td>
    <td class="curve-cell"><${Curve} row=${row} curve=${curve} /></td>
    <td class="num"><${Newest} row=${row} /></td>
    <td class="num muted">${warning ? html`<${RowWarning} warning=${warning} />` : time}</td>
    <td class="num wide">${format.count(count)}</td>
    ${isOwner() && html`<td class="edit-cell"><${EditButton} label=${row.title} onPress=${onEdit} /></td>`}
  </tr>`;
}
