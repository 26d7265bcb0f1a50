// Reads the days and times that were typed for a chart, by the browser's clock.

import { FieldError } from "../ui/forms.js";

/** @param {{ first: string, since: string, last: string, until: string }} values */
export function typedRange({ first, since, last, until }) {
  const range = [typedTime("since", first, since || "0:00"), typedTime("until", last, until || "24:00")];
  if (last < first) throw new FieldError("last", "The last day is before the first.");
  if (range[0] >= range[1]) throw new FieldError("until", "The end must be after the beginning.");
  return range;
}

/** Read a time of day. It is text, because a phone's picker has no seconds. @param {string} field @param {string} day @param {string} text */
function typedTime(field, day, text) {
  const [, hour, rest = "", half] = /^(\d\d?)([:.]\d\d(?:[:.]\d\d)?)\s*([ap]m)?$/.exec(text.trim().toLowerCase()) ?? [];
  const hours = half && Number(hour) <= 12 ? (Number(hour) % 12) + (half === "pm" ? 12 : 0) : hour;
  const time = new Date(`${day}T${`${hours}`.padStart(2, "0")}${rest.replaceAll(".", ":")}`).getTime();
  if (!hour || Number.isNaN(time)) throw new FieldError(field, "Type a time such as 14:32 or 14:32:07.");
  return time;
}
