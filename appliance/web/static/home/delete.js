// Deletes a device or a series with its roll-ups, after a question that says what goes.

import { call, millisecondsOf } from "../call.js";
import { listViews } from "../chart/saved.js";
import * as format from "../format.js";
import { keyOf } from "../series.js";
import { FormDialog, openDialog } from "../ui/dialogs.js";
import { toast } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { Warnings, warningsOf } from "../ui/warnings.js";

/**
 * @typedef {import("../series.js").SeriesName} SeriesName
 * @typedef {import("#api").Proto.Series} Series
 */

const NAMED_MAX = 5;
const COUNT_NANO = "3000000000";

/** Return the key of the series from which a roll-up is made. Others give their own. @param {Series} series */
const sourceKeyOf = ({ sensor, metric, roll_up_of }) => keyOf({ sensor, metric: roll_up_of || metric });

/** @param {string[]} names */
const some = (names) =>
  format.list(names.length > NAMED_MAX ? [...names.slice(0, NAMED_MAX), `${names.length - NAMED_MAX} more`] : names);

/** Resolve to whether the device was deleted. @param {string} device @param {string} name */
export async function deleteDevice(device, name) {
  const described = (await call("DeviceService/ListDescriptions", { device })).flatMap((part) => part.descriptions);
  // A device that comes back under this id would otherwise be hidden, or have the old name.
  const forget = () => call("DeviceService/SetDevice", { device, reset: ["name", "room", "hidden"] });
  return askAndDelete(name, described, () => forget().catch(ignoreMissing));
}

/** Resolve to whether the series was deleted. @param {SeriesName & { name: string, title: string }} series */
export const deleteSeries = (series) => askAndDelete(series.title, [series], async () => {});

/** @param {import("../call.js").CallError} failure */
function ignoreMissing(failure) {
  if (failure.status !== 404) throw failure;
}

/** @param {string} title @param {(SeriesName & { name: string })[]} described @param {() => Promise<unknown>} after */
async function askAndDelete(title, described, after) {
  const keys = new Set(described.map(keyOf));
  const sensors = [];
  for (const sensor of new Set(described.map((one) => one.sensor))) {
    const request = { sensor, include_text: true, count_stored: true, count_within_nano: COUNT_NANO };
    const all = (await call("ReadingService/ListSeries", request)).flatMap((part) => part.series);
    const own = all.filter((one) => keys.has(keyOf(one)) || keys.has(sourceKeyOf(one)));
    const metrics = own.length === all.length ? ["*"] : [...new Set(own.map((one) => one.metric))];
    sensors.push({ sensor, own, metrics });
  }
  const deletes = sensors.flatMap(({ sensor, metrics }) => metrics.map((metric) => ({ sensor, metric })));
  async function remove() {
    for (const globs of deletes) await call("ReadingService/DeleteSeries", globs);
    await forgetDependents(gone);
    await after();
    toast(`${title} is deleted.`);
  }
  const series = sensors.flatMap(({ own }) => own);
  const named = new Set(series.filter((one) => !one.roll_up_of).map(keyOf));
  const sources = described.filter((one) => named.has(keyOf(one)));
  const names = (sources.length ? sources : described).map((one) => one.name);
  const gone = new Set([...keys, ...series.map(keyOf)]);
  const [warnings, dependents] = await Promise.all([warningsOf({ deletes }), findDependents(gone)]);
  const question = html`<${FormDialog} title=${`Delete ${title}?`} submit="Delete" look="danger" onSubmit=${remove}>
    <p>${readingsOf(names, series)}</p>
    ${dependentsText(dependents).map((text) => html`<p>${text}</p>`)}
    <${Warnings} warnings=${warnings} />
    <p><strong>This cannot be undone.</strong> If it sends again, it comes back without its history.</p>
  <//>`;
  return Boolean(await openDialog(question));
}

/** Return the views that show any of these series, as they would be without them, and the series' prices. @param {Set<string>} keys */
async function findDependents(keys) {
  const isGone = (/** @type {SeriesName} */ name) => keys.has(keyOf(name));
  const [views, { meters }] = await Promise.all([listViews(), call("PriceService/ListPrices")]);
  return {
    views: views
      .filter((view) => view.series.some(isGone))
      .map((view) => ({ ...view, series: view.series.filter((name) => !isGone(name)) })),
    meters: meters.filter(isGone),
  };
}

/** @param {Awaited<ReturnType<typeof findDependents>>} dependents */
function dependentsText({ views, meters }) {
  /** @param {typeof views} own */
  const named = (own) => `the view${own.length > 1 ? "s" : ""} ${format.list(own.map(({ name }) => `“${name}”`))}`;
  const emptied = views.filter((view) => !view.series.length);
  const others = views.filter((view) => view.series.length);
  return [
    emptied.length && `It also deletes ${named(emptied)}.`,
    others.length && `It is taken out of ${named(others)}.`,
    meters.length && `It also deletes the prices of ${some(meters.map(({ metric }) => metric))}.`,
  ].filter(Boolean);
}

/** They are looked up anew, so that an edit since the question is kept. @param {Set<string>} keys */
async function forgetDependents(keys) {
  const { views, meters } = await findDependents(keys);
  for (const view of views)
    if (view.series.length) await call("ViewService/SetView", { view, replace: true });
    else await call("ViewService/DeleteView", { name: view.name });
  for (const { sensor, metric } of meters) await call("PriceService/SetPrices", { meter: { sensor, metric } });
}

/** @param {string[]} names @param {Series[]} series */
function readingsOf(names, series) {
  const sources = series.filter((one) => !one.roll_up_of);
  const count = sources.reduce((sum, one) => sum + Number(one.stored_count ?? NaN), 0);
  const readings = Number.isNaN(count) ? "all readings" : format.counted(count, "reading");
  const times = series
    .filter((one) => Number(one.reading_count))
    .map((one) => millisecondsOf(one.first_time_unix_nano));
  const since = times.length ? ` since ${format.when(Math.min(...times))}` : "";
  const rollUps = series.length > sources.length ? ", and all roll-ups" : "";
  return `This deletes ${some(names)}: ${readings}${since}${rollUps}.`;
}
