// Who votes, who is a copy, and the state of each member, as the page's node knows it.

import { call } from "../call.js";

/** @import { ObservedStatus } from "#api" */
/** @import { Live } from "../live.js" */

/** Return the names of the voters, and of the members that stay without a vote. @param {Live} live */
export function rolesOf(live) {
  const peers = live.statusOf(live.own)?.peers ?? [];
  const names = (/** @type {ObservedStatus["peers"]} */ some) => some.map((peer) => peer.name);
  return {
    voters: names(peers.filter((peer) => peer.voter)),
    copies: names(peers.filter((peer) => !peer.voter && !peer.promote)),
  };
}

/**
 * Return the state that the page's node gives a member.
 * @param {Live} live @param {string} name @returns {ObservedStatus["member_states"][number] | undefined}
 */
export function stateOf(live, name) {
  return live.statusOf(live.own)?.member_states.find((member) => member.name === name);
}

/** @param {Live} live */
export const unreachableNames = (live) => live.names().filter((name) => stateOf(live, name)?.state === "unreachable");

/** Return whether most voters are reachable. A node's `has_quorum` notices a loss some seconds later. @param {Live} live */
export function isMajorityReachable(live) {
  const { voters } = rolesOf(live);
  const unreachable = unreachableNames(live);
  return 2 * voters.filter((name) => !unreachable.includes(name)).length > voters.length;
}

/**
 * Ask the node for what a change of a member relies on: which machine has that name, its state, and who votes.
 * @param {string} name
 */
export async function askStanding(name) {
  const { peers, member_states } = await call("ClusterService/GetStatus", { asks_peers: true });
  return {
    id: peers.find((peer) => peer.name === name)?.member_id,
    state: member_states.find((member) => member.name === name)?.state,
    voters: peers.flatMap((peer) => (peer.voter ? [peer.name] : [])).sort(),
  };
}
