// @ts-nocheck
// The page Alarms: all alarms, ringing or quiet, the targets that are told of them, and their history.

import { AlarmCard } from "./alarm-card.js";
import { editAlarm } from "./alarm-form.js";
import { h, setText } from "../dom.js";
import { button, ownerNotice, toast } from "../forms.js";
import { History } from "./history.js";
import { KeyedList } from "./keyed-list.js";
import { getJson } from "../call.js";
import { stateOf } from "./sentences.js";
import { isOwner } from "../session.js";
import { TargetCard } from "./target-card.js";
import { editTarget } from "./target-form.js";

const REFRESH_MS = 3000;
const FIRST = ["Ringing", "Recovering", "Pending"];

export function alarmsPage(root, live, parameters) {
  const page = new AlarmsPage(live);
  root.append(page.element);
  page.refresh();
  const timer = setInterval(() => page.follow(), REFRESH_MS);
  // #/alarms?new=SENSOR%0AMETRIC opens the form, once.
  if (parameters.has("new")) {
    const [sensor, metric] = parameters.get("new").split("\n");
    history.replaceState(null, "", "#/alarms");
    const open = page.changing(() => editAlarm({ series: { sensor, metric } }));
    open().catch((failure) => toast(failure.message, "bad"));
  }
  return () => clearInterval(timer);
}

class AlarmsPage {
  constructor(live) {
    this.live = live;
    this.asked = 0;
    this.changing = (work) => async () => {
      await work();
      await this.refresh();
    };
    this.alarms = new KeyedList(
      { class: "alarm-list" },
      ({ alarm }) => alarm.name,
      () => new AlarmCard(this.changing),
    );
    this.targets = new KeyedList(
      { class: "alarm-list" },
      ({ name }) => name,
      () => new TargetCard(this.changing),
    );
    this.history = new History();
    this.error = h("p", { class: "error", role: "alert" });
    const none = (text) => h("p", { class: "card muted", hidden: true }, text);
    this.noAlarm = none(
      "No alarm yet. An alarm tells you when the freezer gets warm, a battery runs low or a sensor falls silent.",
    );
    this.noTarget = none(
      "Nobody is told of alarms yet. A target is where their messages go: your phone, a mailbox or a chat.",
    );
    const adding = (label, edit, look) =>
      isOwner() &&
      button(
        label,
        this.changing(() => edit()),
        { look },
      );
    const section = (title, add, ...parts) =>
      h("section", { "aria-label": title }, h("div", { class: "section-head" }, h("h2", {}, title), add), parts);
    const head = h("div", { class: "section-head" }, h("h1", {}, "Alarms"), adding("Add alarm", editAlarm, "primary"));
    const notice = !isOwner() && ownerNotice("set alarms and targets");
    this.element = h(
      "div",
      { class: "alarms-page" },
      h("section", { "aria-label": "All alarms" }, head, notice, this.error, this.noAlarm, this.alarms.element),
      section("Who is told", adding("Add target", editTarget), this.noTarget, this.targets.element),
      section("History", null, this.history.element),
    );
  }

  // Never more than a tenth of the node's time.
  follow() {
    if (!document.hidden && !this.isLoading && performance.now() >= this.due_ms) this.refresh();
  }

  async refresh() {
    const mine = (this.asked += 1);
    const begun_ms = performance.now();
    this.isLoading = true;
    const found = await getJson("/api/v1/alarms").catch((failure) => ({ failure }));
    if (mine !== this.asked) return;
    this.isLoading = false;
    this.due_ms = begun_ms + (found.failure ? 0 : 10 * (performance.now() - begun_ms));
    setText(this.error, found.failure ? `The alarms could not be had: ${found.failure.message}` : "");
    if (!found.failure) this.show(found);
  }

  show({ alarms, targets, episodes, may_mute: mayMute }) {
    const now = this.live.now();
    const place = (state) => FIRST.indexOf(stateOf(state)[0]) + 1 || FIRST.length + 1;
    const sorted = [...alarms].sort((a, b) => place(a) - place(b) || a.alarm.name.localeCompare(b.alarm.name));
    this.alarms.show(sorted, { targets: targets.map(({ name }) => name), now, mayMute });
    this.targets.show(targets, { alarms, targetCount: targets.length });
    this.history.show(episodes, now);
    this.noAlarm.hidden = alarms.length > 0;
    this.noTarget.hidden = targets.length > 0;
  }
}
