// @ts-nocheck
// What is wrong with the nodes, in words.

// The status of the node that knows most: the leader of the highest term if it is heard, else the one that serves the page.
export function bestStatus(live) {
  const heard = live
    .names()
    .filter((name) => !live.isSilent(name))
    .map((name) => live.nodes.get(name).status)
    .filter(Boolean);
  const leading = heard.filter((status) => status.role === "leader").sort((a, b) => b.term - a.term);
  return leading[0] ?? live.nodes.get(live.own)?.status;
}

export const NO_COPY = "cluster of one: no copy elsewhere";

// Each problem once, with the names of the nodes that report it.
export function problemsOf(live, names) {
  const found = [];
  const alarmsOf = (name) => (live.isSilent(name) ? [] : (live.nodes.get(name)?.status?.alarms ?? []));
  const reporters = (alarm) => names.filter((name) => alarmsOf(name).includes(alarm)).join(", ");
  for (const name of names) {
    const record = live.nodes.get(name);
    if (live.isSilent(name))
      found.push(
        `${name} is not heard by ${live.own}${bestStatus(live)?.has_quorum ? "; the others are a majority, and writes go on" : ""}`,
      );
    else for (const alarm of alarmsOf(name)) found.push(`${reporters(alarm)}: ${alarm}`);
    if (!live.isSilent(name) && record.status?.resources?.clock_synchronized === false && !isOneMachine(live)) {
      found.push(`${name}: clock not synchronised`);
    }
  }
  return [...new Set(found)];
}

// On `raftberry dev` all nodes have one clock: nothing to compare.
const isOneMachine = (live) =>
  (live.nodes.get(live.own)?.status?.peers ?? []).every((peer) => peer.peer_address.startsWith("127."));
