// Values for people: numbers, dates and times by the browser's language and zone, units by the series.

/**
 * @import { DescribedSeries, HomeRow } from "#api"
 * @typedef {number | null | undefined} MaybeNumber
 * @typedef {MaybeNumber | string} Value a string stands for NaN, an infinity, or a whole number of more than 53 bits
 * @typedef {Partial<Pick<DescribedSeries, "unit" | "class" | "words" | "number_words" | "kind">>} Description
 */

export const MISSING = "–";

const isNumber = /** @type {(value: Value) => value is number} */ (Number.isFinite);

/**
 * Make a format at its first use, because that loads the data of the language and delays the first page.
 * @template T @param {() => { format(value: T): string }} make @param {ReturnType<typeof make>} [made]
 */
function lazy(make, made) {
  return {
    format(/** @type {T} */ value) {
      made ??= make();
      return made.format(value);
    },
  };
}

/** @type {(options: Intl.NumberFormatOptions) => { format(value: number | bigint): string }} */
const numbers = (options) => lazy(() => new Intl.NumberFormat(undefined, options));
/** @type {(options: Intl.DateTimeFormatOptions) => { format(value: number): string }} */
const times = (options) => lazy(() => new Intl.DateTimeFormat(undefined, options));

const whole = numbers({ maximumFractionDigits: 0 });
const short = numbers({ maximumSignificantDigits: 4 });
const oneDecimal = numbers({ minimumFractionDigits: 1, maximumFractionDigits: 1 });
const atMostOne = numbers({ maximumFractionDigits: 1 });
const timeOfDay = times({ hour: "numeric", minute: "2-digit" });
const withFraction = times({ hour: "numeric", minute: "2-digit", second: "2-digit", fractionalSecondDigits: 3 });
const dateAndTime = times({ dateStyle: "medium", timeStyle: "medium" });
const dateAndFraction = times({
  year: "numeric",
  month: "short",
  day: "numeric",
  hour: "numeric",
  minute: "2-digit",
  second: "2-digit",
  fractionalSecondDigits: 3,
});
const dateAndMinute = times({ day: "numeric", month: "short", hour: "numeric", minute: "2-digit" });
const date = times({ dateStyle: "medium" });

const DAY_MS = 86400e3;
const YEAR_MS = 365.25 * DAY_MS;
const EXPONENT_ABOVE = 2 ** 53;
const EXPONENT_BELOW = 1e-6;

export const count = (/** @type {MaybeNumber} */ value) => (isNumber(value) ? whole.format(value) : MISSING);

/** Return a count with its noun: "1 key", "2 keys". @param {number} value @param {string} singular */
export const counted = (value, singular, plural = `${singular}s`) =>
  `${count(value)} ${value === 1 ? singular : plural}`;

/** Return names as "a, b, and c". @type {(names: string[]) => string} */
export const list = lazy(() => new Intl.ListFormat("en")).format;

/** @param {MaybeNumber} value */
export function compact(value) {
  if (!isNumber(value)) return MISSING;
  for (const [unit, size] of Object.entries({ G: 1e9, M: 1e6, k: 1e4 })) {
    if (value >= size) return `${short.format(value / (unit === "k" ? 1e3 : size))} ${unit}`;
  }
  return (value < 10 ? atMostOne : whole).format(value);
}

/** @param {MaybeNumber} value */
export function bytes(value, digits = 0) {
  if (!isNumber(value)) return MISSING;
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  while (Math.abs(value) >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  if (digits > 4) return `${significant(digits).format(value)}\u00a0${units[unit]}`;
  return `${Math.abs(value) >= 100 || unit === 0 ? whole.format(value) : oneDecimal.format(value)}\u00a0${units[unit]}`;
}

/**
 * New readings are in the journal alone, until a checkpoint puts them into the store.
 * @param {number} journalBytes @param {number} storeBytes
 */
export function stored(journalBytes, storeBytes) {
  if (!storeBytes) return `${bytes(journalBytes)} in the journal`;
  return `${bytes(journalBytes + storeBytes)}, ${bytes(journalBytes)} of it in the journal`;
}

/** @param {MaybeNumber} microseconds */
export function latency(microseconds) {
  if (!isNumber(microseconds) || microseconds <= 0) return MISSING;
  if (microseconds >= 1e6) return `${oneDecimal.format(microseconds / 1e6)} s`;
  return microseconds < 1000 ? `${Math.round(microseconds)} µs` : `${oneDecimal.format(microseconds / 1000)} ms`;
}

/** @param {MaybeNumber} seconds */
export function duration(seconds) {
  if (!isNumber(seconds)) return MISSING;
  const days = Math.floor(seconds / 86400);
  const hours = Math.floor(seconds / 3600) % 24;
  const minutes = Math.floor(seconds / 60) % 60;
  if (days) return hours && days < 10 ? `${days} d ${hours} h` : `${days} d`;
  if (hours) return minutes ? `${hours} h ${minutes} min` : `${hours} h`;
  return minutes ? `${minutes} min` : `${Math.floor(seconds)} s`;
}

/** One unit is enough to see how old something is. @param {number} milliseconds */
export function age(milliseconds) {
  if (milliseconds >= 2 * YEAR_MS) return `${whole.format(Math.floor(milliseconds / YEAR_MS))}\u00a0y`;
  const sizes = Object.entries({ d: DAY_MS, h: 3600e3, min: 60e3 });
  const [unit, size] = sizes.find(([, unitMs]) => milliseconds >= unitMs) ?? ["s", 1e3];
  return `${whole.format(Math.floor(milliseconds / size))}\u00a0${unit}`;
}

/** @param {number} milliseconds */
export function ago(milliseconds, now = Date.now()) {
  const seconds = (now - milliseconds) / 1000;
  if (Math.abs(seconds) > 60 * 86400) return date.format(milliseconds);
  if (seconds < -2) return `in ${duration(-seconds)}`;
  return seconds < 2 ? "now" : `${duration(seconds)} ago`;
}

/** The time of day, with the date where it is not today's. @param {number} milliseconds */
export function since(milliseconds, now = Date.now()) {
  const isToday = new Date(milliseconds).toDateString() === new Date(now).toDateString();
  return (isToday && now - milliseconds < DAY_MS ? timeOfDay : dateAndMinute).format(milliseconds);
}

export const clock = withFraction.format;
export const when = dateAndTime.format;
export const whenExactly = dateAndFraction.format;

/** Compare names so that pump-2 comes before pump-10. @param {string} one @param {string} other */
export const compareNames = (one, other) => one.localeCompare(other, undefined, { numeric: true });

// Values and texts ----------------------------------------------------------------------------------------------------

// The Greek mu and the micro sign look the same, and programs send both.
const withMicroSign = (/** @type {string} */ unit) => unit.replaceAll("\u03bc", "\u00b5");

const byDigits = new Map();

/** @param {number} digits @param {"standard" | "scientific"} notation @returns {typeof whole} */
function significant(digits, notation = "standard") {
  const key = `${digits} ${notation}`;
  if (!byDigits.has(key)) byDigits.set(key, numbers({ notation, maximumSignificantDigits: digits }));
  return byDigits.get(key);
}

/** The whole part of a number is never rounded. @param {number} number @param {number} digits */
function plain(number, digits) {
  const size = Math.abs(number);
  if (size > EXPONENT_ABOVE || (size < EXPONENT_BELOW && size > 0))
    return significant(Math.max(digits, 4), "scientific").format(number);
  const before = size >= 1 ? Math.floor(Math.log10(size)) + 1 : 0;
  return before >= digits ? whole.format(number) : significant(digits).format(number);
}

/** @type {Record<string, string>} */
const OTHERS = { nan: "NaN", inf: "∞", "-inf": "-∞" };

/** @param {Value} number */
export function value(number, digits = 4) {
  if (typeof number === "string")
    return OTHERS[number] ?? (/^-?\d+$/.test(number) ? whole.format(BigInt(number)) : number);
  return isNumber(number) ? plain(number, digits) : MISSING;
}

// Controls, and the characters that would turn the direction of what follows.
const UNSEEN = /[\p{Cc}\u2028\u2029\u202a-\u202e\u2066-\u2069]/gu;
/** @type {Record<string, string>} */
const ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };
const SHORT_TEXT = 40;

/** @param {string} control */
const escapeOf = (control) => ESCAPES[control] ?? `\\u${control.charCodeAt(0).toString(16).padStart(4, "0")}`;

/** Return a text with escapes for its controls, but for tabs and line ends. @param {string} found */
export const escapeControls = (found) =>
  found.replace(UNSEEN, (character) => (ESCAPES[character] ? character : escapeOf(character)));

/** The text of a reading. It stands in quotes where it could pass for a number or for nothing. @param {string} found */
export function text(found, length = Infinity) {
  const letters = [...found];
  const kept = letters.length > length ? `${letters.slice(0, length - 1).join("")}…` : found;
  const seen = kept.replace(UNSEEN, escapeOf);
  return /^[\s\d.,+–-]*$|^NaN$/.test(seen) ? `“${seen}”` : seen;
}

/** The newest reading of a series. @param {Description & Pick<HomeRow, "value" | "text" | "future_ms">} row */
export function newest(row) {
  if (row.text !== undefined) return describedText(row.text, row);
  if (row.future_ms) return "Only future readings";
  return described(row.value, row);
}

// A value with its description -----------------------------------------------------------------------------------------

/** @type {Record<string, number>} */
const BYTES_IN = { B: 1, kB: 1e3, MB: 1e6, GB: 1e9, TB: 1e12 };
const LARGEST_SCALED = 1e18;
/** @type {Record<string, number>} */
const SECONDS_IN = { s: 1, min: 60, h: 3600 };
/**
 * More decimals than these are noise, where a value is big enough to have a whole part.
 * @type {Record<string, number>}
 */
const DECIMALS = { "%": 1, hPa: 0, W: 1, V: 2, A: 2, kWh: 2, "m³": 2, lx: 0, ppm: 0, dBm: 0 };
/** @type {Record<string, number>} */
const DECIMALS_OF_CLASS = { humidity: 0, battery: 0 };

/**
 * The next larger unit, its size, and the amount from which it is used. Bills and dials count in kWh up to five digits.
 * @type {Map<string, [unit: string, size: number, from: number]>}
 */
const LARGER_UNITS = new Map([
  ["mWh", ["Wh", 1e3, 1e3]],
  ["Ws", ["Wh", 3600, 3600]],
  ["Wmin", ["Wh", 60, 60]],
  ["Wh", ["kWh", 1e3, 1e3]],
  ["kWh", ["MWh", 1e3, 1e5]],
  ["mL", ["L", 1e3, 1e3]],
  ["L", ["m³", 1e3, 1e3]],
  ["l", ["m³", 1e3, 1e3]],
]);

/** @param {string} unit @param {string} type */
const isTemperature = (unit, type) => type === "temperature" || /^°[CF]$/.test(unit);

/** Tell whether a quantity is one of a house, whose useful decimals are known. @param {Description} description */
export const hasKnownDecimals = ({ unit = "", class: type = "" }) =>
  isTemperature(unit, type) || Object.hasOwn(DECIMALS, unit);

const byDecimals = new Map();

/** @type {(number: number, decimals: number, isPadded: boolean) => string} `isPadded`: with zeros at the end */
function rounded(number, decimals, isPadded) {
  const key = `${decimals} ${isPadded}`;
  if (!byDecimals.has(key))
    byDecimals.set(key, numbers({ minimumFractionDigits: isPadded ? decimals : 0, maximumFractionDigits: decimals }));
  // Adding 0 turns -0 into 0.
  return byDecimals.get(key).format(Number(number.toFixed(decimals)) + 0);
}

/** Bytes in powers of 1,000, as the box of a disk gives them. @param {number} byteCount @param {number} [digits] */
function size(byteCount, digits) {
  const [unit, unitBytes] = Object.entries(BYTES_IN).findLast(([, least]) => Math.abs(byteCount) >= least) ?? ["B", 1];
  return [plain(byteCount / unitBytes, digits ?? 3), unit];
}

/**
 * Return a value and its unit as two texts, such as ["21.5", "°C"], ["1.4", "GB"], ["3 d 4 h", ""] or ["Open", ""].
 * @param {Value} number @param {Description} description
 * @param {number} [digits] so many significant ones, in place of the usual rounding
 */
function parts(number, { unit: given, class: type = "", words, number_words } = {}, digits) {
  const unit = withMicroSign(given ?? "");
  const word = number === 0 || number === 1 ? words?.[number] : number_words?.find(([code]) => code === number)?.[1];
  if (word) return [sentenceCase(word), ""];
  const amount = typeof number === "string" && /^-?\d+$/.test(number) && unit in BYTES_IN ? Number(number) : number;
  if (!isNumber(amount)) return [value(amount), amount === "nan" || typeof amount !== "string" ? "" : unit];
  if (Math.abs(amount) > LARGEST_SCALED) return [value(amount, digits), unit];
  if (Object.hasOwn(BYTES_IN, unit)) return size(amount * BYTES_IN[unit], digits);
  if (unit === "B/s") return size(amount, digits).map((part, place) => (place ? `${part}/s` : part));
  if (digits) return [value(amount, digits), unit];
  if (Object.hasOwn(SECONDS_IN, unit) && amount * SECONDS_IN[unit] >= 3600)
    return [duration(amount * SECONDS_IN[unit]).replace(/(\d) /g, "$1\u00a0"), ""];
  if (Math.abs(amount) > EXPONENT_ABOVE) return [value(amount), unit];
  // Near the zero of an absolute scale, the small digits are the measurement.
  if (unit.endsWith("K") && Math.abs(amount) < 1) return [value(amount), unit];
  if (isTemperature(unit, type)) return [rounded(amount, 1, true), unit];
  const decimals = (unit === "%" ? DECIMALS_OF_CLASS[type] : undefined) ?? DECIMALS[unit];
  if (typeof decimals !== "number") return [value(amount), unit];
  return [Math.abs(amount) < 1 ? value(amount, 2) : rounded(amount, decimals, false), unit];
}

/**
 * Return a value with its unit. Energy and volume get a larger unit, unless digits are asked for, as a limit has them.
 * @type {(number: Value, description?: Description, digits?: number) => string}
 */
export const described = (number, description, digits) =>
  scaled(number, description, digits, digits ? 0 : Number(number));

/**
 * Return a value in the unit that suits `most`, such as the end of an axis.
 * @param {Value} number @param {Description} description @param {number} [digits] @returns {string}
 */
export function scaled(number, description = {}, digits, most = Number(number)) {
  const [unit, size = 1, from = Infinity] = LARGER_UNITS.get(description.unit ?? "") ?? [];
  if (isNumber(number) && Math.abs(most) >= from) return scaled(number / size, { unit }, digits, most / size);
  return parts(number, description, digits).filter(Boolean).join("\u00a0");
}

export const sentenceCase = (/** @type {string} */ words) => words.charAt(0).toUpperCase() + words.slice(1);

// The usual states of thermostats, covers, locks, players and people.
const STATES = new Set(
  (
    "on off auto heat cool heat_cool dry fan_only heating cooling idle open closed opening closing locked unlocked " +
    "home not_home playing paused standby online offline unknown unavailable"
  ).split(" "),
);

/**
 * The text of a reading. A usual state such as "heat_cool" reads "Heat cool"; other text stays as it is.
 * @param {string} found @param {Description} description
 */
export const describedText = (found, { kind } = {}, length = SHORT_TEXT) =>
  text(kind === "state" && STATES.has(found) ? sentenceCase(found.replaceAll("_", " ")) : found, length);
