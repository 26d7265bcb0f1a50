// The exact values in °C that a DS18B20 sends when it fails, as in util/probe_errors.py.

/** @import { ChartAnswer } from "#api" */

export const LOST = -127;
// It follows a loss of power. A boiler may really reach it, so only the owner can tell.
const RESET = 85;

/** A signal of -127 dBm is real. @param {ChartAnswer} answer */
const mayBeProbe = ({ unit, metric }) => (unit ? unit === "°C" : /temp/i.test(metric));

/** @param {ChartAnswer} answer */
export const hasLostProbe = (answer) => mayBeProbe(answer) && (answer.min ?? answer.values ?? []).includes(LOST);

/** Return the field of a range that hides a value, if it is one of these. @param {ChartAnswer} answer @param {number} [value] */
export function probeRange(answer, value) {
  if (!mayBeProbe(answer)) return {};
  return { ...(value === LOST && { min: `${LOST + 1}` }), ...(value === RESET && { max: `${RESET - 1}` }) };
}
