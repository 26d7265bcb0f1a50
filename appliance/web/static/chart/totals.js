// The figures above a plot: what its meters come to, what that has cost, and how both compare with the earlier period.

import * as format from "../format.js";
import { html } from "../ui/preact.js";
import { stacksOf } from "./bars.js";
import { warningOf } from "./caveats.js";
import { figuresOf } from "./chart-figures.js";
import { billOf, billText, costText, money, sumOf, unpricedText } from "./costs.js";
import { amountOf, isPower, isSold, ofBars, quantityOf } from "./units.js";

/**
 * @import { ChartAnswer } from "#api"
 * @import { Drawn } from "./lines.js"
 * @import { Chart } from "./load.js"
 * @typedef {{ name: string, value: string, warning?: string, notes: (string | false | undefined)[], isLast?: boolean }} Total
 */

const percent = new Intl.NumberFormat(undefined, { style: "percent", signDisplay: "exceptZero" });

/** @param {number | null} amount @param {number | null} before @param {string} text of `before` */
const against = (amount, before, text) =>
  amount !== null && amount >= 0 && before && before > 0
    ? `${percent.format(amount / before - 1)} against ${text}`
    : `Earlier: ${text}`;

/** Tell whether a meter's readings begin later in the earlier period than in the chart's. @param {Drawn} drawn */
function beginsLater({ answer, earlier }) {
  const [own, other] = [answer, earlier?.same].map(
    (each) => each?.bars?.counted.findIndex((one) => one !== null) ?? -1,
  );
  return own >= 0 && (other < 0 || (other > own && !earlier?.same.bars?.after_gap.includes(other)));
}

/**
 * @param {string} name @param {Drawn[]} drawn @param {(answer: ChartAnswer) => number | null} figureOf
 * @param {format.Description} description @returns {Total}
 */
function totalOf(name, drawn, figureOf, description) {
  const amount = sumOf(drawn.map(({ answer }) => figureOf(answer)));
  const before = sumOf(drawn.map(({ earlier }) => earlier && figureOf(earlier.same)));
  const text = format.described(before, description);
  // A share says nothing about a temperature.
  const isAmount = figureOf === amountOf;
  const note = drawn.some(beginsLater)
    ? `Earlier: ${text}, with readings missing`
    : against(isAmount ? amount : null, before, text);
  const doubt = warningOf(drawn.flatMap(({ earlier }) => earlier?.same ?? [])) && " ⚠";
  const notes = [drawn[0].earlier && (before === null ? "No earlier readings" : note + doubt)];
  const warning = warningOf(drawn.map(({ answer }) => answer));
  return { name, value: format.described(amount, description), warning, notes };
}

/** @param {Chart} chart @returns {Total[]} */
function costsOf({ drawn, now }) {
  const bill = billOf(
    drawn.map(({ answer }) => answer),
    now,
  );
  if (!billText(bill)) return [];
  const before = billOf(
    drawn.flatMap(({ earlier }) => earlier?.same ?? []),
    now,
  );
  const isComparable =
    bill.costs.length === 1 && !unpricedText(bill) && !unpricedText(before) && !drawn.some(beginsLater);
  const charges = bill.costs.filter(({ charges }) => charges);
  const once = charges.some(({ isShared }) => isShared) ? ", paid once" : "";
  const notes = [
    unpricedText(bill) && `${costText(bill) && "+ "}${unpricedText(bill)}`,
    billText(before) && against(isComparable ? bill.costs[0].amount : null, before.costs[0].amount, billText(before)),
    charges.length > 0 &&
      `Includes ${charges.map((each) => money(each.charges, each.currency)).join(" + ")} of daily charges${once}`,
  ];
  const warning = warningOf(drawn.map(({ answer }) => answer).filter(({ costs }) => costs));
  return [{ name: "Cost", value: costText(bill) || "Unpriced", warning, notes }];
}

/** @param {Drawn[]} stack @param {Drawn[]} drawn all series of the chart */
function nameOf(stack, drawn) {
  const [{ answer }] = stack;
  if (drawn.length === 1) return "Total";
  if (stack.length === 1) return answer.title;
  if (isSold(answer)) return "Sold";
  const hasSales = drawn.some((each) => isSold(each.answer) && quantityOf(each.answer) === quantityOf(answer));
  return hasSales && stack.every((each) => each.answer.costs) ? "Bought" : `Sum of ${stack.length} meters`;
}

/** @param {Chart} chart @param {boolean} hasLines whether lines have a figure without a comparison too */
export function totalsOf(chart, hasLines = false) {
  const { drawn, isStacked } = chart;
  const stacks = stacksOf(drawn, isStacked).map((stack) =>
    totalOf(nameOf(stack, drawn), stack, amountOf, ofBars(stack[0].answer)),
  );
  const lines = drawn.filter(({ look, earlier }) => look === "line" && (earlier || hasLines));
  const figures = lines.map((each) => {
    const { answer } = each;
    const named = (/** @type {string} */ figure) =>
      drawn.length > 1 ? `${answer.title}: ${figure.toLowerCase()}` : figure;
    if (isPower(answer) || answer.kind === "meter") return totalOf(named("Total"), [each], amountOf, ofBars(answer));
    if (each.earlier) return totalOf(named("Mean"), [each], ({ time_mean }) => time_mean, answer);
    const [low, , high, last] = figuresOf(answer).found.map((value) => format.described(value, answer));
    return { name: drawn.length > 1 ? answer.title : "Last", value: last, notes: [`${low} to ${high}`], isLast: true };
  });
  return [...stacks, ...figures, ...costsOf(chart)];
}

/** @param {{ chart: Chart, hasLines?: boolean }} props */
export function Totals({ chart, hasLines }) {
  const { isRunning } = chart;
  const totals = totalsOf(chart, hasLines).map(
    ({ name, value, warning, notes, isLast }) => html`<div>
      <dt><bdi>${name}</bdi>${isRunning && !isLast && " so far"}</dt>
      <dd>
        ${value}${warning && html`<small class="caveat">${warning}</small>`}
        ${notes.filter(Boolean).map((note) => html`<small>${note}</small>`)}
      </dd>
    </div>`,
  );
  return totals.length ? html`<dl class="totals">${totals}</dl>` : null;
}
