// @ts-nocheck
// The card of a target: where it sends, whether that works, and the buttons to edit, test and delete it.

import { call } from "../call.js";
import { h, setClass, setText } from "../dom.js";
import { button, confirm, dialog } from "../forms.js";
import { isSet, timeText } from "./numbers.js";
import { counted } from "./sentences.js";
import { isOwner } from "../session.js";
import { editTarget, testTarget } from "./target-form.js";
import { KINDS } from "./target-kinds.js";

export class TargetCard {
  // changing: see AlarmCard.
  constructor(changing) {
    this.name = h("h3", {});
    this.kind = h("span", { class: "pill" });
    this.details = h("p", { class: "hint" });
    this.failure = h("p", { class: "result error" });
    this.result = h("p", { class: "result", role: "status" });
    this.buttons = {
      Edit: button(
        "Edit",
        changing(() => (setText(this.result, ""), editTarget(this.target))),
      ),
      "Send a test to": button("Send a test", () => this.test()),
      Delete: button(
        "Delete",
        changing(() => this.delete()),
      ),
    };
    const actions = isOwner() && h("div", { class: "item-actions" }, Object.values(this.buttons));
    const head = h("header", {}, this.name, this.kind);
    this.element = h("li", { class: "card item" }, head, this.details, this.failure, this.result, actions);
  }

  // target: an AlarmTargetState. alarms: all AlarmStates.
  show(target, { alarms, targetCount }) {
    Object.assign(this, { target, alarms, targetCount });
    setText(this.name, target.name);
    setText(this.kind, KINDS[target.kind]?.title ?? target.kind);
    const details = [
      target.address,
      isSet(target.heartbeat_nano) && `heartbeat every ${timeText(target.heartbeat_nano)}`,
      target.no_node_problems && "not told of problems of nodes",
      target.waiting_count > 0 && `${counted(target.waiting_count, "message")} waiting`,
    ];
    setText(this.details, details.filter(Boolean).join(" · "));
    setText(this.failure, target.failure && `The last message failed: ${target.failure}`);
    for (const [text, each] of Object.entries(this.buttons)) each.setAttribute("aria-label", `${text} ${target.name}`);
  }

  async test() {
    setText(this.result, "");
    const reason = await testTarget(this.target.name);
    setText(this.result, reason ? `The test failed: ${reason}` : "Sent. Look whether it came.");
    setClass(this.result, reason ? "result error" : "result");
  }

  delete() {
    const { name } = this.target;
    const users = this.alarms.map(({ alarm }) => alarm).filter(({ to }) => to.includes(name));
    if (users.length) {
      const advice = "Edit them first, and choose other targets under More options.";
      const text = `These alarms name this target: ${users.map((alarm) => alarm.name).join(", ")}. ${advice}`;
      return dialog(`${name} is in use`, h("p", {}, text)).closed;
    }
    const last = this.targetCount === 1 ? " It is the only target, so nobody would be told of alarms." : "";
    const onConfirm = () => call("LocalService/DeleteAlarmTarget", { name });
    return confirm(`Delete ${name}?`, `Messages that wait for it are not sent any more.${last}`, { onConfirm });
  }
}
