// Series of one quantity share an axis and a sum, so they get one unit.

import { mayNameRollUp } from "../series.js";

/** @import { ChartAnswer } from "#api" */

export const ENERGY = { unit: "kWh" };

/** Tell whether the owner may declare a series a meter. A roll-up has the kind of its source. @param {ChartAnswer} answer */
export const mayBeMeter = (answer) =>
  answer.exists && ["kWh", "m³"].includes(answer.base_unit) && !mayNameRollUp(answer.metric);

/** @param {ChartAnswer} answer */
export const isPower = (answer) => answer.energy_kwh !== undefined;

/** @param {ChartAnswer} answer */
export const hasRms = (answer) => answer.span_rms !== undefined;

/** @param {ChartAnswer} answer */
export const isSold = (answer) => Boolean(answer.costs?.is_sold);

/** Return the description of the amounts in the bars of a series. @param {ChartAnswer} answer */
export const ofBars = (answer) => (isPower(answer) ? ENERGY : answer);

/** Return what a meter, or a power as bars, counted in its span. @param {ChartAnswer} answer */
export const amountOf = (answer) => (isPower(answer) ? answer.energy_kwh : answer.increase) ?? null;

/** Return a key that the bars of one quantity share. Gas and water are two. @param {ChartAnswer} answer */
export function quantityOf(answer) {
  const unit = isPower(answer) ? ENERGY.unit : answer.base_unit;
  return unit === "m³" && answer.class === "gas" ? "gas" : unit;
}

/**
 * Return a key that the bars of one column share. Meters without a unit may count anything, so they share none.
 * @param {{ answer: ChartAnswer }} drawn @param {boolean} isStacked
 */
export const columnOf = ({ answer }, isStacked) => (isStacked && answer.bars && quantityOf(answer)) || answer;

/** Return the items in groups of equal keys. @template T @param {T[]} items @param {(item: T) => unknown} keyOf */
export const grouped = (items, keyOf) =>
  [...new Set(items.map(keyOf))].map((key) => items.filter((item) => keyOf(item) === key));

/** Convert the series of a quantity to its base unit, if their units differ. @param {ChartAnswer[]} answers */
export const inCommonUnits = (answers) =>
  answers.map((answer) => {
    const { unit, base_unit, unit_size } = answer;
    const differs = (/** @type {ChartAnswer} */ other) =>
      other.base_unit === base_unit ? other.unit !== unit : base_unit === ENERGY.unit && other.bars && isPower(other);
    const isConverted = unit !== base_unit && answers.some(differs);
    return isConverted ? { ...scaled(answer, unit_size), unit: base_unit, unit_size: 1 } : answer;
  });

/** @param {ChartAnswer} answer @param {number} factor @returns {ChartAnswer} */
function scaled(answer, factor) {
  /** @template N @param {N} value */
  const scale = (value) => (/** @type {N} */ (typeof value === "number" ? value * factor : value));
  const { bars, costs, opening } = answer;
  return {
    ...answer,
    exact: undefined,
    values: answer.values?.map(scale),
    min: answer.min?.map(scale),
    mean: answer.mean?.map(scale),
    max: answer.max?.map(scale),
    last: answer.last?.map(scale),
    rms: answer.rms?.map(scale),
    span_min: scale(answer.span_min),
    span_max: scale(answer.span_max),
    span_last: scale(answer.span_last),
    span_rms: scale(answer.span_rms),
    time_mean: scale(answer.time_mean),
    increase: scale(answer.increase),
    opening: opening && [opening[0], scale(opening[1])],
    limits: answer.limits.map((alarm) => ({ ...alarm, above: scale(alarm.above), below: scale(alarm.below) })),
    ...(!isPower(answer) && {
      bars: bars && { ...bars, counted: bars.counted.map(scale), mean: scale(bars.mean) },
      costs: costs && { ...costs, unpriced: costs.unpriced.map(scale) },
    }),
  };
}
