// The fields that the forms of alarms and targets share: a number, a length of time, and a name.

import { Field, FormContext, Row, Select } from "../ui/forms.js";
import { html, useContext, useLayoutEffect, useRef, useState } from "../ui/preact.js";
import { isSet, nanoOf, parseNumber, timeText } from "./numbers.js";

/** @typedef {Record<string, any>} Values */

/** @type {Record<string, number>} */
const SECONDS_IN = { seconds: 1, minutes: 60, hours: 3600, days: 86400 };
const TIME_MAX_S = 30 * 86400;
const OTHER = "other";
const NAME_LETTERS_MAX = 46;

/** @param {string} text */
export const isPattern = (text) => /[*?[]/.test(text);

/**
 * It is a field of text, because an iPhone's keyboard for decimals has no minus.
 * @param {{ check?: (number: number) => string }} props
 */
export function NumberField({ check, ...props }) {
  /** @param {string} text */
  function checkText(text) {
    const { number, problem } = parseNumber(text);
    return text.trim() && (number === undefined ? problem : check?.(number));
  }
  return html`<${Field} ...${props} check=${checkText} />`;
}

/** Return the first values of a TimeField. @param {string} name */
export const timeValues = (name, nano = "0") => ({ [name]: nano, [`${name}_time`]: "", [`${name}_unit`]: "minutes" });

/**
 * Return the nanoseconds of a TimeField that has passed its check.
 * @param {Values} values @param {string} name @returns {string}
 */
export function timeOf(values, name) {
  if (values[name] !== OTHER) return values[name];
  return nanoOf(Number(parseNumber(values[`${name}_time`]).number) * SECONDS_IN[values[`${name}_unit`]]);
}

/**
 * Show a list of usual times, and a number with a unit for all others. The list also has the field's first value.
 * @param {{ name: string, usual_s: number[], least_s: number, none?: string, prefix?: string }} props `none`: the words
 *   for 0, if that is allowed. `prefix` stands before each time of the list.
 */
export function TimeField({ name, usual_s, least_s, none, prefix = "", ...props }) {
  const { values, set } = useContext(FormContext);
  const [first] = useState(String(values[name]));
  const times = [...new Set([...usual_s.map(nanoOf), first])].filter(isSet).sort((a, b) => Number(a) - Number(b));
  const choices = [...(none ? [["0", none]] : []), ...times.map((each) => [each, prefix + timeText(each)])];
  /** @param {number} number */
  function check(number) {
    const seconds = number * SECONDS_IN[String(values[`${name}_unit`])];
    return seconds >= least_s && seconds <= TIME_MAX_S
      ? ""
      : `Choose a time from ${timeText(nanoOf(least_s))} to 30 days.`;
  }
  const clearError = () => set({ [`${name}_time`]: values[`${name}_time`] });
  const other = html`<${Row}>
    <${NumberField} name="${name}_time" label="Time" required inputmode="decimal" check=${check} />
    <${Select} name="${name}_unit" label="Unit" choices=${Object.keys(SECONDS_IN)} onChange=${clearError} />
  <//>`;
  return html`<div class="form" role="group">
    <${Select} name=${name} choices=${[...choices, [OTHER, "Other…"]]} onChange=${clearError} ...${props} />
    ${values[name] === OTHER && other}
  </div>`;
}

/**
 * Fold rare fields away.
 * @param {{ title: string, open: boolean, children: import("../ui/preact.js").Children }} props
 */
export const Folded = ({ title, open, children }) =>
  html`<details class="folded" open=${open}><summary>${title}</summary><div class="form">${children}</div></details>`;

/**
 * Show the field of a name, which is a key in the cluster. It follows `suggested` until the owner has given one.
 * @param {{ suggested: string, taken: string[] }} props `taken`: the names that saving would replace
 */
export function NameField({ suggested, taken, ...props }) {
  const { values, set } = useContext(FormContext);
  const given = useRef(values.name);
  useLayoutEffect(() => {
    if (suggested && !given.current) set({ name: suggested });
  }, [suggested]);
  /** @param {string} name */
  function check(name) {
    if (isPattern(name)) return "A name cannot hold * or ? or [.";
    return taken.includes(name.trim()) ? "This name is taken. Choose another one." : "";
  }
  const onChange = (/** @type {string} */ name) => (given.current = name);
  return html`<${Field} name="name" label="Name" required check=${check} onChange=${onChange} ...${props} />`;
}

/**
 * Return the text in at most `most` characters, cut after a word unless the first is too long.
 * @param {string} text @param {number} most
 */
function shortened(text, most) {
  const letters = [...text.replace(/[*?[\]]/g, "").trim()];
  if (letters.length <= most) return letters.join("");
  const end = letters.lastIndexOf(" ", most);
  return end > 0 ? letters.slice(0, end).join("").trim() : `${letters.slice(0, most - 1).join("")}…`;
}

/** Return a valid name that is not taken. `ending` is never cut off. @param {string} subject @param {string[]} taken */
export function freeName(subject, taken, ending = "") {
  const end = shortened(ending, NAME_LETTERS_MAX / 2);
  const name = `${shortened(subject, NAME_LETTERS_MAX - (end ? [...end].length + 1 : 0))} ${end}`.trim();
  let free = name;
  for (let number = 2; taken.includes(free); number += 1) free = `${name} ${number}`;
  return free;
}
