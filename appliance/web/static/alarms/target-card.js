// The card of a target: where it sends, whether that works, and the buttons to edit, test and delete it.

import { call } from "../call.js";
import { counted } from "../format.js";
import { isOwner } from "../session.js";
import { confirm, Dialog, openDialog } from "../ui/dialogs.js";
import { Button, classes } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";
import { warningsOf } from "../ui/warnings.js";
import { isSet, timeText } from "./numbers.js";
import { editTarget, sameTarget, testTarget } from "./target-form.js";
import { KINDS } from "./target-kinds.js";

/** @import { AlarmsAnswer, Proto } from "#api" */

/** @param {{ target: Proto.AlarmTargetState, all: AlarmsAnswer, onChange: () => unknown }} props */
export function TargetCard({ target, all, onChange }) {
  const { name } = target;
  // Why the test failed. Empty if it was sent, and null if there is none.
  const [reason, setReason] = useState(/** @type {string | null} */ (null));
  function edit() {
    setReason(null);
    return editTarget(target).then(onChange);
  }
  function test() {
    setReason(null);
    return testTarget(name).then(setReason);
  }
  const details = [
    target.address,
    isSet(target.heartbeat_nano) && `heartbeat every ${timeText(target.heartbeat_nano)}`,
    target.no_node_problems && "not notified of node problems",
    target.waiting_count > 0 && `${counted(target.waiting_count, "notification")} waiting`,
  ];
  const result = reason ? `The test failed: ${reason}` : "Sent. Look whether it came.";
  const actions = html`<div class="item-actions">
    <${Button} aria-label="Edit ${name}" onPress=${edit}>Edit<//>
    <${Button} aria-label="Send a test to ${name}" onPress=${test}>Send a test<//>
    <${Button} aria-label="Delete ${name}" onPress=${() => remove(target, all).then(onChange)}>Delete<//>
  </div>`;
  return html`<li class="card item">
    <header><h3>${name}</h3><span class="pill">${KINDS[target.kind]?.title ?? target.kind}</span></header>
    <p class="hint">${details.filter(Boolean).join(" · ")}</p>
    <p class="result error">${target.failure && `The last notification failed: ${target.failure}`}</p>
    <p class=${classes("result", reason && "error")} role="status">${reason !== null && result}</p>
    ${isOwner() && actions}
  </li>`;
}

/** @param {Proto.AlarmTargetState} target @param {AlarmsAnswer} all */
async function remove(target, { alarms }) {
  const { name } = target;
  const users = alarms
    .filter(({ alarm }) => [...alarm.to, ...alarm.then].includes(name))
    .map(({ alarm }) => alarm.name);
  if (users.length)
    return openDialog(html`<${Dialog} title="${name} is in use">
      <p>These alarms name this target: ${users.join(", ")}. Edit them first, and choose other targets under More options.</p>
    <//>`);
  const warnings = await warningsOf({ delete_alarm_target: name });
  const onConfirm = () => call("LocalService/DeleteAlarmTarget", { name });
  return confirm(`Delete ${name}?`, "It gets no more notifications.", {
    onConfirm,
    premise: sameTarget(target),
    warnings,
  });
}
