// @ts-nocheck
// The form that sets a target, and its test message. The node never tells a target's URL, so a change replaces it whole.

import { call } from "../call.js";
import { h, setText } from "../dom.js";
import { checkName, folded, freeName, timeField } from "./fields.js";
import { checkbox, copyable, dialog, field, formDialog, select, toast } from "../forms.js";
import { KINDS } from "./target-kinds.js";

// Sends a test message. Resolves to the reason why that failed, or to "".
export async function testTarget(target) {
  try {
    const { sent, reason } = await call("AlarmService/TestAlarmTarget", { target });
    return sent ? "" : reason || "the receiver gave no reason";
  } catch (failure) {
    return failure.message;
  }
}

// Opens the form, and resolves when it is closed. target: the AlarmTargetState to edit.
export async function editTarget(target) {
  const { targets } = await call("AlarmService/ListAlarms");
  const form = new TargetForm(
    target,
    targets.map(({ name }) => name),
  );
  const untested = h("button", { type: "button" }, "Save");
  let isTested = true;
  untested.addEventListener("click", () => {
    isTested = false;
    untested.form.requestSubmit();
    isTested = true;
  });
  await formDialog(target ? `Edit ${target.name}` : "New target", form.parts, {
    submit: "Save and send a test",
    buttons: [untested],
    onSubmit: () => form.save(isTested),
  });
  if (form.madeUpTopic) await showTopic(form.madeUpTopic);
}

// The owner did not choose this topic, and the node will never tell it.
function showTopic(topic) {
  const hint = "Paste it into the app ntfy. It is a secret, and is not shown again.";
  const done = h("button", { type: "button", class: "primary", onclick: () => opened.close() }, "Done");
  const parts = [copyable("Topic", topic, { hint }), h("div", { class: "actions" }, done)];
  const opened = dialog("Subscribe on your phone", h("div", { class: "form" }, parts));
  return opened.closed;
}

class TargetForm {
  constructor(given, taken) {
    this.given = given;
    this.taken = taken;
    this.isNamed = Boolean(given);
    // The name under which this form has stored its target.
    this.saved = given?.name ?? null;
    const kinds = Object.entries(KINDS).map(([kind, { title }]) => [kind, title]);
    this.kind = select("Send by", kinds, { value: given?.kind, onChange: () => this.showKind() });
    this.about = h("p", { class: "muted" });
    this.ofKind = h("div", { class: "form" });
    this.address = h("div", { class: "form", hidden: Boolean(given) }, this.kind.element, this.about, this.ofKind);
    this.replace = checkbox("Change where it sends to", {
      hint: given && `Now: ${given.address}. The rest is a secret, so you would type all of it again.`,
      onChange: (isOn) => (this.address.hidden = !isOn),
    });
    this.name = field("Name", {
      value: given?.name,
      required: true,
      check: (name) => checkName(name, taken),
      onChange: (name) => (this.isNamed = Boolean(name)),
    });
    this.nodeProblems = checkbox("Also tell it when a node is down, full or damaged", {
      value: !given?.no_node_problems,
    });
    this.heartbeat = timeField("Heartbeat", {
      value: given?.heartbeat_nano,
      usual_s: [300, 900, 3600, 86400],
      least_s: 60,
      none: "None",
      say: (time) => `Every ${time}`,
      hint: "The cluster says so often that it lives. ntfy, Healthchecks or Uptime Kuma then warn when all of it is down.",
    });
    const more = folded("More options", [this.nodeProblems, this.heartbeat], Boolean(given));
    this.parts = given ? [this.replace, this.address, more] : [this.address, this.name, more];
    this.showKind();
  }

  showKind() {
    const { about, fields, name } = KINDS[this.kind.value];
    const make = (label, { choices, ...options }) =>
      choices ? select(label, choices, options) : field(label, options);
    this.fields = fields().map(([key, label, options]) => [key, make(label, options)]);
    this.ofKind.replaceChildren(...this.fields.map(([, each]) => each.element));
    this.topic = new Map(this.fields).get("topic");
    this.offeredTopic = this.topic?.value;
    setText(this.about, about);
    if (!this.isNamed) this.name.value = freeName(name, this.taken);
  }

  // An empty URL keeps the stored one.
  get receiver() {
    if (this.address.hidden) return { kind: "", url: "" };
    const values = this.fields.map(([key, { value, input }]) => [
      key,
      input.type === "password" ? value : value.trim(),
    ]);
    return { kind: this.kind.value, url: KINDS[this.kind.value].url(Object.fromEntries(values)) };
  }

  // A failed test leaves the form open, so that the owner can correct it.
  async save(isTested) {
    const name = this.given?.name ?? this.name.value.trim();
    await call("LocalService/SetAlarmTarget", {
      name,
      ...this.receiver,
      heartbeat_nano: this.heartbeat.nano,
      no_node_problems: !this.nodeProblems.value,
    });
    if (this.saved !== null && this.saved !== name) await call("LocalService/DeleteAlarmTarget", { name: this.saved });
    this.saved = name;
    const isMadeUp = this.kind.value === "ntfy" && !this.address.hidden && this.topic.value === this.offeredTopic;
    this.madeUpTopic = isMadeUp ? this.offeredTopic : "";
    const reason = isTested ? await testTarget(name) : "";
    if (reason) throw new Error(`Saved, but the test failed: ${reason}`);
    // After the dialog has closed, which would take the toast with it.
    setTimeout(() => toast(isTested ? `Sent a test to “${name}”. Look whether it came.` : `Saved “${name}”.`));
  }
}
