// Further machines: the line that lets one join, and which of them vote.

import { CallError, call, millisecondsOf } from "../call.js";
import { askStanding, rolesOf } from "../cluster/members.js";
import { shellCommand } from "../shell.js";
import { list, since } from "../format.js";
import { live, useLive } from "../live.js";
import { confirm } from "../ui/dialogs.js";
import { Button, Card, Copyable, ErrorLine } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";

/** @import { Proto } from "#api" */

// A cluster of three needs two more Pis.
const INVITE_USES = 2;
const NOT_OPEN =
  "This cluster is not open to other machines, so no Pi can join it. On an installed node, “sudo raftberry invite” " +
  "opens it. A trial with “raftberry dev”, or a cluster without encryption, takes no Pi this way.";

/** @param {string} voter @param {string} copy */
const promiseOf = (voter, copy) =>
  `A reading counts as stored when it is on one disk, that of ${voter}, and ${copy} follows closely. ` +
  `While the replica is off, ${voter} keeps working. If ${voter} dies, one command lets the replica take over with all that it has.`;

/** @param {{ uses?: number, copy?: boolean, replace?: string }} request */
export async function createInvite(request) {
  try {
    return await call("AccessService/CreateInvite", request);
  } catch (failure) {
    // The node's own words are for the command line.
    const isRefused = failure instanceof CallError && failure.reason === "CONDITION_FAILED";
    throw isRefused && !live.statusOf(live.own)?.secured ? new Error(NOT_OPEN) : failure;
  }
}

export function JoinCard() {
  const { voters, copies } = rolesOf(useLive());
  const [made, setMade] = useState(/** @type {Proto.CreateInviteResponse | null} */ (null));
  const [error, setError] = useState("");
  /** @param {string} label @param {() => unknown} onPress */
  const button = (label, onPress) => html`<${Button} key=${label} onPress=${onPress} onError=${setError}>${label}<//>`;
  const invite = async (/** @type {boolean} */ copy) =>
    setMade(await createInvite(copy ? { copy } : { uses: INVITE_USES }));
  const count = live.names().length;
  const hasOnlyCopies = voters.length === 1 && copies.length > 0;
  const mayAllVote = copies.length > 0 && count >= 3;
  const hasTwoVoters = voters.length === 2 && count === 2;
  // A third machine that joined with a vote would make two voters, so it waits as a copy until all get theirs.
  const join = button("Show the line to join", () => invite(hasOnlyCopies));
  return html`<${Card} title="Add a Pi">
    <div class="form">
      ${hasOnlyCopies && html`<p>${promiseOf(voters[0], `the replica on ${list(copies)}`)}</p>`}
      <p>With three Pis that vote, readings are stored and alarms fire even when one of them fails.</p>
      ${hasTwoVoters && html`<p>Two that vote are worse than one: if either stops, nothing is stored. Add a third, or make one a replica.</p>`}
      ${count === 1 && html`<p class="hint">Only one more machine, such as a NAS? Make it a replica: two that vote stop when either does.</p>`}
      ${made && joinLines(made)}
      ${made?.copy && count === 1 && html`<p class="hint">${promiseOf(live.own, "the replica")}</p>`}
      <${ErrorLine} error=${error} />
      <div class="actions">
        ${count === 1 && button("Show the line for a replica", () => invite(true))}
        ${hasTwoVoters && voters.map((name) => button(`Make ${name} a replica`, () => demote(name, voters)))}
        ${mayAllVote && button(`Let all ${count} vote`, () => call("ClusterService/PromoteMember", { all: true }))}
        ${join}
      </div>
    </div>
  <//>`;
}

/** @param {string} member @param {string[]} voters */
function demote(member, voters) {
  const text = promiseOf(list(voters.filter((name) => name !== member)), member);
  const onConfirm = () => call("ClusterService/DemoteMember", { member });
  const present = async () => (await askStanding(member)).voters;
  const premise = { what: "A voter", shown: [...voters].sort(), present };
  const options = { action: "Make it a replica", look: "primary", onConfirm, premise };
  return confirm(`Make ${member} a replica?`, text, options);
}

/** @param {Proto.CreateInviteResponse} made */
export function joinLines({ host, invite, expires_unix_nano, copy, replaced_name }) {
  // sudo would drop a variable of the shell, and the node would found a cluster of its own.
  const forContainer = `${shellCommand("echo", [`RAFTBERRY_JOIN=${host} ${invite}`])} >> .env && sudo docker compose up -d`;
  const end = since(millisecondsOf(expires_unix_nano));
  const hint = replaced_name
    ? `It is good until ${end}. The new machine may have the old one's host name and address.`
    : `It is good for ${copy ? "one replica" : "two Pis"}, until ${end}. Give each machine its own host name first.`;
  return html`<${Copyable} label="On a new Pi, once the packages are installed"
      text=${shellCommand("sudo raftberry join", [host, invite])} />
    <${Copyable} label="Or from the sources, in ~/raftberry"
      text=${shellCommand("sudo raftberry/script/install", [], ["--join", host, invite])} />
    ${copy && html`<${Copyable} label="As a container, in raftberry/packaging/container" text=${forContainer} />`}
    <p class="hint">${hint}</p>`;
}
