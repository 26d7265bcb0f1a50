// The fields of an alarm's form that say when it fires, and their way from an alarm and back to it.

import * as format from "../format.js";
import { Checkbox, Field, Row, Select } from "../ui/forms.js";
import { html } from "../ui/preact.js";
import { NumberField, TimeField, timeOf, timeValues } from "./fields.js";
import { isSet, limitOf, numberText, parseNumber } from "./numbers.js";

/**
 * @import { ListedSeries, Proto, ProtoInput } from "#api"
 * @import { Values } from "./fields.js"
 */

const CONDITIONS = {
  above: "it is above",
  below: "it is below",
  counts_above: "it counts above",
  is_text: "its text is",
  is_not_text: "its text is not",
  silent_nano: "it sends nothing",
};
/** A state with words is stored as 0 and 1. @type {Record<string, [condition: string, limit: number]>} */
const OF_WORDS = { zero: ["below", 1], one: ["above", 0] };
const RESTING_WORDS = /^(off|closed|clear|dry|ok|normal|locked|online|connected)$/i;
const HOUR_NANO = "3600000000000";

/** @param {Values} values */
const hasLimit = ({ condition }) => ["above", "below", "counts_above"].includes(condition);
/** @param {Values} values */
const hasText = ({ condition }) => condition === "is_text" || condition === "is_not_text";

/**
 * Return the words of a series that sends 0 and 1. A thermostat's mode has some too, but sends text.
 * @param {ListedSeries} [series]
 */
const switchWords = (series) =>
  series?.words?.every(Boolean) &&
  !series.number_words.length &&
  /^(unavailable|unknown)$/.test(series.text ?? "unknown")
    ? series.words
    : null;

/** Return the states that the owner may type. The node turns a word into a limit. @param {ListedSeries} [series] */
function statesOf(series) {
  if (!series?.number_words.length) return series?.text === undefined ? [] : [series.text];
  return [...(series.words ?? []), ...series.number_words.map(([, word]) => word)].filter(Boolean);
}

/** Return the first values of the fields. @param {Partial<Proto.Alarm>} alarm */
export function conditionValues(alarm) {
  const limit = limitOf(alarm);
  return {
    condition: Object.keys(CONDITIONS).find((key) => key in alarm) ?? "above",
    limit: numberText(limit ?? ""),
    until: alarm.until === limit ? "" : numberText(alarm.until ?? ""),
    text: alarm.is_text ?? alarm.is_not_text ?? "",
    ...timeValues("silence", alarm.silent_nano ?? HOUR_NANO),
    ...timeValues("within", isSet(alarm.within_nano) ? alarm.within_nano : HOUR_NANO),
    ...timeValues("wait", alarm.for_nano),
  };
}

/**
 * Return whether the form offers a second alarm, on silence. Such an alarm does not watch text.
 * @param {Values} values @param {Proto.Alarm} [edited]
 */
export const offersSilence = (values, edited) => !edited && values.condition !== "silent_nano" && !hasText(values);

const SILENCES_S = [300, 900, 3600, 6 * 3600, 86400, 2 * 86400];

/**
 * Return the values of a silence that is longer than the sensor's own pauses, and at least an hour.
 * @param {import("#api").SilenceMax | null | undefined} rhythm
 */
export function likeliestSilence(rhythm) {
  const own_s = Math.max(rhythm?.idle_ms ?? 0, rhythm?.busy_ms ?? 0, 3600e3) / 1000;
  const silence_s = SILENCES_S.find((each) => each >= own_s) ?? Math.ceil(own_s / 86400) * 86400;
  return timeValues("silence", `${silence_s}000000000`);
}

/** Return the likeliest condition for a series that the owner has just chosen. @param {ListedSeries} series */
export function likeliest(series) {
  const words = switchWords(series);
  if (words) return { condition: RESTING_WORDS.test(words[1]) ? "zero" : "one" };
  if (statesOf(series).length && series.kind === "state") return { condition: "is_text" };
  if (series.kind === "meter") return { condition: "counts_above" };
  return { condition: series.class === "battery" ? "below" : "above" };
}

/**
 * Return the values that say the same for another series, in its words if it has some.
 * @param {Values} values @param {ListedSeries} [series]
 */
export function reworded({ condition, limit: typed, until }, series) {
  const before = OF_WORDS[condition];
  const [key, limit] = before ?? [condition, parseNumber(typed).number];
  const [word] = Object.entries(OF_WORDS).find(([, each]) => each[0] === key && each[1] === limit) ?? [];
  if (switchWords(series) && word && (before || !until)) return { condition: word };
  return { condition: key, limit: before ? numberText(limit) : typed };
}

/**
 * Return the condition without its times, and whether it is filled in. Any limit finds the same series.
 * @param {Values} values
 */
export function bareCondition(values) {
  const { condition, text } = values;
  if (condition === "silent_nano") return { fields: { silent_nano: HOUR_NANO }, isWhole: true };
  const [key, limit] = OF_WORDS[condition] ?? [condition, hasText(values) ? text : parseNumber(values.limit).number];
  const window = key === "counts_above" ? { within_nano: HOUR_NANO } : {};
  return { fields: { [key]: limit ?? 0, ...window }, isWhole: hasText(values) ? text !== "" : limit !== undefined };
}

/**
 * Return the fields of an alarm for values that have passed their checks.
 * @param {Values} values @returns {ProtoInput.Alarm}
 */
export function conditionOf(values) {
  if (values.condition === "silent_nano") return { silent_nano: timeOf(values, "silence") };
  const until = hasLimit(values) ? parseNumber(values.until).number : undefined;
  const within_nano = values.condition === "counts_above" ? timeOf(values, "within") : undefined;
  return { ...bareCondition(values).fields, until, within_nano, for_nano: timeOf(values, "wait") };
}

/** Return the end of a name for the alarm. @param {Values} values @param {ListedSeries} [series] */
export function nameEnding({ condition, text }, series) {
  const [zero, one] = series?.words ?? [];
  /** @type {Record<string, string | undefined>} */
  const endings = {
    zero,
    one,
    above: "too high",
    below: "too low",
    counts_above: "counts too much",
    is_text: text,
    is_not_text: `not ${text}`,
  };
  return endings[condition] ?? "silent";
}

/** @param {{ values: Values, series?: ListedSeries, alarm?: Proto.Alarm }} props `alarm`: the one that is edited */
export function ConditionFields({ values, series, alarm }) {
  const words = switchWords(series);
  const states = words ? Object.keys(OF_WORDS).map((key, place) => [key, `it is ${words[place]}`]) : [];
  const isSilence = values.condition === "silent_nano";
  const isCount = values.condition === "counts_above";
  const isTotal = hasLimit(values) && !isCount && series?.kind === "meter";
  const isBlank = (alarm?.is_text ?? alarm?.is_not_text)?.trim() === "";
  const limit = html`<${NumberField} name="limit" label="Limit" required
    hint=${limitHint(values.limit, series?.unit)} />`;
  const text = html`<${Field} name="text" label="Text" required=${!isBlank} hint="Exactly as the sensor sends it"
    suggestions=${statesOf(series)} />`;
  const silence = html`<${TimeField} name="silence" label="Silent for" least_s=${10}
    usual_s=${SILENCES_S} />`;
  const within = html`<${TimeField} name="within" label="Within" least_s=${10}
    usual_s=${[900, 3600, 6 * 3600, 86400]} />`;
  const wait = html`<${TimeField} name="wait" label="Only if it lasts" least_s=${10} none="Fire at once"
    usual_s=${[60, 300, 600, 1800, 3600]} />`;
  const alsoSilent = html`<${Checkbox} name="also_silent" label="Also fire when it sends nothing"
    hint="Adds a second alarm. Without it, a dead sensor is reported only if it used to send regularly." />`;
  return html`<${Row}>
      <${Select} name="condition" label="Fires when" choices=${[...states, ...Object.entries(CONDITIONS)]}
        hint=${isTotal && "This compares the meter's total, not what it counted lately."} />
      ${hasLimit(values) && limit}
      ${hasText(values) && text}
      ${isSilence && silence}
    <//>
    ${isCount && within}
    ${!isSilence && wait}
    ${offersSilence(values, alarm) && [alsoSilent, values.also_silent && silence]}`;
}

/** Return how a limit is understood, unless that is as it was typed. @param {string} typed */
function limitHint(typed, unit = "") {
  const { number } = parseNumber(typed);
  if (number === undefined) return unit && `In ${unit}`;
  const understood = format.described(number, { unit }, 15);
  return understood === typed.trim() ? "" : `= ${understood}`;
}

/** @param {{ values: Values }} props */
export function UntilField({ values }) {
  const limit = Number(parseNumber(values.limit).number);
  /** @param {number} until */
  function check(until) {
    if (values.condition !== "below") return until > limit ? "This must be the limit or less." : "";
    return until < limit ? "This must be the limit or more." : "";
  }
  if (!hasLimit(values)) return null;
  return html`<${NumberField} name="until" label="Good again at" placeholder="the limit" check=${check}
    hint="A value that swings around the limit then fires the alarm only once." />`;
}
