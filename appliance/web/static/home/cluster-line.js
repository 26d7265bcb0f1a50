// One sentence for the owner of the sensors: are my readings safe?

import { rolesOf, unreachableNames } from "../cluster/members.js";
import { areWritesStored, mayStopWrites, problemsOf } from "../cluster/problems.js";
import * as format from "../format.js";
import { useLive } from "../live.js";
import { session } from "../session.js";
import { html } from "../ui/preact.js";

/** @import { Problem } from "#api" */
/** @import { Live } from "../live.js" */

/** @param {{ onlyProblems?: boolean }} props */
export function ClusterLine({ onlyProblems }) {
  const { text, look = "", link = "#/cluster" } = clusterLine(useLive());
  if (!text) return null;
  if (onlyProblems && look !== "warn" && look !== "bad") return null;
  return html`<a href=${link} class="cluster-line ${look}">${text}</a>`;
}

/** @param {Live} live @returns {{ text: string, look?: "good" | "warn" | "bad", link?: string }} */
export function clusterLine(live) {
  if (!live.own) return { text: "Connecting …" };
  // The frame says that, on every page.
  if (live.isCutOff) return { text: "" };
  const own = live.statusOf(live.own);
  const names = live.names();
  const silent = unreachableNames(live);
  const isAsking = live.isNew && names.some((name) => live.isSilent(name));
  if (!own || (own.has_quorum && isAsking)) return { text: "Asking the nodes …" };
  if (own.role === "quarantined") {
    const text = `${live.own} takes no part, and stores nothing. Tap to see what to do.`;
    return { text, look: "bad", link: "#/cluster" };
  }
  if (own.role === "starting") {
    return { text: `${live.own} is checking its data. Tap to see how far it is.`, look: "warn", link: "#/cluster" };
  }
  const moved = own.problems?.find(({ code }) => code === "moved_cards");
  if (moved) return { text: `No majority: ${fateOfReadings(own)} The ${moved.text}.`, look: "bad" };
  const { voters, copies } = rolesOf(live);
  if (!own.has_quorum && copies.includes(live.own)) {
    if (own.leader) return { text: `This replica is catching up with ${own.leader}.`, look: "warn" };
    if (voters.length === 1) {
      const advice =
        "If only its board is dead, put its SD card into a new one and type “sudo raftberry recover --moved-card” there. " +
        `If it is permanently gone, type “${session.command} recover” on ${live.own}: this replica then takes over.`;
      return { text: `${voters[0]} does not answer: ${fateOfReadings(own)} ${advice}`, look: "bad" };
    }
  }
  if (!own.has_quorum) {
    // The majority ended with the first voter that it could not spare.
    const others = voters.filter((name) => name !== live.own);
    const losses = others.filter((name) => silent.includes(name)).map((name) => live.silentSince(name));
    const begun = losses.sort((a, b) => a - b)[Math.floor(others.length / 2)];
    const when = begun ? ` since ${format.since(begun)}` : "";
    return { text: `No majority${when}: ${fateOfReadings(own)} You see what ${live.own} had then.`, look: "bad" };
  }
  const problems = problemsOf(live);
  // The line has its own words for the hints about nodes, and a device's tile shows the others.
  const [worst, ...others] = problems.filter(({ severity }) => severity !== "hint");
  if (worst) {
    const count = others.length ? `${others.length + 1} problems: ${worst.sentence} …` : `1 problem: ${worst.sentence}`;
    // A silent node is always named. Beside it, only a problem that may stop writes is told.
    const isOneDisk = voters.length === 1 && names.length - silent.length === 1;
    const comfort = `Readings are still stored${isOneDisk ? `, on ${voters[0]} only` : ""}.`;
    const sentences = silent.length
      ? [silenceOf(live, silent), mayStopWrites(worst) && count, areWritesStored(live) && comfort]
      : [count];
    const link = ["shared_address", "address_conflict"].includes(worst.code ?? "") ? "#/settings" : "#/cluster";
    return { text: sentences.filter(Boolean).join(" "), look: worst.stops_writes ? "bad" : "warn", link };
  }
  if (problems.some(({ code }) => code === "two_voters")) {
    const text = `Two Pis are worse than one: if either stops, nothing is stored. ${copies.length ? "Let the replica vote too" : "Add a third, or make one a replica"}.`;
    return { text, look: "warn", link: "#/settings" };
  }
  if (voters.length === 1 && copies.length) {
    const text = `Your readings are stored on ${voters[0]}, and replicated to ${format.list(copies)}.`;
    const isThree = copies.length > 1;
    return {
      text: isThree ? `${text} Let all vote, so that any one may fail.` : text,
      look: "good",
      link: "#/settings",
    };
  }
  if (names.length > 1) return { text: `All ${names.length} nodes work.`, look: "good" };
  return { text: "Your readings are on this Pi only. Add a Pi.", link: "#/settings" };
}

/**
 * Say what a node without a majority does with new readings.
 * @param {{ name: string, problems?: Problem[] | null }} own
 */
function fateOfReadings({ name, problems }) {
  const codes = new Set(problems?.map((problem) => problem.code));
  if (!codes.has("spool_waiting") && !codes.has("broker_alone")) return "nothing is stored.";
  const isStuck = codes.has("spool_full") || codes.has("spool_failed");
  const start = isStuck ? "nothing more is stored, and" : codes.has("broker_alone") ? "MQTT continues, and new" : "new";
  return `${start} readings wait on the disk of ${name}. Keep that disk until the others are back.`;
}

/** @param {Live} live @param {string[]} silent */
function silenceOf(live, silent) {
  const begun = Math.min(...silent.map((name) => live.silentSince(name)).filter(Boolean));
  const how = Number.isFinite(begun) ? `been silent since ${format.since(begun)}` : "gone silent";
  const { copies } = rolesOf(live);
  const names = silent.map((name) => (copies.includes(name) ? `${name} (a replica)` : name));
  return `${format.list(names)} ${silent.length === 1 ? "has" : "have"} ${how}.`;
}
