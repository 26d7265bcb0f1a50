// A series that fires, as Home and the page Alarms show it: its link, since when it fires, and its button to mute.

import { call, get } from "../call.js";
import * as format from "../format.js";
import { chartLink, keyOf, silenceOf } from "../series.js";
import { useAnswer } from "../ui/hooks.js";
import { Button } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";
import { timeText } from "./numbers.js";

/** @import { FiringSeries, Proto } from "#api" */

export const FIRING_SHOWN = 5;
const ASK_EVERY_MS = 10_000;

/** Follow the alarms that fire. @param {unknown[]} [inputs] a change asks again at once */
export const useFiring = (inputs) => useAnswer(() => get("/api/v1/ringing"), inputs, { every_ms: ASK_EVERY_MS });

/**
 * A silence has no metric, and leads to all series of its sensor, or of its device behind a bridge.
 * @param {{ sensor: string, metric: string }} series
 */
export const linkTo = (series) =>
  /^(ZbReceived\.[^.]+)?$/.test(series.metric)
    ? `#/sensors?${new URLSearchParams({ q: `${series.sensor} ${series.metric}`.trim() })}`
    : chartLink(keyOf(series));

/** Return the mark of a firing value whose sensor has since died, or "". @param {FiringSeries} series @param {number} now */
export const silenceMark = (series, now) => (series.silence ? ` ⚠\u00a0${silenceOf(series, now)}` : "");

/** @param {FiringSeries} series @param {number} now */
export const sinceText = ({ since_ms }, now) =>
  `since ${format.since(since_ms, now)} (${format.age(Math.max(now - since_ms, 0))})`;

/**
 * Return what a value is while it is bad: `above -10 °C`, `open`, `not "shut"`.
 * @param {Proto.Alarm} alarm @param {import("#api").AlarmWording} wording
 */
export function badText(alarm, { limit, is_limit_a_number }) {
  if ("counts_above" in alarm) return `above ${limit} within ${timeText(alarm.within_nano)}`;
  if (is_limit_a_number) return `${"above" in alarm ? "above" : "below"} ${limit}`;
  return "is_not_text" in alarm ? `not ${limit}` : limit;
}

/**
 * Show the button that mutes a series until its alarm is over, or ends that.
 * @param {{ alarm: Proto.Alarm, series: { sensor: string, metric: string, muted: boolean, wording: { title: string } },
 *   onChange: () => unknown, onError?: (text: string) => void }} props
 */
export function MuteButton({ alarm, series: { sensor, metric, muted, wording }, onChange, onError }) {
  const word = muted ? "Unmute" : "Mute";
  const mute = () =>
    call("AlarmService/MuteAlarm", { name: alarm.name, sensor, metric, unmute: muted }).finally(onChange);
  return html`<${Button} aria-label="${word} ${wording.title}" onPress=${mute} onError=${onError}>${word}<//>`;
}

/**
 * Return the first few of a list, and the button that shows the rest.
 * @template T @param {T[]} firing @param {number} count the number of all that fire, also those that the node left out
 */
export function useFirstFiring(firing, count) {
  const [isOpen, setOpen] = useState(false);
  const shown = isOpen ? firing : firing.slice(0, FIRING_SHOWN);
  const more = html`<button type="button" class="quiet" hidden=${count <= shown.length} disabled=${isOpen}
    onClick=${() => setOpen(true)}>${format.count(count - shown.length)} more</button>`;
  return { shown, more };
}
