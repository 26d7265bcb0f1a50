// Finds topic filters that were written with the wildcards of another program, as cli/mqtt/filters.py does.

import { linesOf } from "../ui/forms.js";

/** Return a message for a field with a filter in each line, if MQTT would take one literally. @param {string} text */
export function checkFilters(text) {
  const filter = linesOf(text).find((line) => /\*|%[uc]/.test(line));
  if (!filter) return "";
  const levels = filter.split("/");
  const meant = levels.map((level, at) => (level !== "*" ? level : at === levels.length - 1 ? "#" : "+")).join("/");
  const advice = /\*|%[uc]/.test(meant) ? "" : ` Write ${meant}`;
  return `${filter} is taken letter by letter: the only wildcards of MQTT are + and #.${advice}`;
}
