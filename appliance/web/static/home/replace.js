// The form that replaces a device, and the list of a device's changes, each of which can be undone.

import { call } from "../call.js";
import * as format from "../format.js";
import { isOwner } from "../session.js";
import { confirm, FormDialog, openDialog } from "../ui/dialogs.js";
import { Checkbox, Field, FieldError, Select, sentence, useForm } from "../ui/forms.js";
import { useAnswer } from "../ui/hooks.js";
import { Button, ErrorLine, toast } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";

/**
 * @import { DeviceChangeRow, Proto } from "#api"
 * @typedef {Proto.ReplacementPlan["unpaired"][number]} PlanSeries
 */

const SEARCH_AFTER_MS = 400;
const CHOICES_MAX = 100;

/** Open the form. Resolve to whether the device was replaced. @param {string} device @param {string} name */
export const replaceDevice = async (device, name) =>
  Boolean(await openDialog(html`<${ReplaceForm} device=${device} name=${name} />`));

/** Open the form for a replacement that is done, to pair the values that came later. @param {import("#api").JoinOffer} offer */
export const joinHistory = async ({ old_device, device }) =>
  Boolean(await openDialog(html`<${ReplaceForm} device=${old_device} successor=${device} />`));

/** @param {PlanSeries} series */
const labelOf = ({ name, unit }) => (unit ? `${name} (${unit})` : name);

/** @param {{ device: string, name?: string, successor?: string }} props `successor` has replaced it already */
function ReplaceForm({ device, name, successor = "" }) {
  const form = useForm(/** @type {import("../ui/forms.js").Values} */ ({ search: "", new_device: successor, at: "" }));
  const { search, new_device, same_meter, at } = form.values;
  /** The new series that the owner has chosen, by the old one. */
  const [chosen, setChosen] = useState(/** @type {Record<string, string>} */ ({}));
  const listed = useAnswer(() => call("DeviceService/ListDevices", { search: `${search}` }), [search], {
    after_ms: SEARCH_AFTER_MS,
  });
  const others = (listed.answer ?? []).flatMap((part) => part.devices).filter((one) => one.device !== device);
  const choices = others
    .filter((one, place) => place < CHOICES_MAX || one.device === new_device)
    .sort((a, b) => format.compareNames(a.name, b.name))
    .map((one) => [
      one.device,
      [one.name, one.room, !one.device.endsWith(one.name) && one.device].filter(Boolean).join(" · "),
    ]);

  const replacement = {
    old_device: device,
    new_device: `${new_device}`,
    pairs: Object.entries(chosen).map(([old_series, new_series]) => ({ old_series, new_series })),
    ...(same_meter === undefined ? {} : { same_meter: Boolean(same_meter) }),
    ...(at ? { at_time_unix_nano: `${new Date(`${at}`).getTime()}000000` } : {}),
  };
  const ask = async () => (new_device ? call("DeviceChangeService/PreviewReplacement", { replacement }) : null);
  const { answer, error, isCurrent } = useAnswer(ask, [replacement]);
  const plan = error ? undefined : answer?.plan;
  async function save() {
    if (!isCurrent) throw new FieldError("new_device", "Wait until the pairs are shown.");
    await call("DeviceChangeService/ReplaceDevice", { replacement });
    toast(successor ? "Joined." : "Replaced. The page of either device can undo it.");
  }

  /** @param {string} note */
  const noteOf = (note) => html`<p key=${note}>${sentence(note)}</p>`;

  const hasMeters = same_meter !== undefined || plan?.pairs.some((pair) => pair.new_meter);
  const choice = html`<p>The new device takes over its history, name, room, pins, alarms and retention. This one is hidden, and keeps its readings.</p>
    ${(others.length > CHOICES_MAX || Boolean(search)) && html`<${Field} name="search" label="Search devices" />`}
    <${Select} name="new_device" label="New device" required choices=${[["", "Choose…"], ...choices]}
      onChange=${() => setChosen({})} />`;
  const [title, submit] = successor ? ["Join the history", "Join"] : [`Replace ${name}`, "Replace"];
  return html`<${FormDialog} title=${title} form=${form} onSubmit=${save} submit=${submit}>
    ${successor ? html`<p>Each new value takes over the history of the old one in its pair.</p>` : choice}
    <${ErrorLine} error=${error ?? listed.error} />
    ${plan && html`<${Pairs} plan=${plan} chosen=${chosen} onChoose=${setChosen} />`}
    ${plan?.notes.map(noteOf)}
    ${
      Boolean(hasMeters) &&
      html`<${Checkbox} name="same_meter" label="It is the same meter"
        hint="Its total continues, so the step between the two devices counts." />`
    }
    ${
      plan &&
      html`<${Field} name="at" type="datetime-local" label="Time of the change"
        hint="Only if the new device was used elsewhere before." />`
    }
  <//>`;
}

/**
 * @param {{ plan: Proto.ReplacementPlan, chosen: Record<string, string>,
 *   onChoose: (chosen: Record<string, string>) => void }} props
 */
function Pairs({ plan: { pairs, unpaired }, chosen, onChoose }) {
  /** @param {Proto.ReplacementPlan["pairs"][number]} pair */
  function row({ old_series: old, new_series, reason, converts, new_meter }) {
    if (!old) return null;
    const { [old.series]: own = "", ...others } = chosen;
    const details = [reason, converts && "old readings are converted", new_meter && "new meter"];
    const detail = details.filter(Boolean).join(", ");
    /** @param {{ currentTarget: HTMLSelectElement }} event */
    const choose = ({ currentTarget: { value } }) => onChoose(value ? { ...others, [old.series]: value } : others);
    const offered = [...(new_series ? [new_series] : []), ...unpaired];
    const choice = html`<select aria-label=${`New series for ${old.name}`} value=${own} onInput=${choose}>
      <option value="">Skip</option>
      ${offered.map((one) => html`<option key=${one.series} value=${one.series}>${labelOf(one)}</option>`)}
    </select>`;
    return html`<li key=${old.series}>
      <div>
        <strong>${labelOf(old)}</strong>${new_series && ` → ${labelOf(new_series)}`}
        <p class="hint">${detail ? sentence(detail) : null}</p>
      </div>
      ${(Boolean(own) || (!new_series && unpaired.length > 0)) && choice}
    </li>`;
  }
  // A row stays in its list when the owner chooses its new series.
  const leftOut = pairs.filter((pair) => !pair.new_series || (pair.old_series?.series ?? "") in chosen);
  const found = pairs.filter((pair) => !leftOut.includes(pair));
  const others = html`<details open=${!found.length || undefined}>
    <summary>${format.counted(leftOut.length, "series", "series")} without a clear pair</summary>
    <ul class="change-list">${leftOut.map(row)}</ul>
  </details>`;
  return html`<ul class="change-list" aria-label="Pairs">${found.map(row)}</ul>${leftOut.length > 0 && others}`;
}

/** @param {{ changes: DeviceChangeRow[], onChange: () => unknown }} props */
export function DoneChanges({ changes, onChange }) {
  /** @param {DeviceChangeRow} change */
  async function undo({ id, text }) {
    async function onConfirm() {
      const { notes } = await call("DeviceChangeService/UndoDeviceChange", { id: `${id}` });
      if (notes.length) toast(notes.map(sentence).join(" "));
    }
    const outcome = `${text}. Readings, names and alarms become as they were before. What you have edited since stays.`;
    if (await confirm("Undo this change?", outcome, { action: "Undo", look: "primary", onConfirm })) await onChange();
  }
  /** @param {DeviceChangeRow} change */
  const row = (change) =>
    html`<li key=${change.id}>
      <div>${change.text}<p class="hint">${format.when(change.time_ms)}</p></div>
      ${isOwner() && html`<${Button} onPress=${() => undo(change)}>Undo<//>`}
    </li>`;
  const done = changes.filter(({ state }) => state === "done");
  return done.length > 0 && html`<h3>Changes</h3><ul class="change-list">${done.map(row)}</ul>`;
}
