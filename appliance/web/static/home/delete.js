// Deletes a device or a series with its roll-ups, after a question that says what goes.

import { call, millisecondsOf } from "../call.js";
import { listViews } from "../chart/saved.js";
import * as format from "../format.js";
import { keyOf } from "../series.js";
import { confirm } from "../ui/dialogs.js";
import { toast } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { warningsOf } from "../ui/warnings.js";

/**
 * @typedef {import("../series.js").SeriesName} SeriesName
 * @typedef {import("#api").Proto.Series} Series
 * @typedef {SeriesName & { name: string }} Described
 */

const NAMED_MAX = 5;
const COUNT_NANO = "3000000000";

/** Return the key of the series from which a roll-up is made. Others give their own. @param {Series} series */
const sourceKeyOf = ({ sensor, metric, roll_up_of }) => keyOf({ sensor, metric: roll_up_of || metric });

/** @param {string[]} names */
const some = (names) =>
  format.list(names.length > NAMED_MAX ? [...names.slice(0, NAMED_MAX), `${names.length - NAMED_MAX} more`] : names);

/** Resolve to whether the device was deleted. @param {string} device @param {string} name */
export function deleteDevice(device, name) {
  const describe = async () =>
    (await call("DeviceService/ListDescriptions", { device })).flatMap((part) => part.descriptions);
  // A device that comes back under this id would otherwise be hidden, or have the old name.
  const forget = () => call("DeviceService/SetDevice", { device, reset: ["name", "room", "hidden"] });
  return askAndDelete(name, describe, () => forget().catch(ignoreMissing));
}

/** Resolve to whether the series was deleted. @param {SeriesName & { name: string, title: string }} series */
export const deleteSeries = (series) =>
  askAndDelete(
    series.title,
    async () => [series],
    async () => {},
  );

/** @param {import("../call.js").CallError} failure */
function ignoreMissing(failure) {
  if (failure.status !== 404) throw failure;
}

/**
 * Look up what deleting these series would take along.
 * @param {Described[]} described @param {boolean} isCounted whether to count their readings, which takes long
 */
async function planOf(described, isCounted) {
  const keys = new Set(described.map(keyOf));
  const counting = isCounted ? { count_stored: true, count_within_nano: COUNT_NANO } : {};
  const series = [];
  const deletes = [];
  for (const sensor of new Set(described.map((one) => one.sensor))) {
    const request = { sensor, include_text: true, ...counting };
    const all = (await call("ReadingService/ListSeries", request)).flatMap((part) => part.series);
    const own = all.filter((one) => keys.has(keyOf(one)) || keys.has(sourceKeyOf(one)));
    const metrics = own.length === all.length ? ["*"] : [...new Set(own.map((one) => one.metric))];
    series.push(...own);
    deletes.push(...metrics.map((metric) => ({ sensor, metric })));
  }
  const named = new Set(series.filter((one) => !one.roll_up_of).map(keyOf));
  const sources = described.filter((one) => named.has(keyOf(one)));
  const dependents = await findDependents(new Set([...keys, ...series.map(keyOf)]));
  return { series, deletes, dependents, listed: sources.length ? sources : described };
}

/** @param {Awaited<ReturnType<typeof planOf>>} plan */
const promiseOf = ({ listed, dependents }) => [listed.map(keyOf).sort(), dependentsText(dependents)];

/** @param {string} title @param {() => Promise<Described[]>} describe @param {() => Promise<unknown>} after */
async function askAndDelete(title, describe, after) {
  let plan = await planOf(await describe(), true);
  // The newer plan is carried out, so that a series of the same sensor that has come since the question stays.
  async function present() {
    plan = await planOf(await describe(), false);
    return promiseOf(plan);
  }
  async function onConfirm() {
    for (const globs of plan.deletes) await call("ReadingService/DeleteSeries", globs);
    await forgetDependents(plan.dependents);
    await after();
    toast(`${title} is deleted.`);
  }
  const names = plan.listed.map((one) => one.name);
  const text = [
    readingsOf(names, plan.series),
    ...dependentsText(plan.dependents),
    html`<strong>This cannot be undone.</strong> If it sends again, it comes back without its history.`,
  ];
  const premise = { what: "What this deletes", shown: promiseOf(plan), present };
  const warnings = await warningsOf({ deletes: plan.deletes });
  return confirm(`Delete ${title}?`, text, { onConfirm, premise, warnings });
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

/** @param {Awaited<ReturnType<typeof findDependents>>} dependents */
async function forgetDependents({ views, meters }) {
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
