// The page Chart: up to six series over any span. It asks the node for them, and hands the answers to its parts.

import { get } from "../call.js";
import { live } from "../live.js";
import { replaceAddress } from "../places.js";
import { chartLink, keyOf } from "../series.js";
import { useAnswer, useListener } from "../ui/hooks.js";
import { breakable, ErrorLine, toast } from "../ui/parts.js";
import { html, useLayoutEffect, useRef, useState } from "../ui/preact.js";
import { ownName, SeriesPicker, seriesLine } from "../ui/series-picker.js";
import { caption, spanText } from "./caption.js";
import { Findings } from "./findings.js";
import { KindQuestion } from "./kind-question.js";
import { ask, COLOURS, load, namesIn } from "./load.js";
import { Panels } from "./panels.js";
import { listViews, parametersOf, SavedViews, saveView, viewLink } from "./saved.js";
import { SeriesCard } from "./series-card.js";
import { LookList, SpanBar } from "./span-bar.js";
import { filledSpan } from "./first-span.js";
import { Tools } from "./tools.js";
import { Totals } from "./totals.js";
import { View } from "./view.js";

/**
 * @import { ListedSeries } from "#api"
 * @import { Touch } from "./touch.js"
 * @import { Chart, Name } from "./load.js"
 * @import { SavedView } from "./saved.js"
 */

const HOUR = 3600e3;
const NEWEST_SHOWN = 12;
const KEY_HELP = "Arrow keys move, plus and minus zoom, A shows all, L follows. The statistics are below.";

/** Return the rows of the series that have readings. @param {Name[]} names */
async function findRows(names) {
  const found = await get("/api/v1/series", { s: names.map(keyOf) }).catch(() => null);
  return found?.series.filter((row) => row.time_ms !== undefined) ?? [];
}

/** @param {ListedSeries[]} rows */
const lastOf = (rows) => Math.max(...rows.map((row) => row.time_ms ?? 0));

/**
 * Choose the first span. A sensor that is silent for long is shown whole.
 * @param {View} view @param {ListedSeries[]} rows
 */
function chooseSpan(view, rows) {
  view.hasMeter = rows.some((row) => row.kind === "meter");
  const span = rows.length ? filledSpan(rows, live.now()) : HOUR;
  if (span) view.follow(span);
  else view.showAll(Math.min(...rows.map((row) => row.first_time_ms)), lastOf(rows));
}

/**
 * Return the time of the oldest roll-up or reading, which the answer for a span before all readings tells.
 * @param {ListedSeries} row
 */
async function findOldest(row) {
  const first = row.first_time_ms;
  return (await ask(row, [first - 2, first - 1], "").catch(() => null))?.rolled_from_ms ?? first;
}

/** @param {URLSearchParams} parameters */
const viewIn = (parameters) => new View(parameters, () => live.now());

/** @param {Name[]} names @param {View} view */
function queryOf(names, view) {
  const query = new URLSearchParams(names.map((each) => ["s", keyOf(each)]));
  if (names.length && view.span) view.writeTo(query);
  return query;
}

/** Return the address of a chart. That of an unchanged view has only its name. @param {URLSearchParams} query @param {SavedView} [saved] */
function addressOf(query, saved) {
  if (!saved) return `#/chart?${query}`;
  const isSame = `${query}` === `${queryOf(saved.series, viewIn(parametersOf(saved)))}`;
  return viewLink(saved.name) + (isSame ? "" : `&${query}`);
}

/** @param {{ parameters: URLSearchParams }} props */
export default function ChartPage({ parameters }) {
  const name = parameters.get("view");
  const { answer: views, error } = useAnswer(async () => (name ? listViews(name) : []));
  if (!views) return error ? html`<${ErrorLine} error=${error} />` : name && html`<p class="hint">Loading …</p>`;
  const [saved] = views;
  return html`${name && !saved && html`<p class="notice">There is no view “${name}”.</p>`}
    <${Charts} parameters=${saved && !parameters.has("s") ? parametersOf(saved) : parameters} first=${saved} />`;
}

/** @param {{ parameters: URLSearchParams, first?: SavedView }} props `first`: the view from which the chart comes */
function Charts({ parameters, first }) {
  const [names, setNames] = useState(() => namesIn(parameters));
  const [view] = useState(() => viewIn(parameters));
  const [saved, setSaved] = useState(first);
  const [withStruck, setWithStruck] = useState(/** @type {string[]} */ ([]));
  const touch = useRef(/** @type {Touch | null} */ (null));
  // Each press asks the node, also one that keeps the span: that is the way to try again after a failure.
  const [changeCount, setChangeCount] = useState(0);
  /** @param {(view: View) => void} alter */
  function change(alter) {
    alter(view);
    setChangeCount((count) => count + 1);
  }

  // The address can be kept and shared.
  const address = addressOf(queryOf(names, view), names.length ? saved : undefined);
  const isReady = names.length > 0 && view.span > 0;
  useLayoutEffect(() => {
    replaceAddress(address);
    if (names.length && !view.span) findRows(names).then((rows) => change(() => view.span || chooseSpan(view, rows)));
  }, [address]);

  async function refresh() {
    const found = isReady ? await load(names, view, { withStruck }) : null;
    await touch.current?.lifted();
    return found;
  }
  /** @param {Chart | null} [found] */
  const every_ms = (found) => (isReady && view.isGrowing ? (found?.pause_ms ?? 0) : 0);
  const inputs = [address, changeCount, withStruck];
  const { answer: chart, error, isCurrent, reload } = useAnswer(refresh, inputs, { every_ms });
  useListener(document, "corrections", reload);

  async function showAll() {
    const rows = await findRows(names);
    const oldest = await Promise.all(rows.map(findOldest));
    if (rows.length) change(() => view.showAll(Math.min(...oldest), lastOf(rows)));
  }

  async function save() {
    const made = await saveView(names, view, view.isStacked ?? chart?.isStacked ?? false, saved);
    if (!made) return;
    setSaved(made);
    // A view keeps no dates, but the chart does.
    if (view.period || view.isLive) change(() => Object.assign(view, viewIn(parametersOf(made))));
    toast(`Saved. It is listed under Chart${made.on_home ? " and on Home" : ""}.`);
  }

  /** @param {Name} name */
  function add({ sensor, metric }) {
    if (names.some((each) => keyOf(each) === keyOf({ sensor, metric }))) return;
    if (names.length >= COLOURS.length)
      return toast(`A chart shows ${COLOURS.length} series at most. Remove one first.`, "bad");
    if (!names.length) view.follow(0);
    setNames([...names, { sensor, metric }]);
  }

  /** @param {Name} name */
  function remove(name) {
    setNames(names.filter((each) => keyOf(each) !== keyOf(name)));
    // The button that has the focus goes with the series.
    /** @type {HTMLElement | null} */ (document.querySelector(".plot"))?.focus({ preventScroll: true });
  }

  /** @param {Name} name @param {boolean} isWanted */
  function showStruck(name, isWanted) {
    setWithStruck(isWanted ? [...withStruck, keyOf(name)] : withStruck.filter((key) => key !== keyOf(name)));
    if (isWanted) document.querySelector(".plot")?.scrollIntoView({ block: "center" });
  }

  /** @param {number[]} range */
  function show([begin, end]) {
    change(() => view.show(begin, end));
    document.querySelector(".plot")?.scrollIntoView({ block: "nearest" });
  }

  const drawn = chart?.drawn ?? [];
  const alone = drawn.length === 1 ? drawn[0].answer : null;
  const cards = drawn.map(
    (each) => html`<${SeriesCard} key=${keyOf(each.answer)} drawn=${each} chart=${chart} onChange=${reload}
      onRemove=${() => remove(each.answer)} onShow=${show} showsStruck=${withStruck.includes(keyOf(each.answer))}
      onShowStruck=${(/** @type {boolean} */ isWanted) => showStruck(each.answer, isWanted)} />`,
  );
  const shown = html`<div>
    <${SpanBar} view=${view} change=${change} onAll=${showAll} />
    <${ErrorLine} error=${error && `The chart could not be had: ${error.message}`} />
    <${PlotCard} chart=${chart} view=${view} change=${change} onAll=${showAll} touch=${touch}
      isLoading=${!isReady || !isCurrent}>
      ${chart && html`<${KindQuestion} chart=${chart} onChange=${reload} />`}
      ${chart && html`<${Tools} chart=${chart} view=${view} change=${change} name=${saved?.name} onSave=${save} />`}
    <//>
    <div class="series-cards">${cards}</div>
  </div>`;
  return html`<div class="chart">
    <div class="chart-head">
      <div class="chart-title"><h1>${breakable(saved?.name ?? alone?.title ?? "Chart")}</h1>${alone && ownName(alone)}</div>
      <${SeriesPicker} label="Add a series" isLabelHidden placeholder="Add a series" onPick=${add} />
    </div>
    ${names.length ? shown : html`<${SavedViews} /><${NewestSeries} />`}
  </div>`;
}

/**
 * @param {{ chart?: Chart, view: View, change: (alter: () => void) => void, onAll: () => void, touch: object,
 *   isLoading: boolean, children: unknown }} props `isLoading`: `chart` is not yet the one that was asked for
 */
function PlotCard({ chart, view, change, onAll, touch, isLoading, children }) {
  const [tapped, setTapped] = useState(/** @type {[number, number] | undefined} */ (undefined));
  /** @param {KeyboardEvent} event */
  function onKey(event) {
    const act = {
      ArrowLeft: () => view.pan(-0.25),
      ArrowRight: () => view.pan(0.25),
      "+": () => view.zoom(0.5),
      "=": () => view.zoom(0.5),
      "-": () => view.zoom(2),
      l: () => view.follow(),
      a: onAll,
    }[event.key];
    if (!act || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    change(act);
  }
  const span = chart && spanText(chart.range, chart.isTyped);
  const label = chart && `Chart of ${chart.drawn.map(({ answer }) => answer.title).join(", ")}, ${span}. ${KEY_HELP}`;
  return html`<section class="card plot-card">
    <p class="plot-loading" role="status">${isLoading && html`<span>Loading …</span>`}</p>
    <div class="plot-head">
      <h2>${span}</h2>
      ${chart && html`<${LookList} drawn=${chart.drawn} view=${view} change=${change} />`}
    </div>
    ${chart && html`<${Totals} chart=${chart} />`}
    <${Panels} chart=${chart} touch=${touch} aria-label=${label} onKeyDown=${onKey} onTap=${setTapped}
      onDblClick=${() => change(() => view.zoom(2))}
      onSelect=${(/** @type {number[]} */ [begin, end]) => change(() => view.show(begin, end))}
      onMoved=${(/** @type {number[]} */ [low, high]) => change(() => view.move(low, high))} />
    <p class="hint chart-note" role="status">${chart && caption(chart, !chart.panels.length)}</p>
    ${chart && html`<${Findings} chart=${chart} tapped=${tapped} />`}
    ${children}
  </section>`;
}

function NewestSeries() {
  const { answer } = useAnswer(() => get("/api/v1/series", { sort: "-time", rollups: 0, limit: NEWEST_SHOWN }));
  return html`<section class="card">
    <p class="muted">Search for a series, or choose one of those that wrote last.</p>
    <ul class="newest">
      ${answer?.series.map((row) => html`<li><a href=${chartLink(keyOf(row))}>${seriesLine(row)}</a></li>`)}
    </ul>
  </section>`;
}
