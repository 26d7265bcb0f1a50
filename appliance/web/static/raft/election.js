// Where an election stands at one moment, from the events of the seconds before it; and the four steps that show it.

import { live, placeOf, SILENT_MS } from "../live.js";
import { html, useMemo } from "../ui/preact.js";
import { since } from "./moment.js";

/** @import { LiveEvent } from "../live.js" */
/** @import { Moment } from "./moment.js" */

/** @typedef {ReturnType<typeof nothing>} Election */

// An election is over in a tenth of a second; its end stays to be read.
const SHOWN_MS = 30000;
const DRAWN_EVERY_MS = 150;

const nothing = () => ({
  step: 0,
  gone: "",
  isHandedOver: false,
  asker: "",
  would: /** @type {Map<string, Set<string>>} */ (new Map()),
  candidate: "",
  term: 0,
  votes: new Set(),
  ballots: /** @type {Map<string, Set<string>>} */ (new Map()),
  leader: "",
});

/** @param {number} time @param {number} voters */
export function electionAt(time, voters) {
  let found = nothing();
  for (const event of since(live, time, time - SHOWN_MS)) found = after(found, event, voters);
  return found;
}

/**
 * Return the voters of one candidate in one term: several may stand at once.
 * @param {Election} election @param {string} candidate @param {number} term
 */
function votesFor({ ballots }, candidate, term) {
  const key = `${term} ${candidate}`;
  const voters = ballots.get(key) ?? new Set([candidate]);
  ballots.set(key, voters);
  return voters;
}

/** @param {Election} found @param {LiveEvent} event @param {number} voters @returns {Election} */
function after(found, { kind, node, peer = "", term, at_ms }, voters) {
  switch (kind) {
    case "disconnected":
      if (reachedLeaderWithoutElection(node, at_ms)) return found;
      // Who led before the leader that is known now may be lost as often as it likes.
      return isUnderWay(found) || (found.leader && found.leader !== peer) || !ledThen(peer, at_ms)
        ? found
        : { ...nothing(), step: 1, gone: peer };
    case "stepped_down":
      return { ...nothing(), step: 1, gone: node };
    case "asked_to_take_over":
      return { ...nothing(), step: 1, gone: node, isHandedOver: true };
    case "started_pre_vote": {
      if (reachedLeaderWithoutElection(node, at_ms)) return found;
      // The former leader may ask when it is back, before it has heard of the new one.
      if (found.step === 4 && node === found.gone) return found;
      // Two may ask at once; the first is shown until one of them has won.
      const under = isUnderWay(found) ? found : { ...nothing(), gone: found.step === 1 ? found.gone : "" };
      under.would.set(node, new Set([node]));
      return { ...under, step: Math.max(under.step, 2), asker: under.asker || node };
    }
    case "granted_pre_vote":
      if (!isDecided(found, voters)) found.would.get(peer)?.add(node);
      return found;
    case "won_pre_vote":
      return found.step === 2 ? { ...found, asker: node } : found;
    case "became_candidate": {
      if (term <= found.term) return found;
      const under = found.step === 4 ? nothing() : found;
      return { ...under, step: 3, candidate: node, term, votes: votesFor(under, node, term) };
    }
    case "granted_vote":
      if (!isDecided(found, voters)) votesFor(found, peer, term).add(node);
      return found;
    case "became_leader":
      return {
        ...found,
        step: 4,
        leader: node,
        term,
        candidate: found.candidate && node,
        votes: votesFor(found, node, term),
      };
    default:
      return found;
  }
}

/**
 * Tell whether further votes come too late, as that of a paused leader which resumes and answers what has waited.
 * A vote that the winner needed counts, since the clocks of the nodes may put it after the victory.
 * @param {Election} election @param {number} voters
 */
const isDecided = ({ step, votes }, voters) => step === 4 && votes.size > voters / 2;

const isUnderWay = (/** @type {Election} */ { step }) => step === 2 || step === 3;

/** @param {string} name @param {number} at_ms */
function ledThen(name, at_ms) {
  const known = live.statusAt(name, at_ms);
  return known !== null && at_ms - known.at_ms < SILENT_MS && known.status.role === "leader";
}

/**
 * Return whether a node next reached a leader without an election. Then it was only away, and the leader was not gone.
 * @param {string} name @param {number} at_ms
 */
function reachedLeaderWithoutElection(name, at_ms) {
  const statuses = live.nodes.get(name)?.statuses ?? [];
  const next = statuses
    .slice(placeOf(statuses, at_ms))
    .find(({ status }) => status.peers.some((peer) => peer.name === status.leader && peer.connected));
  if (!next) return false;
  return !since(live, next.at_ms, at_ms).some(({ kind }) => kind === "became_leader");
}

const needed = (/** @type {number} */ voters) => `${Math.floor(voters / 2) + 1} are needed`;

/** @type {[title: string, say: (election: Election, voters: number) => string, withoutElection: string][]} */
export const STEPS = [
  [
    "The leader is gone",
    ({ gone, isHandedOver, leader }) => {
      if (isHandedOver) return `${gone} ${leader ? "handed" : "hands"} over on purpose.`;
      if (leader) return `Nobody heard from ${gone || "a leader"} any more.`;
      return `Nobody hears from ${gone || "a leader"} any more. Writes wait.`;
    },
    "Its heartbeats stop.",
  ],
  [
    "Ask around first",
    ({ asker, would }, voters) =>
      asker
        ? `“Would you vote for me?” asks ${asker}. ${would.get(asker)?.size ?? 1} of ${voters} would; ${needed(voters)}.`
        : "Not needed this time.",
    "Is an election worth it?",
  ],
  [
    "The vote",
    ({ candidate, term, votes }, voters) =>
      candidate
        ? `${candidate} stands in term ${term}: ${votes.size} of ${voters} votes; ${needed(voters)}.`
        : "Seen by others only.",
    "More than half must say yes.",
  ],
  ["A new leader", ({ leader, term }) => `${leader} leads term ${term}. Writes continue.`, "It takes the writes."],
];

/** @param {{ moment: Moment }} props */
export function ElectionSteps({ moment }) {
  const voters = live.statusOf(live.own)?.peers.filter((peer) => peer.voter).length || moment.names.length;
  const election = useMemo(() => electionAt(moment.time, voters), [Math.floor(performance.now() / DRAWN_EVERY_MS)]);
  const items = STEPS.map(([title, say, withoutElection], place) => {
    const step = place + 1;
    const text = step <= election.step ? say(election, voters) : election.step === 0 && withoutElection;
    const look = step < election.step ? "done" : step === election.step ? "now" : "";
    return html`<li class=${look}><b>${title}</b><span>${text}</span></li>`;
  });
  return html`<ol class="steps" aria-label="The latest election, step by step">${items}</ol>`;
}
