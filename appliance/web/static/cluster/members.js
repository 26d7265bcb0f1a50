// Who votes, who is a copy, and the state of each member, as the page's node knows it.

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
  const own = live.statusOf(live.own);
  if (!own || own.member_states) return own?.member_states.find((member) => member.name === name);
  // During an upgrade, the page's address can move to a node of 0.7.0, which sends no states.
  if (live.isSilent(name)) return { name, state: "unreachable", catch_up: null };
  const reporter = live.statusOf(own.leader) ?? own;
  const catch_up = reporter.peers.find((peer) => peer.name === name)?.catch_up ?? null;
  return { name, state: catch_up ? "catching_up" : "up", catch_up };
}

/** @param {Live} live */
export const unreachableNames = (live) => live.names().filter((name) => stateOf(live, name)?.state === "unreachable");
