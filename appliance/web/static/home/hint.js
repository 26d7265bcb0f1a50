// A hint on a card: discovery has shown a rename or a new unit, and one tap applies the correction that fits.

import { call } from "../call.js";
import * as format from "../format.js";
import { reloadIfOutdated } from "../outdated.js";
import { isOwner } from "../session.js";
import { confirm } from "../ui/dialogs.js";
import { sentence } from "../ui/forms.js";
import { Button, toast } from "../ui/parts.js";
import { html } from "../ui/preact.js";

/**
 * Offer the history of a replaced device for the values that its successor began to send later.
 * @param {{ offer: import("#api").JoinOffer, onChange: () => unknown }} props
 */
export function JoinHint({ offer, onChange }) {
  async function join() {
    const { joinHistory } = await import("./replace.js").catch(reloadIfOutdated);
    if (await joinHistory(offer)) await onChange();
  }
  return html`<div class="change-hint">
    <p><strong>New since the replacement: ${format.list(offer.names)}.</strong> The earlier readings are still with the old device.</p>
    ${isOwner() && html`<div class="actions"><${Button} class="primary" onPress=${join}>Join the history<//></div>`}
  </div>`;
}

/** @param {{ change: import("#api").DeviceChangeRow, onChange: () => unknown }} props */
export function Hint({
  change: { id, kind, state, device, old_device, text, can_apply, limits, is_left_behind },
  onChange,
}) {
  if (is_left_behind)
    return html`<div class="change-hint"><p><strong>${text}.</strong> These values are no longer updated.</p></div>`;
  const isHint = state === "hint";
  async function apply(convert_alarms = false) {
    const { notes } = await call("DeviceChangeService/ApplyDeviceChange", { id: `${id}`, convert_alarms });
    toast(notes.length ? `Done: ${notes.join("; ")}.` : "Done. The device's page can undo it.");
    await onChange();
  }
  /** Ask first if a policy keeps the renamed device's readings less long. */
  async function join() {
    const replacement = { old_device, new_device: device };
    const warnings = (await call("DeviceChangeService/PreviewReplacement", { replacement })).plan?.warnings ?? [];
    if (!warnings.length) return apply();
    const options = { action: "Join them anyway", look: "primary", onConfirm: () => apply() };
    await confirm("Join them?", warnings.map(sentence).join(" "), options);
  }
  async function dismiss() {
    await call("DeviceChangeService/UndoDeviceChange", { id: `${id}`, only_hint: isHint });
    await onChange();
  }
  const [outcome, action] = !isHint
    ? ["That is unfinished.", "Finish"]
    : kind === "unit"
      ? ["Earlier readings still have the old unit.", limits.length ? "Convert readings only" : "Convert them"]
      : [can_apply ? "Its earlier readings are on the old tile." : "So these histories are mixed.", "Join them"];
  const offers = limits.map((limit) => `${limit.alarm} from ${limit.old} to ${limit.new}`).join(", ");
  const both = html`<${Button} class="primary" onPress=${() => apply(true)}>Convert readings and alarms<//>`;
  const buttons = html`<div class="actions">
    <${Button} class="quiet" onPress=${dismiss}>${isHint ? "Dismiss" : "Undo"}<//>
    ${can_apply && html`<${Button} class=${offers ? "" : "primary"} onPress=${() => (isHint && old_device ? join() : apply())}>${action}<//>`}
    ${Boolean(offers) && both}
  </div>`;
  return html`<div class="change-hint">
    <p><strong>${text}.</strong> ${outcome}</p>
    ${Boolean(offers) && html`<p class="hint">Limits of alarms would change: ${offers}.</p>`}
    ${isOwner() && buttons}
  </div>`;
}
