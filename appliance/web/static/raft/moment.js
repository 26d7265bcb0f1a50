// What each node was at one moment: its last status before it, moved on by the events since.

import { placeOf, SILENT_MS } from "../live.js";

/** @import { Live } from "../live.js" */

/** @typedef {{ role: string, term: number, commit: number, last: number, isAway: boolean }} NodeState */

/** @type {Record<string, string>} */
const ROLES = {
  became_leader: "leader",
  became_follower: "follower",
  became_candidate: "candidate",
  quarantined: "quarantined",
  stepped_down: "follower",
};

export class Moment {
  /** @param {Live} live @param {string[]} names @param {number} time */
  constructor(live, names, time) {
    this.names = names;
    this.time = time;
    this.states = names.map((name) => this.stateOf(live, name));
    // A leader that froze or was cut off goes on calling itself one; only that of the highest term leads.
    const [leader = "", ...replaced] = names
      .filter((name) => this.of(name).role === "leader")
      .sort((a, b) => this.of(b).term - this.of(a).term);
    for (const name of replaced) this.of(name).role = "replaced";
    this.leader = leader;
  }

  /** @param {string} name */
  of(name) {
    return this.states[this.names.indexOf(name)];
  }

  /** @param {Live} live @param {string} name @returns {NodeState} */
  stateOf(live, name) {
    const base = live.statusAt(name, this.time);
    const status = base?.status;
    /** @type {NodeState} */
    const state = {
      role: status?.role ?? "",
      term: status?.term ?? 0,
      commit: status?.commit_index ?? 0,
      last: status?.last_index ?? 0,
      isAway: false,
    };
    let heard_ms = base?.at_ms ?? (isBeforePage(live, name, this.time) ? this.time : 0);
    for (const event of since(live, this.time, base?.at_ms ?? this.time - SILENT_MS)) {
      if (event.node !== name) continue;
      heard_ms = event.at_ms;
      state.role = ROLES[event.kind] ?? state.role;
      state.term = Math.max(state.term, event.term);
      if (event.kind === "committed") state.commit = Math.max(state.commit, event.index);
      if (event.kind === "truncated") state.last = event.index - 1;
      else if (["appended", "matched", "committed", "installed"].includes(event.kind))
        state.last = Math.max(state.last, event.index);
      if (event.kind === "stopped") heard_ms = 0;
    }
    const known_ms = live.knownUntil(name, this.time);
    state.isAway = known_ms - heard_ms > SILENT_MS;
    const others = this.names.filter((each) => each !== name);
    if (others.length && name !== live.own && others.every((each) => !linkUp(live, each, name, known_ms)))
      state.isAway = true;
    if (state.isAway) state.role = "";
    // Its events wait behind the data that it fetches, or only the leader has a link to it.
    const judged = live.statusAt(live.own, this.time)?.status.member_states?.find((member) => member.name === name);
    if (state.isAway && name !== live.own && judged?.state === "catching_up")
      return { ...state, role: "catching up", isAway: false };
    return state;
  }
}

/** Before the page was opened only events are known. @param {Live} live @param {string} name @param {number} time */
function isBeforePage(live, name, time) {
  const first = live.nodes.get(name)?.statuses[0];
  return first !== undefined && time < first.at_ms;
}

/** Return the events after `from` up to `time`. @param {Live} live @param {number} time @param {number} from */
export const since = ({ events }, time, from) => events.slice(placeOf(events, from), placeOf(events, time));

/**
 * Return whether each of the two nodes that is heard says that their link is up.
 * @param {Live} live @param {string} a @param {string} b @param {number} time
 */
export function linkUp(live, a, b, time) {
  const words = [saysUp(live, a, b, time), saysUp(live, b, a, time)].filter((each) => each !== null);
  return words.length > 0 ? words.every(Boolean) : isBeforePage(live, a, time) || isBeforePage(live, b, time);
}

/** @param {Live} live @param {string} viewer @param {string} other @param {number} time */
function saysUp(live, viewer, other, time) {
  const base = live.statusAt(viewer, time);
  if (!base || time - base.at_ms > SILENT_MS) return null;
  let isUp = base.status.peers.find((peer) => peer.name === other)?.connected ?? false;
  for (const event of since(live, time, base.at_ms)) {
    if (event.node !== viewer || event.peer !== other) continue;
    if (event.kind === "connected") isUp = true;
    if (event.kind === "disconnected") isUp = false;
  }
  return isUp;
}
