// @ts-nocheck
// The card of an alarm: its rule, the series that ring, and the buttons to edit, test, mute and delete it.

import { editAlarm } from "./alarm-form.js";
import { call, post } from "../call.js";
import { h, setClass, setText } from "../dom.js";
import { timeField } from "./fields.js";
import * as format from "../format.js";
import { button, confirm, formDialog } from "../forms.js";
import { KeyedList } from "./keyed-list.js";
import { isSet } from "./numbers.js";
import { counted, detailSentences, ringingText, ruleSentence, stateOf } from "./sentences.js";
import { chartLink, keyOf } from "../series.js";
import { isOwner } from "../session.js";
import { testTarget } from "./target-form.js";

const RINGING_SHOWN = 5;
const UNTIL_OVER = 0;
const UNMUTE = -1;

// A silence has no metric, and leads to all series of its sensor.
export const linkTo = ({ sensor, metric }) =>
  metric ? chartLink(keyOf({ sensor, metric })) : `#/sensors?${new URLSearchParams({ q: sensor })}`;

export class AlarmCard {
  // changing(work): returns a function that does the work, and then refreshes the page.
  constructor(changing) {
    this.ringingShown = RINGING_SHOWN;
    this.name = h("h3", {});
    this.pill = h("span", {});
    this.rule = h("p", {});
    this.details = h("p", { class: "hint" });
    this.warning = h("p", { class: "hint warning" });
    this.ringing = new KeyedList({ class: "rings-now" }, keyOf, () => new RingingLine(changing));
    this.more = button(
      "",
      changing(() => (this.ringingShown = Infinity)),
      { look: "quiet" },
    );
    this.result = h("p", { class: "result", role: "status" });
    this.buttons = {
      Edit: button(
        "Edit",
        changing(() => editAlarm({ alarm: this.state.alarm })),
      ),
      Test: button("Test", () => this.test()),
      Mute: button(
        "Mute",
        changing(() => this.mute()),
      ),
      Unmute: button(
        "Unmute",
        changing(() => call("AlarmService/MuteAlarm", { name: this.state.alarm.name, unmute: true })),
      ),
      Delete: button(
        "Delete",
        changing(() => this.delete()),
      ),
    };
    const actions = isOwner() && h("div", { class: "item-actions" }, Object.values(this.buttons));
    const parts = [this.rule, this.details, this.warning, this.ringing.element, this.more, this.result, actions];
    this.element = h("li", {}, h("header", {}, this.name, this.pill), parts);
  }

  // state: an AlarmState. targets: the names of all targets.
  show(state, { targets, now, mayMute }) {
    const { alarm, ringing, muted_nano: muted } = state;
    Object.assign(this, { state, targets });
    const [word, look] = stateOf(state);
    setClass(this.element, `card item ${look}`);
    setText(this.name, alarm.name);
    setText(this.pill, word);
    setClass(this.pill, `pill ${look}`);
    setText(this.rule, ruleSentence(state));
    const mutedUntil = isSet(muted) ? ` Muted for another ${format.duration(Number(muted) / 1e9)}.` : "";
    setText(this.details, detailSentences(state, targets) + mutedUntil);
    setText(this.warning, state.warning);
    const shared = { alarm: alarm.name, now, count: state.ringing_count, mayMute };
    this.ringing.show(ringing.slice(0, this.ringingShown), shared);
    const restCount = state.ringing_count - Math.min(ringing.length, this.ringingShown);
    this.more.hidden = !restCount;
    this.more.disabled = this.ringingShown === Infinity;
    setText(this.more, `${format.count(restCount)} more`);
    const isMuted = word === "Muted";
    this.buttons.Mute.hidden = isMuted;
    this.buttons.Unmute.hidden = !isMuted;
    for (const [text, each] of Object.entries(this.buttons)) each.setAttribute("aria-label", `${text} ${alarm.name}`);
  }

  // Sends a test message to each target that the alarm would tell.
  async test() {
    const { to } = this.state.alarm;
    const names = to.length ? to : this.targets;
    setText(this.result, "");
    const reasons = [];
    for (const name of names) reasons.push(await testTarget(name));
    const said = names.map((name, place) =>
      reasons[place] ? `The test of ${name} failed: ${reasons[place]}.` : `Sent a test to ${name}.`,
    );
    setText(this.result, said.join(" ") || "Nobody would be told: add a target first.");
    setClass(this.result, names.length && !reasons.some(Boolean) ? "result" : "result error");
  }

  mute() {
    const { alarm, ringing } = this.state;
    const time = timeField("Mute for", {
      usual_s: [3600, 8 * 3600, 86400, 7 * 86400],
      least_s: 10,
      none: ringing.length ? "Until it is over" : undefined,
      hint: "A muted alarm sends no messages. If it still rings after the time, one message comes.",
    });
    const onSubmit = () => call("AlarmService/MuteAlarm", { name: alarm.name, for_nano: time.nano });
    return formDialog(`Mute ${alarm.name}`, [time], { submit: "Mute", onSubmit });
  }

  delete() {
    const { alarm, ringing_count: count } = this.state;
    const ends = count ? ` It rings for ${counted(count, "series", "series")}, which ends without a message.` : "";
    const onConfirm = () => call("AlarmService/DeleteAlarm", { name: alarm.name });
    return confirm(`Delete ${alarm.name}?`, `The readings stay.${ends}`, { onConfirm });
  }
}

class RingingLine {
  constructor(changing) {
    this.link = h("a", {});
    this.value = h("bdi", {});
    this.since = h("small", {});
    this.mute = button(
      "",
      changing(() => this.toggle()),
    );
    this.element = h("li", {}, h("span", {}, this.link, " ", h("strong", {}, this.value), this.since), this.mute);
  }

  show(series, { alarm, now, count, mayMute }) {
    Object.assign(this, { series, alarm });
    setText(this.link, series.display_name);
    this.link.href = linkTo(series);
    setText(this.value, series.display_value);
    setText(this.since, ringingText(series, now) + (series.muted ? ", muted" : ""));
    // Muting needs no owner's login. An owner mutes a single series with the alarm's own button.
    this.mute.hidden = isOwner() ? count === 1 : !mayMute;
    setText(this.mute, series.muted ? "Unmute" : "Mute");
    this.mute.setAttribute("aria-label", `${this.mute.textContent} ${series.display_name}`);
  }

  toggle() {
    const { sensor, metric, muted } = this.series;
    return post("/api/v1/alarms/mute", { alarm: this.alarm, sensor, metric, seconds: muted ? UNMUTE : UNTIL_OVER });
  }
}
