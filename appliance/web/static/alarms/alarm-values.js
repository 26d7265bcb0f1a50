// Converts between an alarm and the values of its form. Saving replaces the whole alarm, so both ways have every option.

import * as condition from "./condition.js";
import { timeOf, timeValues } from "./fields.js";
import { quietOf, quietValues } from "./quiet-hours.js";

/**
 * @import { ListedSeries, Proto } from "#api"
 * @import { Values } from "./fields.js"
 */

/**
 * Return the values with which the form opens.
 * @param {Partial<Proto.Alarm>} alarm @param {ListedSeries} [series] @returns {Values}
 */
export function firstValues(alarm, series) {
  const { name = "", sensor, metric, to = [], then = [] } = alarm;
  const when = condition.conditionValues(alarm);
  return {
    name,
    sensor,
    metric,
    ...when,
    ...(series && !name ? condition.likeliest(series) : condition.reworded(when, series)),
    ...timeValues("repeat", alarm.repeat_nano),
    ...quietValues(alarm),
    also_silent: false,
    no_silence_notice: Boolean(alarm.no_silence_notice),
    all_targets: !to.length,
    ...Object.fromEntries(to.map((target) => [`to_${target}`, true])),
    ...timeValues("after", alarm.after_nano),
    ...Object.fromEntries(then.map((target) => [`then_${target}`, true])),
  };
}

/** Return whether a time for the escalation is chosen, which may be "Other…". @param {Values} values */
export const escalates = (values) => values.after !== "0";

/** Return the alarm that values mean. @param {Values} values @param {string[]} targets those on offer */
export const alarmOf = (values, targets) => ({
  name: values.name,
  sensor: values.sensor,
  metric: values.metric,
  ...condition.conditionOf(values),
  to: values.all_targets ? [] : targets.filter((target) => values[`to_${target}`]),
  // biome-ignore lint/suspicious/noThenProperty: it is the name in the API, and a list makes no promise of an object.
  then: escalates(values) ? targets.filter((target) => values[`then_${target}`]) : [],
  after_nano: timeOf(values, "after"),
  repeat_nano: timeOf(values, "repeat"),
  quiet: quietOf(values),
  no_silence_notice: values.no_silence_notice && values.condition !== "silent_nano",
});
