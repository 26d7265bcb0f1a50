// @ts-nocheck
// Fields for a number and for a length of time. Both give back exactly what they were given, until they are changed.

import { h } from "../dom.js";
import { field, row, select } from "../forms.js";
import { isSet, nanoOf, numberText, parseNumber, SECONDS_IN, timeText } from "./numbers.js";

const TIME_MAX_S = 30 * 86400;
const OTHER = "other";
const NAME_LETTERS_MAX = 46;

// `number` is undefined while the field is empty or wrong. The keyboard for decimals of an iPhone has no minus.
export function numberField(label, { value, check, ...options } = {}) {
  const checkText = (text) => (text.trim() ? (parseNumber(text).problem ?? check?.(made.number)) : "");
  const made = field(label, { value: value === undefined ? "" : numberText(value), check: checkText, ...options });
  return Object.defineProperty(made, "number", { get: () => parseNumber(made.value).number });
}

// A text field drops line breaks. `text` keeps them while the field is untouched.
export function exactField(label, { value = "", ...options } = {}) {
  const made = field(label, { value, ...options });
  const shown = made.value;
  return Object.defineProperty(made, "text", { get: () => (made.value === shown ? value : made.value) });
}

// A list of usual times, and a number with a unit for all others. `nano` is undefined while that is wrong.
// usual_s: the times of the list. none: the words for 0, if that is allowed. say: words a time for the list.
export function timeField(label, { value, usual_s, least_s, none, say = (text) => text, hint, onChange }) {
  const given = isSet(value) ? String(value) : "0";
  const times = [...new Set([...usual_s.map(nanoOf), given])].filter(isSet).sort((a, b) => a - b);
  const choices = [
    ...(none ? [["0", none]] : []),
    ...times.map((each) => [each, say(timeText(each))]),
    [OTHER, "Other…"],
  ];
  const list = select(label, choices, { value: given, hint, onChange: changed });
  const unit = select("Unit", Object.keys(SECONDS_IN), { value: "minutes", onChange: changed });
  const secondsOf = (number) => number * SECONDS_IN[unit.value];
  const check = (number) =>
    secondsOf(number) >= least_s && secondsOf(number) <= TIME_MAX_S
      ? ""
      : `Choose a time from ${timeText(nanoOf(least_s))} to 30 days.`;
  const amount = numberField("Time", { required: true, inputmode: "decimal", check, onChange: changed });
  const other = row(amount, unit);
  other.hidden = true;
  function changed() {
    other.hidden = list.value !== OTHER;
    amount.setError("");
    onChange?.();
  }
  return {
    element: h("div", { class: "form", role: "group" }, list.element, other),
    get nano() {
      if (list.value !== OTHER) return list.value;
      return check(amount.number) ? undefined : nanoOf(secondsOf(amount.number));
    },
  };
}

// Folds rare fields away.
export const folded = (title, parts, isOpen = false) =>
  h(
    "details",
    { class: "folded", open: isOpen },
    h("summary", {}, title),
    h(
      "div",
      { class: "form" },
      parts.map((part) => part.element ?? part),
    ),
  );

// Names are keys in the cluster. taken: names that saving would replace.
export function checkName(name, taken) {
  if (/[*?[]/.test(name)) return "A name cannot hold * or ? or [.";
  return taken.includes(name.trim()) ? "This name is taken. Choose another one." : "";
}

// Returns the text in at most `most` characters. It is cut after a word, unless the first word is too long.
function shortened(text, most) {
  const letters = [...text.replace(/[*?[\]]/g, "").trim()];
  if (letters.length <= most) return letters.join("");
  const end = letters.lastIndexOf(" ", most);
  return end > 0 ? letters.slice(0, end).join("").trim() : `${letters.slice(0, most - 1).join("")}…`;
}

// Returns a valid name that is not taken. `ending` is kept where the subject has to be shortened.
export function freeName(subject, taken, ending = "") {
  const end = shortened(ending, NAME_LETTERS_MAX / 2);
  const name = `${shortened(subject, NAME_LETTERS_MAX - (end ? [...end].length + 1 : 0))} ${end}`.trim();
  let free = name;
  for (let number = 2; taken.includes(free); number += 1) free = `${name} ${number}`;
  return free;
}
