// The card of an alarm: its rule in sentences, the series that fire, and the buttons to edit, test, mute and delete it.

import { call, get } from "../call.js";
import * as format from "../format.js";
import { live } from "../live.js";
import { keyOf } from "../series.js";
import { isOwner } from "../session.js";
import { confirm, FormDialog, openDialog } from "../ui/dialogs.js";
import { Button, classes } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";
import { warningsOf } from "../ui/warnings.js";
import { editAlarm, watchedText } from "./alarm-form.js";
import { isPattern, TimeField, timeOf, timeValues } from "./fields.js";
import { isSet, limitOf, numberText, timeText, unbroken } from "./numbers.js";
import { badText, linkTo, MuteButton, silenceMark, sinceText, useFirstFiring } from "./firing.js";
import { testTarget } from "./target-form.js";

/** @import { AlarmsAnswer, FiringSeries, Proto, ShownAlarm } from "#api" */

/** Return the word for an alarm's state, its look, and its place in the list. @param {ShownAlarm} shown */
export function stateOf({ ringing: firing, pending_count, muted_ms, watched_count, is_silent, is_blind }) {
  const heard = firing.filter(({ muted }) => !muted);
  if (heard.some(({ phase }) => phase !== "recovering")) return { word: "Firing", look: "bad", rank: 0 };
  if (heard.length) return { word: "Recovering", look: "warn", rank: 1 };
  if (firing.length || muted_ms) return { word: "Muted", look: "", rank: 3, isMuted: true };
  if (pending_count) return { word: "Pending", look: "warn", rank: 2 };
  if (is_blind) return { word: "Cannot fire", look: "warn", rank: 2 };
  if (is_silent) return { word: "Sensor silent", look: "warn", rank: 2 };
  return watched_count ? { word: "Quiet", look: "good", rank: 3 } : { word: "Watches nothing", look: "warn", rank: 3 };
}

/** @param {{ shown: ShownAlarm, all: AlarmsAnswer, onChange: () => unknown }} props */
export function AlarmCard({ shown, all, onChange }) {
  const { alarm, ringing_count: count } = shown;
  const { word, look, isMuted } = stateOf(shown);
  const [result, setResult] = useState({ text: "", isBad: false });
  const firing = useFirstFiring(shown.ringing, count);
  const targets = all.targets.map(({ name }) => name);
  // An owner mutes a single series with the alarm's own button.
  const mayMute = isOwner() ? count > 1 : all.may_mute;
  /** @param {FiringSeries} series */
  const line = (series) => html`<li key=${keyOf(series)}>
    <span>
      <a href=${linkTo(series)}>${series.wording.title}</a> <strong><bdi>${series.display_value}</bdi></strong>
      <small>${firingText(series)}</small>
    </span>
    ${mayMute && html`<${MuteButton} alarm=${alarm} series=${series} onChange=${onChange} />`}
  </li>`;
  /** @param {Proto.MutedSeries} series */
  function mutedLine({ sensor, metric, display_name, muted_nano }) {
    const series = { sensor, metric, muted: true, wording: { title: display_name } };
    return html`<li key=${keyOf(series)}>
      <span>
        <a href=${linkTo(series)}>${display_name}</a>
        <small>muted for another ${format.duration(Number(muted_nano) / 1e9)}</small>
      </span>
      ${isOwner() && html`<${MuteButton} alarm=${alarm} series=${series} onChange=${onChange} />`}
    </li>`;
  }
  /** Send a test message to each target that the alarm would notify. */
  async function test() {
    setResult({ text: "", isBad: false });
    const names = alarm.to.length ? [...alarm.to, ...alarm.then] : targets;
    const said = [];
    let isBad = !names.length;
    for (const name of names) {
      const reason = await testTarget(name);
      said.push(reason ? `The test of ${name} failed: ${reason}.` : `Sent a test to ${name}.`);
      isBad ||= Boolean(reason);
    }
    setResult({ text: said.join(" ") || "Nobody would be notified: add a target first.", isBad });
  }
  /** @param {string} text @param {() => Promise<unknown>} work */
  const action = (text, work) =>
    html`<${Button} aria-label="${text} ${alarm.name}" onPress=${() => work().then(onChange)}>${text}<//>`;
  const unmute = () => call("AlarmService/MuteAlarm", { name: alarm.name, unmute: true });
  const actions = html`<div class="item-actions">
    ${action("Edit", () => editAlarm({ alarm }))}
    ${action("Test", test)}
    ${isMuted ? action("Unmute", unmute) : action("Mute", () => mute(shown))}
    ${action("Delete", () => remove(shown))}
  </div>`;
  return html`<li class="card item ${look}">
    <header><h3>${alarm.name}</h3><span class="pill ${look}">${word}</span></header>
    <p>${ruleSentence(shown)}</p>
    <p class="hint">${detailSentences(shown, targets)}</p>
    <p class="hint warning">${shown.warning}</p>
    <ul class="firing-series">${firing.shown.map(line)}${shown.muted_series.map(mutedLine)}</ul>
    ${firing.more}
    <p class=${classes("result", result.isBad && "error")} role="status">${result.text || null}</p>
    ${isOwner() && actions}
  </li>`;
}

/** @param {ShownAlarm} shown */
function mute({ alarm: { name }, ringing: firing }) {
  const usual_s = [3600, 8 * 3600, 86400, 7 * 86400];
  /** @param {Record<string, string>} values */
  const onSubmit = (values) => call("AlarmService/MuteAlarm", { name, for_nano: timeOf(values, "mute") });
  const values = timeValues("mute", firing.length ? "0" : `${usual_s[0] * 1e9}`);
  return openDialog(html`<${FormDialog} title="Mute ${name}" submit="Mute" values=${values} onSubmit=${onSubmit}>
    <${TimeField} name="mute" label="Mute for" usual_s=${usual_s} least_s=${10}
      none=${firing.length && "Until it is over"}
      hint="A muted alarm sends only its end, to those who were told that it fires. If it is still firing after that time, it notifies again." />
  <//>`);
}

/** @param {ShownAlarm} shown */
async function remove({ alarm }) {
  const { name } = alarm;
  const present = async () => (await get("/api/v1/alarms")).alarms.find((each) => each.alarm.name === name)?.alarm;
  const premise = { what: "This alarm", shown: alarm, present };
  const warnings = await warningsOf({ delete_alarm: name });
  const onConfirm = () => call("AlarmService/DeleteAlarm", { name });
  return confirm(`Delete ${name}?`, "The readings stay.", { onConfirm, premise, warnings });
}

/** @param {ShownAlarm} shown */
function ruleSentence({ alarm, wording }) {
  const { sensor, metric } = alarm;
  const matching = isPattern(sensor) ? `any sensor like ${sensor}` : sensor;
  const sensors = sensor === "*" ? "any sensor" : matching;
  // A pattern goes on watching series that come later, so the name of its only one would mislead.
  if (alarm.silent_nano) {
    const sender = (!isPattern(sensor) && wording.title) || sensors;
    return `Fires when ${sender} sends ${metric === "*" ? "nothing" : `no “${metric}”`} for ${timeText(alarm.silent_nano)}.`;
  }
  const named = isPattern(sensor) ? `“${metric}” of ${sensors}` : `${sensor} ${metric}`;
  const subject =
    (!isPattern(sensor + metric) && wording.title) || (metric === "*" ? `any value of ${sensors}` : named);
  const lasting = isSet(alarm.for_nano) ? ` for ${timeText(alarm.for_nano)}` : "";
  return `Fires when ${subject} ${"counts_above" in alarm ? "counts" : "is"} ${unbroken(badText(alarm, wording))}${lasting}.`;
}

/**
 * Return the rest of a rule: its end, its reminders and its targets.
 * @param {ShownAlarm} shown @param {string[]} targets those that exist
 */
function detailSentences({ alarm, wording, watched_count: count, muted_ms }, targets) {
  const { until, quiet } = alarm;
  const unit = wording.unit && `\u00a0${wording.unit}`;
  const notified = alarm.to.length ? alarm.to : targets.filter((name) => !alarm.then.includes(name));
  return [
    count > 1 && `${watchedText(alarm, count)}.`,
    until !== undefined && until !== limitOf(alarm) && `Good again at ${numberText(until)}${unit}.`,
    isSet(alarm.repeat_nano) && `Reminds every ${timeText(alarm.repeat_nano)}.`,
    quiet && `Quiet from ${quiet.start} to ${quiet.end} (${quiet.time_zone}).`,
    alarm.no_silence_notice && "Sends no notice of a silent sensor.",
    notified.length ? `Notifies ${format.list(notified)}.` : `Notifies nobody${alarm.then.length ? " at first" : ""}.`,
    alarm.then.length &&
      `After ${timeText(alarm.after_nano)} without a mute, it notifies ${format.list(alarm.then)} too.`,
    muted_ms && `Muted for another ${format.duration(muted_ms / 1000)}.`,
  ]
    .filter(Boolean)
    .join(" ");
}

/** @param {FiringSeries} series */
function firingText(series) {
  const silent = series.metric ? "" : "silent ";
  const state = series.phase === "recovering" ? "recovering " : silent;
  return `${state}${sinceText(series, live.now())}${series.muted ? ", muted" : ""}${silenceMark(series, live.now())}`;
}
