// @ts-nocheck
// Settings: what an owner sets once, and the ways to Cluster and Raft.

import { call } from "../call.js";
import { card, milliseconds } from "../connect/parts.js";
import { shellWord } from "../connect/programs.js";
import { h } from "../dom.js";
import { since } from "../format.js";
import { button, copyable, ownerNotice } from "../forms.js";
import { isOwner } from "../session.js";
import { loginsSection, tokensSection } from "./access.js";
import { addressSection } from "./address.js";
import { brokerSection, usersSection } from "./broker.js";
import { keepingSection } from "./keeping.js";
import { actions, section } from "./parts.js";

// A cluster of three needs two more Pis.
const INVITE_USES = 2;
const NOT_OPEN =
  "This cluster is not open to other machines, so no Pi can join it. On an installed node, “sudo raftberry invite” " +
  "opens it. A trial with “raftberry dev”, or a cluster without encryption, takes no Pi this way.";

function backupCard() {
  const error = h("p", { class: "error", role: "alert" });
  async function download() {
    // A download cannot show why it failed. This call fails for the same reasons: no login, or no majority.
    await call("PolicyService/ListPolicies");
    h("a", { href: "/api/v1/backup", download: true, referrerpolicy: "same-origin" }).click();
  }
  const about = h(
    "p",
    {},
    "One file with all readings and settings. It holds the secrets of your alarm targets and your broker, so keep it safe.",
  );
  const back = h("p", { class: "hint" }, h("code", {}, "raftberry restore FILE"), " makes a new cluster from it.");
  return card(
    "Backup",
    h("div", { class: "form" }, about, back, error, actions(button("Download a backup", download, { error }))),
  );
}

function joinCard() {
  const error = h("p", { class: "error", role: "alert" });
  const lines = h("div", { class: "form", hidden: true });
  async function invite() {
    const made = await call("AccessService/CreateInvite", { uses: INVITE_USES }).catch((failure) => {
      // The node's own words are for the command line.
      throw failure.reason === "CONDITION_FAILED" && failure.message.includes("not open")
        ? new Error(NOT_OPEN)
        : failure;
    });
    const words = [made.host, made.invite].map(shellWord).join(" ");
    lines.replaceChildren(
      copyable("On a new Pi, with Raftberry in ~/raftberry", `sudo raftberry/script/install --join ${words}`),
      copyable("If it is installed already", `sudo raftberry join ${words}`),
      h(
        "p",
        { class: "hint" },
        `It is good for two Pis, until ${since(milliseconds(made.expires_unix_nano))}. Give each Pi its own host name first.`,
      ),
    );
    lines.hidden = false;
  }
  const about = h("p", {}, "With three Pis, readings are stored and alarms ring even when one of them fails.");
  return card(
    "Add a Pi",
    h("div", { class: "form" }, about, lines, error, actions(button("Show the line to join", invite, { error }))),
  );
}

function pagesCard() {
  const link = (href, name, about) =>
    h("li", {}, h("a", { href }, h("strong", {}, name), h("span", { class: "hint" }, about)));
  return card(
    "Behind the scenes",
    h(
      "ul",
      { class: "items" },
      link("#/cluster", "Cluster", "Each node's health, disk and speed"),
      link("#/raft", "Raft", "Watch the nodes elect a leader and agree"),
    ),
  );
}

export function settingsPage(root) {
  const column = (...cards) => h("div", {}, ...cards);
  root.append(h("h1", {}, "Settings"));
  if (!isOwner()) return root.append(ownerNotice("see and change the settings"), pagesCard());
  return root.append(
    h(
      "div",
      { class: "settings" },
      column(
        section("Keeping readings", keepingSection),
        backupCard(),
        joinCard(),
        section("Shared address", addressSection),
      ),
      column(
        section("MQTT", brokerSection),
        section("MQTT users", usersSection),
        section("Tokens", tokensSection),
        section("Logins", loginsSection),
        pagesCard(),
      ),
    ),
  );
}
