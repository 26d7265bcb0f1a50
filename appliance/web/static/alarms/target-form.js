// The form that sets a target, and its test message. The node never tells a target's URL, so a change replaces it whole.

import { call, refuseStale } from "../call.js";
import { FormDialog, openDialog, showOnce } from "../ui/dialogs.js";
import { Checkbox, FieldError, Select, useForm } from "../ui/forms.js";
import { Copyable, toast } from "../ui/parts.js";
import { html, useRef, useState } from "../ui/preact.js";
import { Folded, freeName, NameField, TimeField, timeOf, timeValues } from "./fields.js";
import { KINDS, kindValues, randomTopic, urlOf } from "./target-kinds.js";

/**
 * @import { Proto } from "#api"
 * @typedef {{ name?: string, madeUpTopic?: string }} SavedTarget what a form has stored, even if it is then cancelled
 */

/**
 * Send a test message. Resolve to the reason why that failed, or to "".
 * @param {string} target @returns {Promise<string>}
 */
export const testTarget = (target) =>
  call("AlarmService/TestAlarmTarget", { target }).then(
    ({ sent, reason }) => (sent ? "" : reason || "the receiver gave no reason"),
    (failure) => failure.message,
  );

/** @param {Proto.AlarmTargetState} [target] */
const settingOf = (target) => target && [target.kind, target.address, target.heartbeat_nano, target.no_node_problems];

/** @param {string} name */
const findTarget = async (name) => (await call("AlarmService/ListAlarms")).targets.find((each) => each.name === name);

/** Return the premise that a target is as it was shown. @param {Proto.AlarmTargetState} target */
export const sameTarget = (target) => ({
  what: "This target",
  shown: settingOf(target),
  present: () => findTarget(target.name).then(settingOf),
});

/** Open the form, and resolve when it is closed. @param {Proto.AlarmTargetState} [target] the one to edit */
export async function editTarget(target) {
  const taken = (await call("AlarmService/ListAlarms")).targets.map(({ name }) => name);
  /** @type {SavedTarget} */
  const saved = { name: target?.name };
  await openDialog(html`<${TargetForm} target=${target} taken=${taken} saved=${saved} />`);
  if (!saved.madeUpTopic) return;
  // The owner did not choose this topic, and the node will never tell it.
  const hint = "Paste it into the app ntfy. It is a secret, and is not shown again.";
  await showOnce("Subscribe on your phone", html`<${Copyable} label="Topic" text=${saved.madeUpTopic} hint=${hint} />`);
}

/** @param {{ target?: Proto.AlarmTargetState, taken: string[], saved: SavedTarget }} props */
function TargetForm({ target, taken, saved }) {
  const [topic] = useState(randomTopic);
  /** @type {import("./fields.js").Values} */
  const first = {
    name: "",
    ...kindValues(target && target.kind in KINDS ? target.kind : "ntfy", topic),
    has_address: !target,
    node_problems: !target?.no_node_problems,
    ...timeValues("heartbeat", target?.heartbeat_nano),
  };
  const form = useForm(first);
  const { values } = form;
  const kind = KINDS[values.kind];
  const wantsTest = useRef(true);
  const known = useRef(target);

  /** A failed test leaves the form open, so that the owner can correct it. */
  async function save() {
    const isTested = wantsTest.current;
    const name = target?.name ?? values.name.trim();
    const present = await findTarget(name);
    if (saved.name === name) refuseStale("This target", settingOf(known.current), settingOf(present));
    else if (present) throw new FieldError("name", "A target of this name was made meanwhile.");
    await call("LocalService/SetAlarmTarget", {
      name,
      // Without a URL, the stored one stays.
      ...(values.has_address && { kind: values.kind, url: urlOf(values) }),
      heartbeat_nano: timeOf(values, "heartbeat"),
      no_node_problems: !values.node_problems,
    });
    if (saved.name && saved.name !== name) await call("LocalService/DeleteAlarmTarget", { name: saved.name });
    saved.name = name;
    known.current = await findTarget(name);
    saved.madeUpTopic = values.has_address && values.topic === topic ? topic : "";
    const reason = isTested ? await testTarget(name) : "";
    if (reason) throw new Error(`Saved, but the test failed: ${reason}`);
    toast(isTested ? `Sent a test to “${name}”. Look whether it came.` : `Saved “${name}”.`);
  }

  /** @param {{ currentTarget: HTMLButtonElement }} event */
  function saveUntested({ currentTarget }) {
    wantsTest.current = false;
    currentTarget.form?.requestSubmit();
    wantsTest.current = true;
  }

  const replace = html`<${Checkbox} name="has_address" label="Change where it sends to"
    hint="Now: ${target?.address}. The rest is a secret, so you would type all of it again." />`;
  return html`<${FormDialog} title=${target ? `Edit ${target.name}` : "New target"} form=${form} onSubmit=${save}
    submit="Save and send a test" buttons=${html`<button type="button" onClick=${saveUntested}>Save</button>`}>
    ${target && replace}
    <div class="form" hidden=${!values.has_address}>
      <${Select} name="kind" label="Send by" choices=${Object.entries(KINDS).map(([key, { title }]) => [key, title])}
        onChange=${(/** @type {string} */ chosen) => form.set(kindValues(chosen, topic))} />
      <p class="muted">${kind.about}</p>
      <div class="form"><${kind.Fields} /></div>
    </div>
    ${
      !target &&
      html`<${NameField} taken=${taken} suggested=${freeName(kind.name, taken)} />
      <p class="muted">Of the alarms that fire already, it gets only the reminders and the end.</p>`
    }
    <${Folded} title="More options" open=${Boolean(target)}>
      <${Checkbox} name="node_problems" label="Also notify it when a node is down, full or corrupt" />
      <${TimeField} name="heartbeat" label="Heartbeat" usual_s=${[300, 900, 3600, 86400]}
        least_s=${60} none="None" prefix="Every "
        hint="A regular message that says the cluster is up. ntfy, Healthchecks or Uptime Kuma 2 warn you when it stops coming." />
    <//>
  <//>`;
}
