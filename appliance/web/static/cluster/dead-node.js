// What an owner can do about a member that is not heard: replace it, or remove it for good.

import { call } from "../call.js";
import { createInvite, joinLines } from "../settings/join.js";
import { confirm, showOnce } from "../ui/dialogs.js";
import { Button } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { warningsOf } from "../ui/warnings.js";
import { askStanding } from "./members.js";

/** @param {{ name: string }} props */
export const DeadNodeActions = ({ name }) =>
  html`<div class="actions">
    <${Button} class="danger" aria-label="Remove ${name}" onPress=${() => remove(name)}>Remove<//>
    <${Button} class="primary" aria-label="Replace ${name}" onPress=${() => replace(name)}>Replace<//>
  </div>`;

/** @param {string} name */
async function replace(name) {
  const lines = joinLines(await createInvite({ replace: name }));
  const text = `Type one line on the Pi with the new SD card. ${name} is removed when that joins. If ${name} comes back first, it simply stays a member.`;
  await showOnce(`Replace ${name}`, html`<p>${text}</p>${lines}`);
}

/** @param {string} member */
async function remove(member) {
  const present = () => askStanding(member);
  const [standing, warnings] = await Promise.all([present(), warningsOf({ remove_voter: member, is_removal: true })]);
  // It may have come back since its button was drawn.
  const premise = { what: `${member} is back, or a member`, shown: { ...standing, state: "unreachable" }, present };
  const text =
    "It can come back only as a new member, without its data. If a new SD card takes its place, use Replace instead.";
  const onConfirm = () => call("ClusterService/RemoveMember", { member });
  return confirm(`Remove ${member} permanently?`, text, { action: "Remove", onConfirm, premise, warnings });
}
