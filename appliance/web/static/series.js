// @ts-nocheck
// A series on the pages: its key, the way to its chart, and whether it is silent.

import * as format from "./format.js";

const MINUTE_MS = 60e3;
const DAY_MS = 24 * 60 * MINUTE_MS;
const SILENT_MS_MIN = 5 * MINUTE_MS;
const SILENT_AFTER = 5;
// A sensor's clock may be a little ahead.
const AHEAD_MS = MINUTE_MS;

export const keyOf = ({ sensor, metric }) => `${sensor}\n${metric}`;
export const chartLink = (...keys) => `#/chart?${new URLSearchParams(keys.map((key) => ["s", key]))}`;

// How many of them one request may name, by its length: names are long where people like them so.
const AT_ONCE = 20;
const URL_BYTES_MAX = 3500;

export function firstOf(keys) {
  const parameters = new URLSearchParams();
  const taken = [];
  for (const key of keys.slice(0, AT_ONCE)) {
    parameters.append("s", key);
    if (taken.length && parameters.toString().length > URL_BYTES_MAX) {
      parameters.delete("s", key);
      break;
    }
    taken.push(key);
  }
  return { taken, parameters };
}

// "" where the sensor writes as it uses to. usual_ms: of its curve, where that is known.
// heard_ms: when its device last sent anything. offline_ms: when its device was reported offline.
export function silence({ time_ms, future_ms, heard_ms, silent_ms, offline_ms, text, kind }, usual_ms, now) {
  if (offline_ms) return `offline since ${format.since(offline_ms, now)}`;
  const age = now - (time_ms ?? future_ms ?? now);
  if (age < -AHEAD_MS) return `in ${format.age(-age)}: wrong\u00a0clock?`;
  // Text is often sent only when it changes.
  if (text !== undefined) return "";
  const usual = usual_ms ? Math.min(Math.max(SILENT_AFTER * usual_ms, SILENT_MS_MIN), DAY_MS) : DAY_MS;
  // So is a state. It counts as silent only if its whole device has been, for a day.
  const isSilent = kind === "state" && !silent_ms ? now - (heard_ms ?? time_ms) > DAY_MS : age > (silent_ms ?? usual);
  return isSilent ? `silent for ${format.age(age)}` : "";
}

// Whether the word of a state says that something is going on.
export const isActive = (word) => /^(open|on|wet|leak|detected|motion|occupied|unlocked|smoke|running)$/i.test(word);

// The beginning of the day, in the browser's zone.
export const midnight = (now_ms) => new Date(now_ms).setHours(0, 0, 0, 0);

// What a meter has counted today, or null if that is not known. today: as /api/v1/curves had it some minutes ago.
// A small rise since then is added. Anything else may be a restart or a glitch, which only the node can tell.
export function countedToday({ kind, value, text }, today, now_ms) {
  if (kind !== "meter" || text !== undefined || today?.begin_ms !== midnight(now_ms)) return null;
  const rise = today.last === null ? 0 : value - today.last;
  return today.increase + (rise > 0 && rise <= today.last / 10 ? rise : 0);
}

// Whether a chart's readings are all 0 or 1, as those of a door.
export const isSwitch = ({ step_ms: step, values, min, max }) =>
  (step ? [...min, ...max] : values).every((each) => each === null || each === 0 || each === 1);
