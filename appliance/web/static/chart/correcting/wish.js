// The form of a correction: its choices, its fields, and the correction that its values and the mark stand for.

import { Checkbox, Field, Row, Select } from "../../ui/forms.js";
import { html } from "../../ui/preact.js";
import { SeriesPicker } from "../../ui/series-picker.js";
import { mayBeMeter } from "../units.js";
import { SCALES } from "./words.js";

/**
 * @import { ChartAnswer, ExactReading, ListedSeries, ProtoInput } from "#api"
 * @typedef {{ start: bigint, end: bigint, readings?: ExactReading[], place?: number }} Mark
 *   a half-open span in ns. That of a point holds the reading at `place`, and no other.
 * @typedef {typeof BLANK} Values
 */

export const BLANK = {
  kind: "",
  min: "",
  max: "",
  scope: "all",
  scale: "0",
  factor: "1",
  offset: "0",
  new_meter: true,
  is_at_mark: false,
};

/** @param {ExactReading[]} readings @param {number} place @returns {Mark} */
export function pointMark(readings, place) {
  const start = BigInt(readings[place].time_unix_nano);
  return { start, end: start + 1n, readings, place };
}

/** Tell whether a series is a running total, or may be declared one. @param {ChartAnswer} answer */
const mayCount = (answer) =>
  answer.has_kind ? answer.kind === "meter" && answer.meter_kind !== "amount" : mayBeMeter(answer);

/** Return the kinds of correction that suit a series, with their words. @param {ChartAnswer} answer @param {Mark} [mark] */
export const choicesFor = (answer, mark) =>
  [
    {
      kind: "KIND_STRIKE",
      words: !mark || mark.readings ? "This reading is wrong" : "These readings are wrong",
      needsMark: true,
    },
    answer.exists && { kind: "KIND_RANGE", words: "Values outside a range are wrong" },
    answer.exists && { kind: "KIND_CONVERT", words: "The unit or the scale is wrong" },
    mayCount(answer) && { kind: "KIND_NEW_METER", words: "A new meter began here", needsMark: true },
    { kind: "KIND_CONTINUE", words: "It replaces another sensor" },
  ].filter((each) => each !== false);

const numberOf = (/** @type {string} */ text) => (text.trim() ? Number(text) : undefined);

/**
 * Return the correction of what the chart shows, or null while something is missing.
 * @param {Values} values @param {ChartAnswer} answer @param {Mark} [mark] @param {ListedSeries} [old]
 * @returns {ProtoInput.Correction | null}
 */
export function wishOf({ kind, scope, ...values }, answer, mark, old) {
  const [start, end] = mark ? [`${mark.start}`, `${mark.end}`] : [];
  const marked = { start_time_unix_nano: start, end_time_unix_nano: end };
  const span = { marked, before: { end_time_unix_nano: start }, after: { start_time_unix_nano: start } }[scope];
  const [min, max] = [values.min, values.max].map(numberOf);
  const [, factor, offset] = SCALES[Number(values.scale)] ?? ["", numberOf(values.factor), numberOf(values.offset)];
  if (kind === "KIND_STRIKE" && mark) return { kind, ...marked };
  if (kind === "KIND_NEW_METER" && mark) return { kind, at_time_unix_nano: start };
  if (kind === "KIND_RANGE" && (min ?? max) !== undefined) return { kind, ...span, min, max };
  if (kind === "KIND_CONVERT" && ((factor ?? 1) !== 1 || offset))
    return { kind, ...span, factor: factor ?? 1, offset: offset ?? 0 };
  if (kind !== "KIND_CONTINUE" || !old) return null;
  const at = values.is_at_mark ? start : undefined;
  const isNew = mayCount(answer) && values.new_meter;
  return { kind, old_sensor: old.sensor, old_metric: old.metric, at_time_unix_nano: at, new_meter: isNew };
}

/** @param {{ values: Values, answer: ChartAnswer, mark?: Mark, old?: ListedSeries, onOld: (row: ListedSeries) => void }} props */
export function WishFields({ values, answer, mark, old, onOld }) {
  const number = (/** @type {string} */ name, /** @type {string} */ label) =>
    html`<${Field} key=${name} name=${name} label=${label} type="number" step="any" />`;
  const marked = [
    ["before", "Before the mark"],
    ["after", "From the mark on"],
    ["marked", "Only the marked"],
  ];
  const scope = html`<${Select} name="scope" label="Which readings"
    choices=${[["all", "All, also later ones"], ...(mark ? marked : [])]} />`;
  const unit = answer.unit && ` (${answer.unit})`;
  if (values.kind === "KIND_RANGE")
    return html`<${Row}>${number("min", `Wrong below${unit}`)}${number("max", `Wrong above${unit}`)}<//>${scope}`;
  if (values.kind === "KIND_CONVERT") {
    const scales = [...SCALES.map(([wrong], place) => [`${place}`, wrong]), ["other", "off in another way"]];
    return html`${scope}<${Select} name="scale" label="They are" choices=${scales} />
      ${values.scale === "other" && html`<${Row}>${number("factor", "Multiply by")}${number("offset", "Then add")}<//>`}`;
  }
  if (values.kind !== "KIND_CONTINUE") return null;
  const isOtherUnit = old?.unit && answer.unit && old.unit !== answer.unit;
  return html`<div class=${!old && "picking"}>
      <${SeriesPicker} label="The old series" placeholder=${old?.title ?? "Search by name"} onPick=${onOld} />
    </div>
    ${isOtherUnit && html`<p class="hint">It is in ${old.unit}, not ${answer.unit}. Save, then convert its part.</p>`}
    ${old && mayCount(answer) && html`<${Checkbox} name="new_meter" label="It was another meter: the step counts 0" />`}
    ${old && mark && html`<${Checkbox} name="is_at_mark" label="Change over at the mark" />`}`;
}
