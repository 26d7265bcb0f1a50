// @ts-nocheck
// Numbers and lengths of time as people type and read them. A number is understood or refused, never guessed.

const DECIMAL_SIGN = new Intl.NumberFormat().formatToParts(0.5).some(({ value }) => value === ",") ? "," : ".";
const NUMBER = /^[+-]?(\d+([.,]\d*)?|[.,]\d+)(e[+-]?\d+)?$/i;
const MAYBE_THOUSANDS = /^([+-]?[1-9]\d{0,2})([.,])(\d{3})$/;
const SECOND_NS = 10n ** 9n;

export const SECONDS_IN = { seconds: 1, minutes: 60, hours: 3600, days: 86400 };

// Returns { number } or { problem }. Both a point and a comma may stand before the decimals.
export function parseNumber(typed) {
  const text = typed.trim().replace(/^[−–]/, "-");
  const [, whole, sign, decimals] = MAYBE_THOUSANDS.exec(text) ?? [];
  // Only thousands need the last 0 of 1.500.
  if (sign && (sign !== DECIMAL_SIGN || decimals.endsWith("0"))) {
    const small = numberText(Number(`${whole}.${decimals}`));
    return { problem: `This can be read in two ways. Write ${whole}${decimals} or ${small}.` };
  }
  const number = NUMBER.test(text) ? Number(text.replace(",", ".")) : NaN;
  if (Number.isFinite(number)) return { number };
  return { problem: `Write a number such as ${numberText(-7.5)}, without a unit and without signs for thousands.` };
}

// Returns the text that parseNumber reads as exactly this number.
export const numberText = (number) => String(number).replace(".", DECIMAL_SIGN);

// Lengths of time are nanoseconds as text, as in protobuf's JSON.
export const nanoOf = (seconds) => String(BigInt(Math.round(seconds * 1000)) * (SECOND_NS / 1000n));

// Returns an exact length of time, such as "1 h 30 min".
export function timeText(nano) {
  let rest = BigInt(nano);
  const parts = [];
  for (const [unit, seconds] of Object.entries({ d: 86400n, h: 3600n, min: 60n })) {
    if (rest >= seconds * SECOND_NS) parts.push(`${rest / (seconds * SECOND_NS)}\u00a0${unit}`);
    rest %= seconds * SECOND_NS;
  }
  if (rest || !parts.length) parts.push(`${numberText(Number(rest) / 1e9)}\u00a0s`);
  return parts.join(" ");
}

export const isSet = (nano) => Number(nano ?? 0) > 0;
