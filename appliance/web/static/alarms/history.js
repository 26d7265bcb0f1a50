// The history of alarms: one line for each time that a series fired, with who was notified.

import { millisecondsOf } from "../call.js";
import * as format from "../format.js";
import { live } from "../live.js";
import { html, useState } from "../ui/preact.js";
import { isSet, timeText, unbroken } from "./numbers.js";
import { linkTo } from "./firing.js";

/** @import { Proto } from "#api" */

const SHOWN = 10;
const NODES = "[nodes]";
const MARGIN_MS_MIN = 1800e3;
const MINUTE_MS = 60e3;

/** @param {{ episodes: Proto.AlarmEpisode[] }} props */
export function History({ episodes }) {
  const [isOpen, setOpen] = useState(false);
  const listed = isOpen ? episodes : episodes.slice(0, SHOWN);
  const restCount = episodes.length - listed.length;
  return html`<div class="card">
    <p class="muted" hidden=${episodes.length > 0}>No alarm has fired yet.</p>
    <ul class="episodes">${listed.map(line)}</ul>
    <button type="button" class="quiet" hidden=${!restCount}
      onClick=${() => setOpen(true)}>Show ${restCount} more</button>
  </div>`;
}

/** @param {Proto.AlarmEpisode} episode */
function line(episode) {
  const { alarm, ringing: isFiring, text, end_text: ending, reminder_count: reminders, notices } = episode;
  const { begin, end, isOfReadings } = timesOf(episode);
  const until = isFiring ? live.now() : end;
  const chart = linkTo(episode) + (episode.metric && begin && until ? spanAround(begin, until, isOfReadings) : "");
  const hasChart = alarm !== NODES && Boolean(episode.metric);
  const notified = notices.map(
    (each) => html`<span class=${each.failure ? "error" : null}>${noticeText(each)} </span>`,
  );
  return html`<li key=${[alarm, episode.sensor, episode.metric, begin].join("\n")} class=${isFiring ? "bad" : null}>
    <div>
      ${alarm === NODES ? html`<a href="#/cluster">Nodes</a>` : html`<a href=${chart}>${alarm}</a>`}
      <span class="muted">${episodeTime({ begin, end, isOfReadings }, isFiring)}</span>
    </div>
    <p>${hasChart && begin ? "When it fired: " : ""}${unbroken(text)}</p>
    ${ending && ending !== text && html`<p class="muted">${unbroken(ending)}</p>`}
    <p class="hint">
      ${otherTime(episode, isOfReadings)}
      ${notified.length ? notified : "Nobody was notified. "}
      ${reminders > 0 && `${format.counted(reminders, "reminder")}. `}
      ${episode.quiet && "Began in quiet hours. "}
      ${isSet(episode.escalated_unix_nano) && `Escalated ${format.when(millisecondsOf(episode.escalated_unix_nano))}. `}
      ${episode.mutes.length ? episode.mutes.map(muteText) : episode.muted && "Muted. "}
      ${hasChart && html`<a href=${chart}>Show in the chart</a>`}
    </p>
  </li>`;
}

/**
 * Return when an episode began and ended: by its readings' own times, or else by those of the alarm, which fires after
 * its delay and lasts for a minute at least.
 * @param {Proto.AlarmEpisode} episode
 */
function timesOf(episode) {
  const [bad, good] = [episode.bad_from_unix_nano, episode.good_from_unix_nano].map(millisecondsOf);
  if (bad && (good || episode.ringing)) return { begin: bad, end: good, isOfReadings: true };
  const [begin, end] = [episode.began_unix_nano, episode.ended_unix_nano].map(millisecondsOf);
  return { begin, end: begin ? end : good || end, isOfReadings: false };
}

/**
 * If an alarm fired well after its readings turned bad, as for a backlog, return the time that the heading lacks.
 * @param {Proto.AlarmEpisode} episode @param {boolean} isOfReadings
 */
function otherTime(episode, isOfReadings) {
  const [bad, fired] = [episode.bad_from_unix_nano, episode.began_unix_nano].map(millisecondsOf);
  if (!bad || fired - bad < MINUTE_MS) return "";
  return isOfReadings ? `Fired ${format.when(fired)}. ` : `Began ${format.when(bad)}. `;
}

/**
 * Return the parameters of a chart that shows the time around an episode.
 * @param {number} begin @param {number} end @param {boolean} isExact
 */
function spanAround(begin, end, isExact) {
  const margin = Math.max(end - begin, isExact ? 1000 : MARGIN_MS_MIN);
  return `&span=${Math.round(end - begin + 2 * margin)}&end=${Math.round(end + margin)}`;
}

/**
 * Return when an episode began, and for how long its readings were bad, or else its alarm fired.
 * @param {ReturnType<typeof timesOf>} times @param {boolean} isFiring
 */
function episodeTime({ begin, end, isOfReadings }, isFiring) {
  if (!begin) return end ? `Ended ${format.when(end)}` : "Earlier";
  if (isFiring) return `Since ${format.when(begin)}`;
  if (!end) return format.when(begin);
  const length_ms = Math.round(Math.max(end - begin, 0));
  const length = length_ms < 1000 ? `${length_ms} ms` : format.duration(Math.round(length_ms / 1000));
  return `${format.when(begin)}, ${isOfReadings ? "over after" : "fired for"} ${length}`;
}

/** @param {Proto.AlarmMute} mute */
function muteText({ caller, time_unix_nano, for_nano }) {
  const who =
    caller === "local" ? "a command on a node" : caller.replace(/^login:/, "").replace(/^token:/, "the token ");
  const span = isSet(for_nano) ? ` for ${timeText(for_nano)}` : "";
  return html`Muted${span} by <bdi>${who}</bdi>, ${format.when(millisecondsOf(time_unix_nano))}. `;
}

/** @param {Proto.AlarmNotice} notice */
function noticeText({ target, outcome, failure }) {
  if (outcome === "OUTCOME_SENT") return failure ? `Sent to ${target}, but ${failure}.` : `Sent to ${target}.`;
  // Notifications wait for a pause between messages, which is no failure.
  if (outcome === "OUTCOME_WAITING" && !failure) return `Waiting to be sent to ${target}.`;
  return `${outcome === "OUTCOME_WAITING" ? "Still trying to" : "Could not"} send to ${target}${failure && `: ${failure}`}.`;
}
