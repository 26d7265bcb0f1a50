// Saved views: charts that the cluster keeps under a name, and that follow today.

import { call, refuseStale } from "../call.js";
import * as format from "../format.js";
import { keyOf } from "../series.js";
import { confirm, FormDialog, openDialog } from "../ui/dialogs.js";
import { Checkbox, Field, FieldError, useForm } from "../ui/forms.js";
import { useAnswer } from "../ui/hooks.js";
import { Button, breakable, ErrorLine } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { SPANS } from "./spans.js";

/**
 * @import { Name } from "./load.js"
 * @import { View } from "./view.js"
 * @typedef {import("#api").Proto.View} SavedView
 */

/** @type {Record<string, string>} */
const COMPARED = { previous: ", against the period before", year: ", against a year ago" };

/** A node without a majority answers too. @param {string} [name] only this one */
export const listViews = async (name) =>
  (await call("ViewService/ListViews", { name, consistency: "CONSISTENCY_LOCAL" })).views;

/** @param {string} name @param {"chart" | "wall"} page */
export const viewLink = (name, page = "chart") => `#/${page}?${new URLSearchParams({ view: name })}`;

/** Return the parameters of the chart that shows a view. @param {SavedView} saved */
export function parametersOf({ series, period, periods_back, span_ms, look, compare, side_by_side }) {
  const span = period ? { period, back: periods_back } : { span: span_ms };
  const others = { ...span, as: look, vs: compare, stack: side_by_side ? 0 : 1 };
  const pairs = Object.entries(others).map(([name, value]) => [name, `${value}`]);
  return new URLSearchParams([...series.map((each) => ["s", keyOf(each)]), ...pairs]);
}

/** Return the span of a view in words, such as "last month". @param {SavedView} saved */
function spanWords({ period, periods_back, span_ms, compare }) {
  const unit = /** @type {Intl.RelativeTimeFormatUnit} */ (period);
  const length = SPANS.find(([, span]) => span === Number(span_ms))?.[0] ?? format.duration(Number(span_ms) / 1000);
  const span = period
    ? new Intl.RelativeTimeFormat("en", { numeric: "auto" }).format(-periods_back, unit)
    : `the last ${length}`;
  return span + (COMPARED[compare] ?? "");
}

/** Show the saved views, if there are some. @param {{ page?: "chart" | "wall" }} props */
export function SavedViews({ page }) {
  const { answer: views, error } = useAnswer(() => listViews());
  if (!views?.length) return html`<${ErrorLine} error=${error} />`;
  const rows = views.map(
    (saved) => html`<li key=${saved.name}>
      <a href=${viewLink(saved.name, page)}><strong>${breakable(saved.name)}</strong><span class="hint">${spanWords(saved)}</span></a>
    </li>`,
  );
  return html`<section class="card saved-views"><h2>Views</h2><ul class="items">${rows}</ul></section>`;
}

/**
 * Open the form that saves a chart. Resolve to the view that was saved, if any.
 * @param {Name[]} series @param {View} view @param {boolean} isStacked
 * @param {SavedView} [before] the view from which the chart came
 * @returns {Promise<SavedView | undefined>}
 */
export function saveView(series, view, isStacked, before) {
  const { period, look, compare } = view;
  const span = {
    period,
    periods_back: period ? view.periodsBack() : 0,
    span_ms: period ? "0" : `${Math.round(view.span)}`,
  };
  const shown = { ...span, name: "", series, look, compare, side_by_side: !isStacked, on_home: true };
  return openDialog(html`<${ViewForm} shown=${shown} before=${before} hasDates=${!period && !view.isLive} />`);
}

/** @param {SavedView} [view] */
const settingOf = (view) => view && [`${parametersOf(view)}`, view.on_home];

/** @param {{ shown: SavedView, before?: SavedView, hasDates: boolean }} props */
function ViewForm({ shown, before, hasDates }) {
  const form = useForm({ name: before?.name ?? "", on_home: before?.on_home ?? true, keeps: true });
  const { on_home, keeps } = form.values;
  const name = form.values.name.trim();
  const isOther = before && name !== before.name;
  async function save() {
    const saved = { ...shown, name, on_home };
    const [present] = await listViews(name);
    if (name === before?.name) refuseStale("This view", settingOf(before), settingOf(present));
    else if (present) throw new FieldError("name", "Another view has this name.");
    await call("ViewService/SetView", { view: saved, replace: name === before?.name });
    if (isOther && !keeps) await call("ViewService/DeleteView", { name: before.name });
    return saved;
  }
  async function remove() {
    const onConfirm = () => call("ViewService/DeleteView", { name: before?.name });
    const present = async () => settingOf((await listViews(before?.name))[0]);
    const premise = { what: "This view", shown: settingOf(before), present };
    if (await confirm(`Delete ${before?.name}?`, "Its series and their readings stay.", { onConfirm, premise }))
      location.hash = "#/chart";
  }
  return html`<${FormDialog} title="Save this view" form=${form} onSubmit=${save}
    buttons=${before && html`<${Button} class="danger" onPress=${remove}>Delete<//>`}>
    <${Field} name="name" label="Name" required autocapitalize="sentences" hint=${`It always shows ${spanWords(shown)}.`} />
    ${hasDates && html`<p class="notice">A view moves on with today, so it does not keep these dates. To keep them, bookmark the chart.</p>`}
    <div>
      <${Checkbox} name="on_home" label="Show on Home" />
      ${isOther && html`<${Checkbox} name="keeps" label=${`Keep “${before.name}” too`} />`}
    </div>
  <//>`;
}
