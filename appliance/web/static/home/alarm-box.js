// @ts-nocheck
// The alarms that ring, on top of Home: what, since when, and a button that mutes.

import { h, setClass, setText } from "../dom.js";
import * as format from "../format.js";
import { chartLink } from "../series.js";

const list = new Intl.ListFormat("en");

const SHOWN = 5;
const LIMIT_DIGITS = 6;
const UNTIL_OVER = 0;
const UNMUTE = -1;

const keyOf = ({ alarm, sensor, metric }) => `${alarm}\n${sensor}\n${metric}`;
const nameOf = ({ title }) => title;

function valueOf(alarm) {
  if (alarm.value_text !== null) return alarm.value_text;
  return alarm.value === null ? "" : format.newest({ ...alarm, text: undefined });
}

function sentence(alarm, now) {
  const since = `since ${format.since(alarm.since_ms, now)} (${format.age(Math.max(now - alarm.since_ms, 0))})`;
  if (alarm.condition === "silent") {
    if (alarm.phase === "never_heard") return `has no readings, watched ${since}`;
    return alarm.phase === "recovering" ? "sends again" : `silent ${since}`;
  }
  // The text of `is` and the word of a state stand before this sentence already, as the value.
  if ((alarm.condition === "is" || alarm.bad_word) && alarm.phase === "bad") return since;
  const limit = () => format.described(alarm.limit, { unit: alarm.unit }, LIMIT_DIGITS);
  const beyond =
    alarm.limit_text === null
      ? (alarm.bad_word ?? `${alarm.condition} ${limit()}`)
      : `${alarm.condition === "is" ? "" : "not "}${alarm.limit_text}`;
  if (alarm.phase === "recovering") return `was ${beyond}, good again ${since}`;
  return alarm.phase === "was_bad" ? `was ${beyond}, not good ${since}` : `${beyond} ${since}`;
}

export class AlarmBox {
  // onChange: called after an alarm was muted.
  constructor(onChange) {
    this.onChange = onChange;
    this.rows = new Map();
    this.known = null;
    this.isOpen = false;
    this.list = h("ul", {});
    this.more = h("button", { type: "button", class: "quiet", onclick: () => this.open() });
    this.error = h("p", { class: "error", role: "alert" });
    this.said = h("p", { class: "sr", role: "status" });
    this.box = h(
      "section",
      { class: "card ringing", "aria-label": "Alarms", hidden: true },
      this.list,
      this.more,
      this.error,
    );
    this.unreached = h("span", {});
    const why = h("a", { href: "#/alarms" }, "See why");
    this.notice = h("p", { class: "notice unreached", hidden: true }, this.unreached, " ", why);
    this.element = h("div", {}, this.box, this.notice, this.said);
  }

  open() {
    this.isOpen = true;
    this.show(this.answer);
  }

  show(answer) {
    this.answer = answer;
    const { alarms, alarm_count: count, now_ms: now, may_mute: mayMute } = answer;
    this.announce(alarms);
    this.notice.hidden = !answer.failing_targets.length;
    setText(this.unreached, `Alarms do not reach ${list.format(answer.failing_targets.map((name) => `“${name}”`))}.`);
    const shown = this.isOpen ? alarms : alarms.slice(0, SHOWN);
    const keys = new Set(shown.map(keyOf));
    for (const [key, row] of this.rows) {
      if (keys.has(key)) continue;
      row.element.remove();
      this.rows.delete(key);
    }
    shown.forEach((alarm, place) => {
      const key = keyOf(alarm);
      if (!this.rows.has(key)) this.rows.set(key, this.row());
      const row = this.rows.get(key);
      // Only what is in the wrong place moves: focus would be lost otherwise.
      if (this.list.children[place] !== row.element)
        this.list.insertBefore(row.element, this.list.children[place] ?? null);
      this.update(row, alarm, now, mayMute);
    });
    this.box.hidden = !count && !this.error.textContent;
    this.more.hidden = count <= shown.length;
    this.more.disabled = this.isOpen;
    setText(this.more, `${format.count(count - shown.length)} more`);
  }

  row() {
    const row = {
      name: h("a", {}),
      value: h("strong", {}),
      text: h("span", {}),
      muted: h("span", { class: "pill" }, "muted"),
      alarm: null,
    };
    row.button = h("button", { type: "button", onclick: () => this.mute(row.alarm) });
    row.element = h(
      "li",
      {},
      h("span", { class: "sign", "aria-hidden": "true" }, "▲"),
      h("span", { class: "grow" }, row.name, " ", row.value, " ", row.text),
      row.muted,
      row.button,
    );
    return row;
  }

  update(row, alarm, now, mayMute) {
    row.alarm = alarm;
    setText(row.name, nameOf(alarm));
    const link = alarm.metric
      ? chartLink(`${alarm.sensor}\n${alarm.metric}`)
      : `#/sensors?${new URLSearchParams({ q: alarm.sensor })}`;
    if (row.name.getAttribute("href") !== link) row.name.setAttribute("href", link);
    setText(row.value, valueOf(alarm));
    setText(row.text, sentence(alarm, now));
    row.muted.hidden = !alarm.muted;
    setClass(row.element, `${alarm.phase}${alarm.muted ? " muted" : ""}`);
    row.button.hidden = !mayMute;
    setText(row.button, alarm.muted ? "Unmute" : "Mute");
    row.button.setAttribute("aria-label", `${alarm.muted ? "Unmute" : "Mute"} ${nameOf(alarm)}`);
  }

  // Beginning and end, once each; not what rang before the page was opened.
  announce(alarms) {
    const now = new Map(alarms.map((alarm) => [keyOf(alarm), nameOf(alarm)]));
    const before = this.known;
    this.known = now;
    if (!before) return;
    const begun = [...now].filter(([key]) => !before.has(key)).map(([, name]) => `Alarm: ${name}.`);
    const over = [...before].filter(([key]) => !now.has(key)).map(([, name]) => `Alarm over: ${name}.`);
    if (begun.length || over.length) setText(this.said, [...begun, ...over].slice(0, SHOWN).join(" "));
  }

  async mute({ alarm, sensor, metric, muted }) {
    setText(this.error, "");
    try {
      const answer = await fetch("/api/v1/alarms/mute", {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify({ alarm, sensor, metric, seconds: muted ? UNMUTE : UNTIL_OVER }),
      });
      if (!answer.ok)
        throw new Error((await answer.json().catch(() => ({}))).error ?? `the node answered ${answer.status}`);
    } catch (failure) {
      setText(this.error, `Not ${muted ? "unmuted" : "muted"}: ${failure.message}`);
    }
    this.onChange();
  }
}
