// @ts-nocheck
// One sentence for the owner of the sensors: are my readings safe?

import * as format from "../format.js";
import { NO_COPY, problemsOf } from "../cluster/problems.js";

const list = new Intl.ListFormat("en");

// {text, look, link}: look is good, warn or bad. link: the page that helps, unless that is Cluster.
export function clusterLine(live) {
  const own = live.nodes.get(live.own)?.status;
  if (!live.own) return { text: "Connecting …", look: "" };
  if (live.isCutOff) {
    return {
      text: `${live.own} has not answered since ${format.since(live.heard_ms)}. You see what it had then.`,
      look: "bad",
    };
  }
  const names = live.names();
  const silent = names.filter((name) => live.isSilent(name));
  if (!own || (own.has_quorum && silent.length && live.isNew)) return { text: "Asking the nodes …", look: "" };
  const since = (name) => live.silentSince(name);
  if (!own.has_quorum) {
    // The majority ended with the first voter that it could not spare.
    const voters = own.peers.filter((peer) => peer.voter && peer.name !== live.own).map((peer) => peer.name);
    const losses = voters
      .filter((name) => silent.includes(name))
      .map(since)
      .sort((a, b) => a - b);
    const begun = losses[Math.floor(voters.length / 2)];
    return {
      text: `No majority${begun ? ` since ${format.since(begun)}` : ""}: nothing is stored. You see what ${live.own} had then.`,
      look: "bad",
    };
  }
  if (silent.length) {
    const begun = Math.min(...silent.map(since).filter(Boolean));
    const when = Number.isFinite(begun) ? ` since ${format.since(begun)}` : "";
    return {
      text: `${list.format(silent)} ${silent.length === 1 ? "has" : "have"} ${when ? `been silent${when}` : "gone silent"}. Readings are still stored.`,
      look: "warn",
    };
  }
  const problems = problemsOf(live, names).filter((problem) => !problem.endsWith(NO_COPY));
  if (problems.length)
    return {
      text: `${problems.length === 1 ? "1 problem" : `${problems.length} problems`}: ${problems[0]}${problems.length > 1 ? " …" : ""}`,
      look: "warn",
    };
  if (names.length === 1)
    return { text: "Your readings are on this Pi only. Add a Pi, or download a backup.", look: "", link: "#/settings" };
  return { text: `All ${names.length} nodes work.`, look: "good" };
}
