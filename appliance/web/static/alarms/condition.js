// @ts-nocheck
// The fields of an alarm's form that say when it rings.

import * as format from "../format.js";
import { row, select } from "../forms.js";
import { exactField, numberField, timeField } from "./fields.js";
import { numberText } from "./numbers.js";

const CONDITIONS = {
  above: "it is above",
  below: "it is below",
  is_text: "its text is",
  is_not_text: "its text is not",
  silent_nano: "it sends nothing",
};
// A state with words is stored as 0 and 1.
const OF_WORDS = { zero: { below: 1 }, one: { above: 0 } };
const RESTING_WORDS = /^(off|closed|clear|dry|ok|normal|locked|online|connected)$/i;

export class Condition {
  // alarm: the one that is edited, or {}.
  constructor(alarm, onChange) {
    this.series = null;
    this.choice = select("Rings when", Object.entries(CONDITIONS), {
      value: Object.keys(CONDITIONS).find((key) => key in alarm),
      onChange,
    });
    const limit = alarm.above ?? alarm.below;
    this.limit = numberField("Limit", { value: limit, required: true, onChange });
    this.until = numberField("Good again at", {
      value: alarm.until === limit ? undefined : alarm.until,
      placeholder: "the limit",
      hint: "A value that swings around the limit then rings only once.",
      check: (until) => this.checkUntil(until),
      onChange,
    });
    const text = alarm.is_text ?? alarm.is_not_text;
    this.text = exactField("Text", {
      value: text,
      required: text?.trim() !== "",
      hint: "Exactly as the sensor sends it",
      onChange,
    });
    this.silence = timeField("Silent for", {
      value: alarm.silent_nano ?? "3600000000000",
      usual_s: [300, 900, 3600, 6 * 3600, 86400],
      least_s: 10,
      onChange,
    });
    this.wait = timeField("Only if it lasts", {
      value: alarm.for_nano,
      usual_s: [60, 300, 600, 1800, 3600],
      least_s: 10,
      none: "Ring at once",
      onChange,
    });
    this.parts = [row(this.choice, this.limit, this.text, this.silence), this.wait];
  }

  // Offers the conditions that suit a series. series: a row of /api/v1/series, or null for patterns.
  // isPicked: the owner just chose it, so the likeliest condition is chosen too.
  suit(series, isPicked) {
    const before = OF_WORDS[this.choice.value];
    this.series = series;
    const words = isSwitch(series)
      ? Object.keys(OF_WORDS).map((key, place) => [key, `it is ${series.words[place]}`])
      : [];
    const chosen = isPicked ? likeliest(series) : this.sameAs(before, words.length);
    this.choice.setChoices([...words, ...Object.entries(CONDITIONS)], chosen);
    this.text.suggest(series?.text === undefined ? [] : [series.text]);
  }

  // Returns the choice that means what the fields mean now, with words where there are some.
  sameAs(before, hasWords) {
    const [key, limit] = before ? Object.entries(before)[0] : [this.choice.value, this.limit.number];
    const word = Object.keys(OF_WORDS).find((each) => key in OF_WORDS[each] && OF_WORDS[each][key] === limit);
    if (hasWords && word && (before || !this.until.value)) return word;
    if (before) this.limit.value = numberText(limit);
    return key;
  }

  checkUntil(until) {
    const limit = this.limit.number;
    if (this.choice.value === "above" && until > limit) return "This must be the limit or less.";
    return this.choice.value === "below" && until < limit ? "This must be the limit or more." : "";
  }

  // Shows the fields that the choice needs.
  show() {
    const key = this.choice.value;
    const hasLimit = key === "above" || key === "below";
    this.limit.element.hidden = !hasLimit;
    this.until.element.hidden = !hasLimit;
    this.text.element.hidden = !key.endsWith("text");
    this.silence.element.hidden = key !== "silent_nano";
    this.wait.element.hidden = key === "silent_nano";
    const isTotal = hasLimit && this.series?.kind === "meter";
    this.choice.setHint(isTotal ? "This compares the meter's total, not what it counted today." : "");
    const unit = this.series?.unit ?? "";
    const { number } = this.limit;
    const understood = number === undefined ? "" : format.described(number, { unit }, 15);
    if (!understood) this.limit.setHint(unit && `In ${unit}`);
    else this.limit.setHint(understood === this.limit.value.trim() ? "" : `= ${understood}`);
  }

  // Returns the fields of an Alarm. One that is not filled in yet is undefined.
  get fields() {
    const key = this.choice.value;
    if (key === "silent_nano") return { silent_nano: this.silence.nano };
    const for_nano = this.wait.nano;
    if (key in OF_WORDS) return { ...OF_WORDS[key], for_nano };
    if (key.endsWith("text")) return { [key]: this.text.text, for_nano };
    return { [key]: this.limit.number, ...(this.until.value.trim() && { until: this.until.number }), for_nano };
  }

  // Returns the condition for the preview, and whether it is the owner's. Any limit finds the same series.
  get forPreview() {
    const { until, for_nano, ...condition } = this.fields;
    const [[key, value]] = Object.entries(condition);
    if (value !== undefined) return [condition, value !== ""];
    return [{ [key]: key === "silent_nano" ? "3600000000000" : 0 }, false];
  }

  // Returns the end of a name for the alarm.
  get words() {
    const key = this.choice.value;
    if (key in OF_WORDS) return this.series.words[Number(key === "one")];
    const { text } = this.text;
    return { above: "too high", below: "too low", is_text: text, is_not_text: `not ${text}` }[key] ?? "silent";
  }
}

// Whether a series sends 0 and 1. A thermostat's mode has words for them too, but sends text.
const isSwitch = (series) =>
  Boolean(series?.words?.every(Boolean)) && /^(unavailable|unknown)$/.test(series.text ?? "unknown");

function likeliest(series) {
  const { words, text, kind, class: type } = series;
  if (isSwitch(series)) return RESTING_WORDS.test(words[1]) ? "zero" : "one";
  if (text !== undefined && kind === "state") return "is_text";
  return type === "battery" ? "below" : "above";
}
