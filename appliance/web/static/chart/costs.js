// What the meters of a chart have cost: their use, which the node has priced, and their charges per day.

import * as format from "../format.js";
import { periodAt } from "./spans.js";
import { columnOf, grouped, ofBars, quantityOf } from "./units.js";

/**
 * @import { ChartAnswer } from "#api"
 * @import { Drawn } from "./lines.js"
 * @typedef {ReturnType<typeof billOf>} Bill
 */

/** Return the sum of the numbers, or null if there is none. @param {(number | null | undefined)[]} amounts */
export const sumOf = (amounts) =>
  amounts.some((each) => typeof each === "number") ? amounts.map((each) => each ?? 0).reduce((a, b) => a + b) : null;

/** @param {number} amount @param {string} currency a code such as EUR, or any sign */
export function money(amount, currency) {
  const isCode = /^[A-Z]{3}$/.test(currency);
  const form = new Intl.NumberFormat(
    undefined,
    isCode ? { style: "currency", currency } : { minimumFractionDigits: 2, maximumFractionDigits: 2 },
  );
  // An amount that rounds to 0 has no sign.
  const isZero = Math.abs(amount) < 0.5 / 10 ** (form.resolvedOptions().maximumFractionDigits ?? 2);
  const text = form.format(isZero ? 0 : amount);
  return isCode ? text : `${text}\u00a0${currency}`.trim();
}

/**
 * Return the charges for the time from begin to end. A day costs one charge, also if it has 23 or 25 hours, and a part
 * of it costs that part. Meters with the same charge, connection and quantity pay it once. Only days that a
 * meter's readings touch are charged, so that use and charges stand for the same time.
 * @param {ChartAnswer[]} answers @param {number} begin @param {number} end
 */
function chargesOf(answers, begin, end) {
  let amount = 0;
  let isShared = false;
  for (let time = begin; time < end;) {
    const [midnight, next] = periodAt("day", time);
    const paid = new Set();
    for (const answer of answers) {
      const [since, until] = answer.covered_ms ?? [0, 0];
      if (until <= midnight || since >= next) continue;
      const charge = answer.costs?.charges.findLast(([from]) => from <= time)?.[1];
      const key = JSON.stringify([charge, answer.costs?.connection, quantityOf(answer)]);
      if (charge && paid.has(key)) isShared = true;
      else if (charge) amount += (charge * (Math.min(next, end) - time)) / (next - midnight);
      paid.add(key);
    }
    time = next;
  }
  return { amount, isShared };
}

/**
 * Return the costs of one bar or of all, by currency, and the use without a price, by quantity. Both are empty if no
 * meter has prices. A cost is null if nothing of it has a price.
 * @param {ChartAnswer[]} answers @param {number} now @param {number} [place]
 */
export function billOf(answers, now, place) {
  const meters = answers.some(({ costs }) => costs) ? answers.filter(({ bars, costs }) => bars || costs) : [];
  const sumIn = (/** @type {(number | null)[]} */ column = []) => sumOf(place === undefined ? column : [column[place]]);
  const priced = meters.filter(({ costs }) => costs);
  // A price without a currency is in that of the others, if they agree.
  const named = new Set(priced.flatMap(({ costs }) => costs?.currency || []));
  const currencyOf = (/** @type {ChartAnswer} */ { costs }) =>
    costs?.currency || (named.size === 1 ? [...named][0] : "");
  const costs = grouped(priced, currencyOf).map((some) => {
    // In an earlier period, the bars of a meter that has since died end before the others.
    const edges = some
      .map(({ bars, costs }) => bars?.edges_ms ?? costs?.span_ms ?? [])
      .reduce((a, b) => (b[b.length - 1] > a[a.length - 1] ? b : a));
    const [begin, end] = place === undefined ? [edges[0], edges[edges.length - 1]] : edges.slice(place);
    const { amount: charges, isShared } = chargesOf(some, begin, Math.min(end, now));
    const amount = sumOf([...some.map(({ costs }) => sumIn(costs?.priced)), charges || null]);
    return { currency: currencyOf(some[0]), amount, charges, isShared };
  });
  const unpriced = grouped(meters, quantityOf).map((some) => ({
    unit: ofBars(some[0]).unit,
    amount: sumOf(some.map(({ costs, bars }) => sumIn(costs?.unpriced ?? bars?.counted))) ?? 0,
  }));
  return { costs, unpriced };
}

/**
 * Return the series of each bill, with its name. Only the meters of one column share a bill: of two that stand side by
 * side, one may also count what the other does.
 * @template {Drawn} T @param {T[]} drawn @param {boolean} isStacked
 */
export function billedOf(drawn, isStacked) {
  const meters = drawn.filter(({ answer }) => answer.bars || answer.costs);
  const columns = grouped(meters, (each) => columnOf(each, isStacked));
  return columns.flatMap((some) => {
    const answers = some.map(({ answer }) => answer);
    const title = columns.length > 1 ? answers.map(({ title }) => title).join(" + ") : "";
    const name = title ? `${title}: cost` : "Cost";
    return answers.some(({ costs }) => costs) ? { title, name, drawn: some, answers } : [];
  });
}

/** Return a bill as "€12.30 + 4 kWh unpriced", or "" if it has nothing. @param {Bill} bill */
export const billText = (bill) => [costText(bill), unpricedText(bill)].filter(Boolean).join(" + ");

/** @param {Bill} bill */
export const costText = ({ costs }) =>
  costs.flatMap(({ amount, currency }) => (amount === null ? [] : money(amount, currency))).join(" + ");

/** @param {Bill} bill */
export function unpricedText({ unpriced }) {
  const amounts = unpriced.filter(({ amount }) => amount).map(({ amount, unit }) => format.described(amount, { unit }));
  return amounts.length ? `${amounts.join(" and ")} unpriced` : "";
}
