// A saved view that only shows, on Home or on a wall. It follows today, changes of the view, and a node that restarts.

import { get } from "../call.js";
import * as format from "../format.js";
import { live } from "../live.js";
import { keyOf, silenceOf } from "../series.js";
import { useAnswer } from "../ui/hooks.js";
import { breakable, classes } from "../ui/parts.js";
import { html, useRef } from "../ui/preact.js";
import { spanText } from "./caption.js";
import { load, namesIn } from "./load.js";
import { Panels } from "./panels.js";
import { listViews, parametersOf, viewLink } from "./saved.js";
import { Totals } from "./totals.js";
import { View } from "./view.js";

const PAUSE_MS_MIN = 15_000;
// A load during which the tablet slept must not delay the next one for hours.
const PAUSE_MS_MAX = 300_000;
const HOME_PLOT_HEIGHT = 150;

/** Return the chart of a view as of now, or null if there is no such view. @param {string} name @param {boolean} hasMeter */
async function loadView(name, hasMeter) {
  const [saved] = await listViews(name);
  if (!saved) return null;
  const parameters = parametersOf(saved);
  const names = namesIn(parameters);
  const chart = await load(names, Object.assign(new View(parameters, () => live.now()), { hasMeter }));
  // Today's silence says nothing about last month.
  if (saved.periods_back) return { ...chart, silences: [] };
  const { series, now_ms } = await get("/api/v1/series", { s: names.map(keyOf) });
  const silent = series.filter((row) => row.silence);
  return {
    ...chart,
    silences: silent.map((row) => ({ key: keyOf(row), title: row.title, text: silenceOf(row, now_ms) })),
  };
}

/** @param {{ name: string, height: number }} props `height`: that of all its plots */
export function ViewCard({ name, height }) {
  const touch = useRef(null);
  const hasMeter = useRef(true);
  const every_ms = (/** @type {{ pause_ms: number } | null | undefined} */ chart) =>
    Math.min(Math.max(chart?.pause_ms ?? 0, PAUSE_MS_MIN), PAUSE_MS_MAX);
  const { answer: chart, error } = useAnswer(() => loadView(name, hasMeter.current), [name], { every_ms });
  if (chart) hasMeter.current = chart.drawn.some(({ look }) => look === "bars");
  const failure = chart ? `Not updated since ${format.since(chart.now, live.now())}.` : "The chart could not be had.";
  return html`<section class=${classes("card view-card", error && "outdated")} aria-label=${name}>
    <div class="plot-head">
      <h2><a href=${viewLink(name)}>${breakable(name)}</a></h2>
      <span class="muted">${chart && spanText(chart.range)}</span>
    </div>
    <p class="error" role="status">${error ? `${failure} Trying again.` : chart === null ? "This view was deleted." : null}</p>
    ${chart === undefined && !error && html`<p class="hint">Loading …</p>`}
    ${chart && !chart.panels.length && html`<p class="muted">No readings in this span.</p>`}
    ${chart && html`<${Totals} chart=${chart} silences=${chart.silences} hasLines />`}
    ${chart && html`<${Panels} key=${height} chart=${chart} height=${height} touch=${touch} inert />`}
  </section>`;
}

/** Show the views that stand on Home. @param {{ parameters: URLSearchParams }} props */
export default function HomeViews({ parameters }) {
  const cards = parameters
    .getAll("view")
    .map((name) => html`<${ViewCard} key=${name} name=${name} height=${HOME_PLOT_HEIGHT} />`);
  return html`<div class="chart home-views">${cards}</div>`;
}
