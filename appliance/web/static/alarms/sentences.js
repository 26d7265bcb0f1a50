// @ts-nocheck
// Alarms and their history in plain sentences. The messages are those of AlarmService/ListAlarms.

import * as format from "../format.js";
import { isSet, numberText, timeText } from "./numbers.js";

const lists = new Intl.ListFormat("en");

export const isPattern = (text) => /[*?[]/.test(text);
export const isSilence = (alarm) => alarm.silent_nano !== undefined;
export const millisecondsOf = (unix_nano) => Number(unix_nano) / 1e6;
export const counted = (count, one, many = `${one}s`) => `${format.count(count)} ${count === 1 ? one : many}`;

// Keeps a number and its unit on one line.
export const withUnits = (text) => text.replace(/(\d) (?=[°%]|[a-zA-Z³]{1,3}(?:[,.]|$))/g, "$1\u00a0");

function sensorsOf({ sensor }) {
  if (sensor === "*") return "any sensor";
  return isPattern(sensor) ? `any sensor like ${sensor}` : sensor;
}

// Returns the words for what an alarm's globs match.
function subjectOf(alarm) {
  const { sensor, metric } = alarm;
  const sensors = sensorsOf(alarm);
  if (metric === "*") return `any value of ${sensors}`;
  return isPattern(sensor) ? `“${metric}” of ${sensors}` : `${sensor} ${metric}`;
}

// state: an AlarmState.
export function ruleSentence({ alarm, display_name: name, display_condition: condition }) {
  // A pattern goes on watching series that come later, so the name of its only one would mislead.
  if (isSilence(alarm)) {
    const sender = (!isPattern(alarm.sensor) && name) || sensorsOf(alarm);
    const missed = alarm.metric === "*" ? "nothing" : `no “${alarm.metric}”`;
    return `Rings when ${sender} sends ${missed} for ${timeText(alarm.silent_nano)}.`;
  }
  const subject = (!isPattern(alarm.sensor + alarm.metric) && name) || subjectOf(alarm);
  const holds = withUnits(condition.startsWith("is ") ? condition : `is ${condition}`);
  return `Rings when ${subject} ${holds}${isSet(alarm.for_nano) ? ` for ${timeText(alarm.for_nano)}` : ""}.`;
}

// Returns the rest of a rule: its end, its reminders, and its targets. targets: the names of those that exist.
export function detailSentences({ alarm, display_condition: condition, watched_count: count }, targets) {
  const hasUntil = alarm.until !== undefined && alarm.until !== (alarm.above ?? alarm.below);
  // The limit is shown in the series' own unit, unless it was scaled.
  const [, limit, unit] = /^(?:above|below) (\S+)\s(.+)$/.exec(condition) ?? [];
  const ownUnit = Number(limit) === (alarm.above ?? alarm.below) ? `\u00a0${unit}` : "";
  const told = alarm.to.length ? alarm.to.filter((name) => targets.includes(name)) : targets;
  const watched = isSilence(alarm) ? counted(count, "sensor") : counted(count, "series", "series");
  return [
    count > 1 && `Watches ${watched}.`,
    hasUntil && `Good again at ${numberText(alarm.until)}${ownUnit}.`,
    isSet(alarm.repeat_nano) && `Reminds every ${timeText(alarm.repeat_nano)}.`,
    told.length ? `Tells ${lists.format(told)}.` : "Tells nobody.",
  ]
    .filter(Boolean)
    .join(" ");
}

// Returns the word for an alarm's state, and its look.
export function stateOf({ ringing, running_count: pending, muted_nano: muted, watched_count: watched }) {
  if (ringing.some((each) => !each.muted && !each.recovering)) return ["Ringing", "bad"];
  if (ringing.some((each) => !each.muted)) return ["Recovering", "warn"];
  if (ringing.length || isSet(muted)) return ["Muted", ""];
  if (pending) return ["Pending", "warn"];
  return watched ? ["Quiet", "good"] : ["Watches nothing", "warn"];
}

// series: a RingingSeries.
export function ringingText({ since_unix_nano: since, recovering, metric }, now) {
  const time = millisecondsOf(since);
  const when = `since ${format.since(time, now)} (${format.age(Math.max(now - time, 0))})`;
  if (recovering) return `good again ${when}`;
  return metric ? when : `silent ${when}`;
}

// Returns when an episode rang, and for how long.
export function episodeTime({ began_unix_nano: began, ended_unix_nano: ended, ringing }, now) {
  const [begin, end] = [began, ended].map(millisecondsOf);
  if (!begin) return end ? `Ended ${format.since(end, now)}` : "Earlier";
  if (ringing) return `Since ${format.since(begin, now)}`;
  return format.since(begin, now) + (end ? `, for ${format.duration(Math.max(end - begin, 0) / 1000)}` : "");
}

export function noticeText({ target, outcome, failure }) {
  const reason = failure ? `: ${failure}` : "";
  if (outcome === "OUTCOME_SENT") return failure ? `Told ${target}, but ${failure}.` : `Told ${target}.`;
  return outcome === "OUTCOME_WAITING"
    ? `Still trying to tell ${target}${reason}.`
    : `Could not tell ${target}${reason}.`;
}
