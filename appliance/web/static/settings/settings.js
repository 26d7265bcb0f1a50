// Settings: what an owner sets once, and the ways to Cluster and Raft.

import { CallError, call, millisecondsOf } from "../call.js";
import { shellWord } from "../connect/programs.js";
import { since } from "../format.js";
import { live } from "../live.js";
import { isOwner } from "../session.js";
import { Button, Card, Copyable, ErrorLine, OwnerNotice } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";
import { LoginsSection, TokensSection } from "./access.js";
import { AddressSection } from "./address.js";
import { BackupCard } from "./backup.js";
import { BrokerSection, UsersSection } from "./broker.js";
import { IgnoredSection } from "./ignored.js";
import { KeepingSection } from "./keeping.js";

/** @import { Proto } from "#api" */

// A cluster of three needs two more Pis.
const INVITE_USES = 2;
const NOT_OPEN =
  "This cluster is not open to other machines, so no Pi can join it. On an installed node, “sudo raftberry invite” " +
  "opens it. A trial with “raftberry dev”, or a cluster without encryption, takes no Pi this way.";

export default function SettingsPage() {
  if (!isOwner())
    return html`<h1>Settings</h1><${OwnerNotice} purpose="see and change the settings" /><${PagesCard} />`;
  return html`<h1>Settings</h1>
    <div class="settings">
      <div><${KeepingSection} /><${BackupCard} /><${JoinCard} /><${AddressSection} /></div>
      <div>
        <${BrokerSection} /><${UsersSection} /><${IgnoredSection} />
        <${TokensSection} /><${LoginsSection} /><${PagesCard} />
      </div>
    </div>`;
}

/**
 * Show a card with one button, and its failure above that.
 * @param {{ title: string, button: string, onPress: () => unknown, children: unknown }} props
 */
function ButtonCard({ title, button, onPress, children }) {
  const [error, setError] = useState("");
  return html`<${Card} title=${title}>
    <div class="form">
      ${children}
      <${ErrorLine} error=${error} />
      <div class="actions"><${Button} onPress=${onPress} onError=${setError}>${button}<//></div>
    </div>
  <//>`;
}

function JoinCard() {
  const [made, setMade] = useState(/** @type {Proto.CreateInviteResponse | null} */ (null));
  async function invite() {
    try {
      setMade(await call("AccessService/CreateInvite", { uses: INVITE_USES }));
    } catch (failure) {
      // The node's own words are for the command line.
      const isRefused = failure instanceof CallError && failure.reason === "CONDITION_FAILED";
      throw isRefused && !live.statusOf(live.own)?.secured ? new Error(NOT_OPEN) : failure;
    }
  }
  return html`<${ButtonCard} title="Add a Pi" button="Show the line to join" onPress=${invite}>
    <p>With three Pis, readings are stored and alarms ring even when one of them fails.</p>
    <p class="hint">Two are worse than one: if either stops, nothing is stored.</p>
    ${made && joinLines(made)}
  <//>`;
}

/** @param {Proto.CreateInviteResponse} made */
function joinLines({ host, invite, expires_unix_nano }) {
  const words = [host, invite].map(shellWord).join(" ");
  const end = since(millisecondsOf(expires_unix_nano));
  return html`<${Copyable} label="On a new Pi, with Raftberry in ~/raftberry"
    text="sudo raftberry/script/install --join ${words}" />
    <${Copyable} label="If it is installed already" text="sudo raftberry join ${words}" />
    <p class="hint">It is good for two Pis, until ${end}. Give each Pi its own host name first.</p>`;
}

const PagesCard = () =>
  html`<${Card} title="Behind the scenes">
    <ul class="items">
      <li><a href="#/cluster"><strong>Cluster</strong><span class="hint">Each node's health, disk and speed</span></a></li>
      <li><a href="#/raft"><strong>Raft</strong><span class="hint">Watch the nodes elect a leader and agree</span></a></li>
    </ul>
  <//>`;
