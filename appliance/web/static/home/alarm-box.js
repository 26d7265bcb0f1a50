// The alarms that fire, on top of Home: what, since when, and a button that mutes.

import { limitOf, unbroken } from "../alarms/numbers.js";
import { badText, linkTo, MuteButton, FIRING_SHOWN, silenceMark, sinceText, useFirstFiring } from "../alarms/firing.js";
import { distinct, TYPED_DIGITS } from "../digits.js";
import * as format from "../format.js";
import { keyOf } from "../series.js";
import { classes, ErrorLine } from "../ui/parts.js";
import { html, useLayoutEffect, useRef, useState } from "../ui/preact.js";

/** @import { FiringAlarms, FiringSeries, Proto } from "#api" */

/** @param {[Proto.Alarm, FiringSeries]} firing */
const firingKey = ([{ name }, { sensor, metric }]) => `${name}\n${sensor}\n${metric}`;

/** @param {Proto.Alarm} alarm @param {FiringSeries} series @param {number} now */
function firingSentence(alarm, series, now) {
  const { phase, wording } = series;
  const since = sinceText(series, now);
  if (phase === "never_heard") return `has no readings, watched ${since}`;
  if (alarm.silent_nano) return phase === "recovering" ? "sends again" : `silent ${since}`;
  // The text and the word of a state stand before this sentence already, as the value.
  if (phase === "bad" && !wording.is_limit_a_number && !("is_not_text" in alarm)) return since;
  const number = format.described(limitOf(alarm), { unit: wording.unit }, TYPED_DIGITS);
  const bad = badText(alarm, wording.is_limit_a_number ? { ...wording, limit: unbroken(number) } : wording);
  // A number within the limit need not be good: a probe that fails sends -127.
  if (phase === "recovering" && wording.is_limit_a_number) return `no longer ${bad} ${since}`;
  if (phase === "recovering") return `good again ${since}, after being ${bad}`;
  return phase === "was_bad" ? `not good ${since}, after being ${bad}` : `${bad} ${since}`;
}

/** @param {{ answer?: FiringAlarms, now: number, onChange: () => unknown }} props `onChange` is called after an alarm was muted */
export function AlarmBox({ answer, now, onChange }) {
  const [error, setError] = useState("");
  const { shown, more } = useFirstFiring(answer?.ringing ?? [], answer?.ringing_count ?? 0);
  const failing = answer?.targets.filter(({ failure }) => failure).map(({ name }) => `“${name}”`) ?? [];
  /** @param {[Proto.Alarm, FiringSeries]} firing */
  function line([alarm, series]) {
    const { wording, value, muted } = series;
    const shownValue =
      value === null
        ? series.display_value
        : unbroken(distinct(value, wording, { limits: [limitOf(alarm), alarm.until] }));
    const refuse = (/** @type {string} */ text) => setError(text && `Not ${muted ? "unmuted" : "muted"}: ${text}`);
    const mute = html`<${MuteButton} alarm=${alarm} series=${series} onChange=${onChange} onError=${refuse} />`;
    return html`<li key=${firingKey([alarm, series])} class=${classes(series.phase, muted && "muted")}>
      <span class="sign" aria-hidden="true">▲</span>
      <span class="grow">
        <a href=${linkTo(series)}>${wording.title}</a>${"counts_above" in alarm ? " counted " : " "}
        <strong>${shownValue}</strong>${" "}
        <span>${firingSentence(alarm, series, now)}${silenceMark(series, now)}</span>
      </span>
      ${muted && html`<span class="pill">muted</span>`}
      ${answer?.may_mute && mute}
    </li>`;
  }
  return html`<div>
    <section class="card firing" aria-label="Alarms" hidden=${!shown.length && !error}>
      <ul>${shown.map(line)}</ul>
      ${more}
      <${ErrorLine} error=${error} />
    </section>
    <p class="notice unreached" hidden=${!failing.length}>
      <span>Alarms do not reach ${format.list(failing)}.</span> <a href="#/alarms">See why</a>
    </p>
    <p class="sr" role="status">${useAnnouncement(answer)}</p>
  </div>`;
}

/**
 * Return the latest beginnings and ends, but not what fired before the page was opened.
 * @param {FiringAlarms} [answer]
 */
function useAnnouncement(answer) {
  const known = useRef(/** @type {Map<string, { title: string, count: number }> | null} */ (null));
  const [said, setSaid] = useState(/** @type {string | null} */ (null));
  useLayoutEffect(() => {
    if (!answer) return;
    // Alarms are counted by their series, because one may be renamed while it fires.
    /** @type {NonNullable<typeof known.current>} */
    const now = new Map();
    for (const [, series] of answer.ringing)
      now.set(keyOf(series), { title: series.wording.title, count: (now.get(keyOf(series))?.count ?? 0) + 1 });
    const before = known.current ?? now;
    known.current = now;
    const begun = [...now]
      .filter(([key, { count }]) => count > (before.get(key)?.count ?? 0))
      .map(([, { title }]) => `Alarm: ${title}.`);
    const over = [...before].filter(([key]) => !now.has(key)).map(([, { title }]) => `Alarm over: ${title}.`);
    if (begun.length || over.length) setSaid([...begun, ...over].slice(0, FIRING_SHOWN).join(" "));
  }, [answer]);
  return said;
}
