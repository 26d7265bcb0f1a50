// The statistics above a plot: what its meters come to, what that cost, and how both compare with the earlier period.

import { distinct, limitsOf } from "../digits.js";
import * as format from "../format.js";
import { keyOf } from "../series.js";
import { html } from "../ui/preact.js";
import { stacksOf } from "./bars.js";
import { spanText } from "./caption.js";
import { warningOf, withEdgeCaveats, withRmsCaveats } from "./caveats.js";
import { statisticsOf, rmsOfWindows } from "./chart-statistics.js";
import { billedOf, billOf, billText, costText, money, sumOf, unpricedText } from "./costs.js";
import { amountOf, hasRms, isPower, isSold, ofBars, quantityOf } from "./units.js";

/**
 * @import { ChartAnswer } from "#api"
 * @import { Drawn } from "./lines.js"
 * @import { Chart } from "./load.js"
 * @typedef {{ name: string, value: string, warning?: string, notes: (string | false | undefined)[], isLast?: boolean, key?: string }} Total
 */

const percent = new Intl.NumberFormat(undefined, { style: "percent", signDisplay: "exceptZero" });

/** @param {number | null} amount @param {number | null} before @param {string} text of `before` */
const against = (amount, before, text) =>
  amount !== null && amount >= 0 && before && before > 0
    ? `${percent.format(amount / before - 1)} against ${text}`
    : `Earlier: ${text}`;

// With more missing, a share would tell of the sensor and not of the use.
const COVERED_SHARE_MIN = 0.95;

/** @param {ChartAnswer} answer */
const isWhole = ({ covered_share, covered_ms, caveats }) =>
  covered_share >= COVERED_SHARE_MIN &&
  !caveats.some(({ reason, end }) => reason === "silence" && end > (covered_ms?.[1] ?? 0));

/** Tell whether an end of the span lies in an outage, so that the total is a guess. @param {ChartAnswer} answer */
const isInterpolated = ({ covered_ms, caveats }) =>
  caveats.some(
    ({ reason, start, end }) => reason === "spread" && covered_ms?.some((edge) => start <= edge && edge <= end),
  );

/** The earlier period ends where the chart's readings do. @param {Drawn} drawn */
const isComparable = ({ answer, earlier }) =>
  answer.covered_share >= COVERED_SHARE_MIN &&
  earlier &&
  isWhole(earlier.same) &&
  ![answer, earlier.same].some(isInterpolated);

/** Return the words that follow an earlier amount or cost which is partial or in doubt. @param {Drawn[]} drawn @param {Chart} chart */
function earlierQualifier(drawn, chart) {
  const answers = drawn.flatMap(({ earlier }) => earlier?.same ?? []);
  const isCut = coverageOf(drawn, chart).length > 0 && drawn.some(({ earlier }) => earlier?.isCut);
  return (!answers.every(isWhole) ? ", with readings missing" : isCut ? " by then" : "") + (warningOf(answers) && " ⚠");
}

/** Return the words for the time that some totals cover, unless that is all of the chart. @param {Drawn[]} drawn @param {Chart} chart */
function coverageOf(drawn, { range: [begin, end], now }) {
  const parts = drawn.flatMap(({ answer: { covered_ms, title } }) =>
    covered_ms && covered_ms[1] - covered_ms[0] < COVERED_SHARE_MIN * (Math.min(end, now) - begin)
      ? { title, span: spanText(covered_ms) }
      : [],
  );
  const isShared = parts.length === drawn.length && parts.every(({ span }) => span === parts[0].span);
  return isShared ? [`Covers ${parts[0].span}`] : parts.map(({ title, span }) => `${title} covers ${span}`);
}

/**
 * @param {string} name @param {Drawn[]} drawn @param {(answer: ChartAnswer) => number | null} statisticOf
 * @param {format.Description} description @param {Chart} chart @returns {Total}
 */
function totalOf(name, drawn, statisticOf, description, chart) {
  const amount = sumOf(drawn.map(({ answer }) => statisticOf(answer)));
  const before = sumOf(drawn.map(({ earlier }) => earlier && statisticOf(earlier.same)));
  // A share says nothing about a temperature.
  const isAmount = statisticOf === amountOf;
  const among = isAmount ? [] : [before, ...statisticsOf(drawn[0].answer)];
  const text = distinct(before, description, { among });
  const comparison = against(
    isAmount && drawn.every(isComparable) ? amount : null,
    before,
    text + earlierQualifier(drawn, chart),
  );
  const notes = [
    ...coverageOf(drawn, chart),
    drawn[0].earlier && (before === null ? "No earlier readings" : comparison),
  ];
  const warning = warningOf(drawn.map(({ answer }) => answer));
  return { name, value: distinct(amount, description, { among }), warning, notes };
}

/** @param {ReturnType<typeof billedOf<Drawn>>[number]} billed @param {Chart} chart @returns {Total[]} */
function costOf({ name, drawn, answers }, chart) {
  const { now } = chart;
  const bill = billOf(answers, now);
  if (!billText(bill)) return [];
  const before = billOf(
    drawn.flatMap(({ earlier }) => earlier?.same ?? []),
    now,
  );
  const hasShare =
    bill.costs.length === 1 &&
    !unpricedText(bill) &&
    !unpricedText(before) &&
    drawn.filter(({ answer }) => answer.costs).every(isComparable);
  const charges = bill.costs.filter(({ charges }) => charges);
  const once = charges.some(({ isShared }) => isShared) ? ", paid once" : "";
  const notes = [
    unpricedText(bill) && `${costText(bill) && "+ "}${unpricedText(bill)}`,
    billText(before) &&
      against(
        hasShare ? bill.costs[0].amount : null,
        before.costs[0].amount,
        billText(before) + earlierQualifier(drawn, chart),
      ),
    charges.length > 0 &&
      `Includes ${charges.map((costs) => money(costs.charges, costs.currency)).join(" + ")} of daily charges${once}`,
  ];
  const warning = warningOf(answers.filter(({ costs }) => costs));
  return [{ name, value: costText(bill) || "Unpriced", warning, notes }];
}

/** @param {Drawn[]} stack @param {Drawn[]} drawn all series of the chart */
function nameOf(stack, drawn) {
  const [{ answer }] = stack;
  if (drawn.length === 1) return "Total";
  if (stack.length === 1) return answer.title;
  if (isSold(answer)) return "Sold";
  const hasSales = drawn.some((series) => isSold(series.answer) && quantityOf(series.answer) === quantityOf(answer));
  return hasSales && stack.every((series) => series.answer.costs) ? "Bought" : `Sum of ${stack.length} meters`;
}

// As FUTURE_AFTER_NS: a sensor's clock may be so far ahead.
const FUTURE_AFTER_MS = 300_000;

/** Return the current value of a line that goes on into the future, as prices do. @param {ChartAnswer} answer @param {number} now */
function currentValue(answer, now) {
  const column = answer.values ?? answer.last ?? [];
  const points = answer.times_ms.flatMap((time, index) =>
    column[index] === null ? [] : { time, value: column[index] },
  );
  if (!points.some(({ time }) => time > now + FUTURE_AFTER_MS)) return undefined;
  return points.filter(({ time }) => time <= now).at(-1)?.value ?? null;
}

/** @param {string} name @param {ChartAnswer} answer @returns {Total} */
function lastRms(name, answer) {
  const among = rmsOfWindows(answer);
  const [low, high, last = format.MISSING] = among.map((value) => distinct(value, answer, { among }));
  return { name, value: last, notes: [low !== high && `${low} to ${high}`], isLast: true, key: keyOf(answer) };
}

/** @param {Chart} chart @param {boolean} hasLines whether lines have a statistic without a comparison too */
export function totalsOf(chart, hasLines = false) {
  const { drawn, isStacked } = chart;
  const stacks = stacksOf(drawn, isStacked).map((stack) =>
    totalOf(nameOf(stack, drawn), stack, amountOf, ofBars(stack[0].answer), chart),
  );
  const lines = drawn.filter(({ look, earlier }) => look === "line" && (earlier || hasLines));
  const statistics = lines.map((series) => {
    const { answer } = series;
    const named = (/** @type {string} */ statistic) =>
      drawn.length > 1 ? `${answer.title}: ${statistic === "RMS" ? statistic : statistic.toLowerCase()}` : statistic;
    if (isPower(answer) || answer.kind === "meter")
      return totalOf(named("Total"), [series], amountOf, ofBars(answer), chart);
    if (series.earlier && hasRms(answer)) {
      const earlier = { ...series.earlier, same: withRmsCaveats(series.earlier.same) };
      const ofRms = { ...series, answer: withRmsCaveats(answer), earlier };
      return totalOf(named("RMS"), [ofRms], ({ span_rms }) => span_rms ?? null, answer, chart);
    }
    if (answer.rms) return lastRms(named("RMS"), answer);
    if (series.earlier) {
      const ofMean = { ...series, answer: withEdgeCaveats(answer) };
      return totalOf(named("Mean"), [ofMean], ({ time_mean }) => time_mean, answer, chart);
    }
    const found = statisticsOf(answer);
    const write = (/** @type {format.Value} */ value) =>
      distinct(value, answer, { among: found, limits: limitsOf(answer) });
    const [low, , high, last] = found.map(write);
    const due = currentValue(answer, chart.now);
    const current = due === undefined ? "" : write(due);
    return {
      name: drawn.length > 1 ? answer.title : current ? "Now" : "Last",
      value: current || last,
      notes: [low !== high && `${low} to ${high}`],
      isLast: true,
      key: keyOf(answer),
    };
  });
  return [...stacks, ...statistics, ...billedOf(drawn, isStacked).flatMap((billed) => costOf(billed, chart))];
}

/**
 * A silence stands at the last value of its series. Without one, as for a meter or a state, it gets a line of its own.
 * @param {{ chart: Chart, hasLines?: boolean, silences?: { key: string, title: string, text: string }[] }} props
 */
export function Totals({ chart, hasLines, silences = [] }) {
  const { isRunning } = chart;
  /** @type {Total[]} */
  const statistics = totalsOf(chart, hasLines);
  const silenceLines = [];
  for (const { key, title, text } of silences) {
    const own = statistics.find((statistic) => statistic.key === key);
    if (own) own.warning = `⚠\u00a0${text}`;
    else silenceLines.push(html`<p class="silences">⚠\u00a0<bdi>${title}</bdi>: ${text}</p>`);
  }
  const totals = statistics.map(
    ({ name, value, warning, notes, isLast }) => html`<div class=${isLast && warning ? "stale" : null}>
      <dt><bdi>${name}</bdi>${isRunning && !isLast && " so far"}</dt>
      <dd>
        ${value}${warning && html`<small class="caveat">${warning}</small>`}
        ${notes.filter(Boolean).map((note) => html`<small>${note}</small>`)}
      </dd>
    </div>`,
  );
  return html`${silenceLines}${totals.length > 0 && html`<dl class="totals">${totals}</dl>`}`;
}
