// Corrections and suspects in the owner's words.

import { millisecondsOf } from "../../call.js";
import * as format from "../../format.js";

/**
 * @import { SuspectJson, Proto } from "#api"
 * @typedef {{ sensor: string, metric: string }} Name
 */

export const DIGITS = 7;

/** The conversions that the form offers in words: what is wrong with the readings, and the factor and offset that mend it. */
export const SCALES = /** @type {[string, number, number][]} */ ([
  ["1,000 times too large", 0.001, 0],
  ["1,000 times too small", 1000, 0],
  ["in °F, not °C", 1 / 1.8, -32 / 1.8],
  ["in °C, not °F", 1.8, 32],
]);

/** Return the place of a conversion in SCALES, or -1. @param {Pick<Proto.Correction, "factor" | "offset">} convert */
export const scaleOf = ({ factor, offset }) =>
  SCALES.findIndex(([, times, plus]) => times === factor && plus === (offset ?? 0));

/** @param {string | bigint} [nano] */
export const whenOf = (nano) => format.when(millisecondsOf(`${nano}`));

/** @type {(value: format.Value, unit: string) => string} */
export const exactly = (value, unit) => format.described(value, { unit }, DIGITS);

/** @param {Proto.Correction} correction */
function spanOf({ start_time_unix_nano: start, end_time_unix_nano: end }) {
  if (start && end)
    return BigInt(end) - BigInt(start) === 1n ? ` at ${whenOf(start)}` : ` from ${whenOf(start)} until ${whenOf(end)}`;
  if (start) return ` from ${whenOf(start)} on`;
  return end ? ` before ${whenOf(end)}` : "";
}

/** @param {Proto.Correction} correction */
function effectOf(correction) {
  const { kind, min, max, factor, offset, at_time_unix_nano: at } = correction;
  const span = spanOf(correction);
  if (kind === "KIND_STRIKE") return `${span.startsWith(" at") ? "The reading" : "The readings"}${span}: struck`;
  if (kind === "KIND_NEW_METER") return `A new meter at ${whenOf(at)}: the step to it counts 0`;
  if (kind === "KIND_RANGE") {
    const limits = Object.entries({ below: min, above: max }).filter(([, limit]) => limit !== undefined);
    return `Stored values ${limits.map(([word, limit]) => `${word} ${exactly(limit, "")}`).join(" or ")}${span}: struck`;
  }
  if (kind === "KIND_CONTINUE") {
    const old = `${correction.old_sensor} ${correction.old_metric}`;
    const meter = correction.new_meter ? ", which was another meter" : "";
    return `Before ${at ? whenOf(at) : "its first reading"}, it has the readings of ${old}${meter}`;
  }
  const [wrong] = SCALES[scaleOf(correction)] ?? [];
  const plus = offset ? ` ${Number(offset) < 0 ? "−" : "+"} ${exactly(Math.abs(Number(offset)), "")}` : "";
  const formula = `value${factor === 1 ? "" : ` × ${exactly(factor, "")}`}${plus}`;
  return `${span ? `Readings${span}` : "All readings"}${wrong ? ` were ${wrong}` : ""}: shown as ${formula}`;
}

/** Return what a correction does. One of an earlier series names that. @param {Proto.Correction} correction @param {Name} shown */
export function sentenceOf(correction, { sensor, metric }) {
  const isOwn = correction.sensor === sensor && correction.metric === metric;
  return `${effectOf(correction)}${isOwn ? "" : ` (in ${correction.sensor} ${correction.metric})`}.`;
}

/** Return what looks wrong, and the words of the button that offers its correction. @param {SuspectJson} suspect @param {string} unit */
export function suspectWords({ reason, reading, before, correction }, unit) {
  const [value, when] = [exactly(reading.value, unit), whenOf(reading.time_unix_nano)];
  const step = `from ${exactly(before, "")} to ${exactly(reading.value, "")} at ${when}`;
  const change = correction.offset ? "between °C and °F" : "by a factor of 1,000";
  const hide = correction.kind === "KIND_RANGE" ? "Set a range" : "Strike it";
  return {
    spike: [`A spike of ${value} at ${when}.`, hide],
    spikes: [`Several spikes, such as ${value} at ${when}.`, hide],
    error_value: [`${value} is what a probe sends when it fails, as at ${when}.`, hide],
    unit: [
      `The values step ${step}. The unit may have changed ${change}.`,
      correction.start_time_unix_nano ? "Convert the later ones" : "Convert the earlier ones",
    ],
    unit_excursion: [
      `The values step ${step}, ${change}, and come back at ${whenOf(correction.end_time_unix_nano ?? 0n)}.`,
      "Convert this span",
    ],
    jump: [`The meter jumps ${step}, which counts as use.`, "New meter"],
    restart: [`The meter begins anew: it falls ${step}, and ${value} count as use.`, "New meter"],
    excursion: [`The meter goes ${step}, and comes back later. That counts as use.`, "Strike them"],
  }[reason];
}
