// The cluster at a glance: what it is, its problems, each node, rates and latencies as they come.

import * as format from "../format.js";
import { live, useLive } from "../live.js";
import { Plot } from "../plot.js";
import { isOwner } from "../session.js";
import { Dot, OwnerNotice } from "../ui/parts.js";
import { html, useLayoutEffect, useRef } from "../ui/preact.js";
import { withCommands } from "../ui/warnings.js";
import { DeadNodeActions } from "./dead-node.js";
import { troublesOf, ForwardingCard, useReceivers } from "./forwarding.js";
import { isMajorityReachable, rolesOf, stateOf, unreachableNames } from "./members.js";
import { leaderStatus, problemsOf } from "./problems.js";
import { SupportCard } from "./support.js";
import { WearCard } from "./wear.js";

/** @import { CatchUpStatus, ObservedStatus, Proto } from "#api" */
/** @import { Pace } from "../live.js" */
/** @import { ShownProblem } from "./problems.js" */

const SPAN_S = 300;
const HOUR_S = 3600;
const DAY_S = 86400;
const CERTIFICATE_SOON_S = 14 * DAY_S;

/** @type {Partial<Record<ReturnType<typeof shownRole>, string>>} */
const ROLE_LOOKS = { leader: "lead", follower: "good", replica: "good", quarantined: "bad", removed: "bad" };

/**
 * @typedef {{ title: string, label: string, read: (pace: Pace) => number | null,
 *   tick: (value: number) => string }} Graph
 */

/** @type {Graph[]} */
const GRAPHS = [
  {
    title: "Readings per second",
    label: "Readings per second of each node, the last five minutes",
    read: (pace) => pace.readings_per_second,
    tick: (value) => (value < 100 ? format.value(value) : format.compact(value)),
  },
  {
    title: "Commit latency (fsync of the journal, median)",
    label: "Commit latency of each node, the last five minutes",
    read: (pace) => pace.commit_latency_us_median / 1000 || null,
    tick: (value) => `${format.value(value)} ms`,
  },
];

/**
 * Return whether a node reports statistics. One that takes no part sends zeros, which would look like lost readings.
 * @param {ObservedStatus} status
 */
const hasStatistics = (status) => !["founding", "joining", "quarantined", "removed", "starting"].includes(status.role);

export default function ClusterPage() {
  useLive();
  const receivers = useReceivers();
  const own = live.statusOf(live.own);
  if (!own || live.isCutOff) return html`<h1 class="sr">Cluster</h1>`;
  const best = leaderStatus(live) ?? own;
  const names = live.names();
  return html`<h1 class="sr">Cluster</h1>
    ${hasStatistics(best) && html`<${Tiles} best=${best} names=${names} />`}
    <${Problems} receivers=${receivers} />
    <ul class="grid nodes" aria-label="Nodes">
      ${names.map((name) => html`<${NodeCard} key=${name} name=${name} best=${best} />`)}
    </ul>
    ${isOwner() && html`<${ForwardingCard} receivers=${receivers ?? []} /><${WearCard} />`}
    <div class="grid two">${GRAPHS.map((graph) => html`<${GraphCard} graph=${graph} names=${names} />`)}</div>
    ${isOwner() && html`<${SupportCard} node=${live.own} />`}`;
}

/** @param {{ best: ObservedStatus, names: string[] }} props `best`: the status of the node that knows most */
function Tiles({ best, names }) {
  const unreachable = unreachableNames(live);
  const heard = names.filter((name) => !unreachable.includes(name));
  const stored = format.bytes(best.store_size_bytes + best.journal_size_bytes);
  const longest = format.latency(best.commit_latency_us_max);
  const texts = best.text_series_count ? `and ${format.count(best.text_series_count)} of text, ` : "";
  const hasQuorum = best.has_quorum && isMajorityReachable(live);
  const tiles = [
    ["Leader", heard.includes(best.leader) ? best.leader : "none", `term ${best.term}`],
    ["Quorum", hasQuorum ? "yes" : "no", `${heard.length} of ${names.length} nodes reachable`],
    ["Readings per second", format.compact(best.readings_per_second)],
    ["Commit latency", format.latency(best.commit_latency_us_median), `longest lately ${longest}`],
    ["Readings written", format.compact(best.reading_count), `${stored} on ${best.name}`],
    ["Series", format.count(best.series_count), texts + format.counted(best.key_count, "key")],
  ];
  return html`<section class="grid tiles" aria-label="Summary">
    ${tiles.map(
      ([label, statistic, note]) => html`<div class="card tile">
        <div class="label">${label}</div>
        <div class="figure">${statistic}</div>
        <div class="note">${note}</div>
      </div>`,
    )}
  </section>`;
}

/** @param {{ receivers?: Proto.ForwardReceiver[] }} props */
function Problems({ receivers }) {
  const all = problemsOf(live);
  // The nodes report the troubles of forwarding only after some time.
  if (!all.some(({ code }) => code === "auto_forward_stalled"))
    all.push(...troublesOf(receivers ?? []).map((sentence) => ({ sentence, reports: [] })));
  const found = all.filter(({ severity }) => severity !== "hint");
  const hints = all.filter(({ severity }) => severity === "hint");
  const list = html`<div>
    <strong>${format.counted(found.length, "problem")}</strong>
    <ul>${found.map((problem) => html`<li><${ProblemText} problem=${problem} /></li>`)}</ul>
  </div>`;
  const allClear = html`<strong>${receivers ? "No problems" : "The nodes are working"}</strong>
    ${!isOwner() && html`<div class="muted">Only the owner sees whether readings are being forwarded.</div>`}`;
  return html`<section class=${found.length ? "card alarms has-problems" : "card alarms"} aria-label="Problems" role="status">
    ${found.length ? list : allClear}
    ${hints.map((problem) => html`<div class="muted"><${ProblemText} problem=${problem} /></div>`)}
  </section>`;
}

/** @param {{ problem: ShownProblem }} props */
const ProblemText = ({ problem }) =>
  html`<p class="headline">${problem.sentence}</p>
    ${problem.reports.map(({ reporters, text }) => {
      // In elements, so that a command which ends the text is the last child, and gets a line of its own.
      const parts = withCommands(text).map((part) =>
        typeof part === "string" ? part && html`<span>${part}</span>` : part,
      );
      return html`<p class="detail"><b>${reporters.join(", ")}: </b>${parts}</p>`;
    })}`;

/** @param {{ name: string, best: ObservedStatus }} props */
function NodeCard({ name, best }) {
  const { state, catch_up: catchUp = null } = stateOf(live, name) ?? {};
  const isUnreachable = state === "unreachable";
  const status = live.statusOf(name);
  const isCopy = rolesOf(live).copies.includes(name);
  const role = status && shownRole(status, best, isCopy);
  const [label, look] = pillOf(state, live.isSilent(name) ? undefined : role, isCopy);
  // A node that has just returned sends its status before the others count it as reachable.
  const isGone = isUnreachable && (live.isSilent(name) || status?.role === "quarantined");
  // A change of the members needs a majority.
  const mayChange = isGone && !live.isNew && live.statusOf(live.own)?.has_quorum;
  const facts = [...progressOf(name, catchUp), ...(status && hasStatistics(status) ? factsOf(status, best) : [])];
  return html`<li class=${isUnreachable ? "card node away" : "card node"}>
    <h3><${Dot} colour=${live.colourOf(name)} />${name}<span class="pill ${look}">${label}</span></h3>
    ${live.isSilent(name) && html`<p class=${isUnreachable ? "why" : "muted"}>${lackOfStatus(name, isUnreachable)}</p>`}
    ${mayChange && (isOwner() ? html`<${DeadNodeActions} name=${name} />` : html`<${OwnerNotice} purpose="replace or remove it" />`)}
    <dl class="facts">
      ${facts.map(([label, text, meter]) => html`<dt>${label}</dt><dd><span>${text}</span>${meter}</dd>`)}
    </dl>
  </li>`;
}

/** @param {ObservedStatus} status @param {ObservedStatus} best @param {boolean} isCopy */
function shownRole({ role, term }, best, isCopy) {
  // A leader that hangs or is cut off learns only later that another has been elected.
  if (role === "leader" && term < best.term) return "former leader";
  return isCopy && role === "learner" ? "replica" : role;
}

/**
 * Return the label and the look of a member's state. One that is up shows its role, if its status is fresh.
 * @param {string | undefined} state @param {keyof typeof ROLE_LOOKS | undefined} role @param {boolean} isCopy
 */
function pillOf(state, role, isCopy) {
  if (state === "unreachable") return ["unreachable", isCopy ? "warn" : "bad"];
  if (state === "catching_up") return ["catching up", "warn"];
  return role ? [role, ROLE_LOOKS[role] ?? "warn"] : [state, "good"];
}

/** Say why a node's statistics are old or missing. @param {string} name @param {boolean} isUnreachable */
function lackOfStatus(name, isUnreachable) {
  if (!live.statusOf(name)) return `${live.own} has no status from it.`;
  const ago = format.ago(live.silentSince(name));
  return isUnreachable ? `Last seen ${ago}. What follows is from then.` : `Its last status came ${ago}.`;
}

/** Return the facts about a node that catches up. @param {string} name @param {CatchUpStatus | null} catchUp */
function progressOf(name, catchUp) {
  if (!catchUp) return [];
  const { percent, snapshot_bytes, seconds_left, progressing } = catchUp;
  const label = snapshot_bytes === null ? "Missed log" : "Snapshot";
  const meter = html`<meter min="0" max="100" value=${percent} aria-label="Progress of ${name}" />`;
  const left = seconds_left === null ? "not known" : `about ${format.duration(seconds_left)}`;
  const received = snapshot_bytes === null ? "being fetched" : format.bytes(snapshot_bytes);
  return [
    percent === null ? [label, received] : [label, `${percent}%`, meter],
    ["Time left", progressing ? left : "no progress"],
  ];
}

/** @param {ObservedStatus} status @param {ObservedStatus} best */
function factsOf(status, best) {
  const { name, resources, uptime_seconds } = status;
  const lag = Math.max(best.last_index - status.applied_index, 0);
  const behind = name === best.name && status.role === "leader" ? "leads" : format.counted(lag, "entry", "entries");
  const [median, longest] = [status.commit_latency_us_median, status.commit_latency_us_max].map(format.latency);
  const { disk_free_bytes: free, disk_size_bytes: size } = resources;
  const used = size && free !== null ? 1 - free / size : null;
  const meter = html`<meter min="0" max="1" low="0.8" high="0.9" optimum="0" value=${used}
    aria-label="Disk of ${name}" />`;
  const clock = resources.clock_synchronized;
  return [
    ["Term", format.count(status.term)],
    ["Applied index", format.count(status.applied_index)],
    ["Lag", live.isSilent(name) ? format.MISSING : behind],
    ["Commit latency", `${median} (max ${longest})`],
    ["Disk", used === null ? format.MISSING : `${format.bytes(free)} free of ${format.bytes(size)}`, meter],
    ["Stored", format.stored(status.journal_size_bytes, status.store_size_bytes)],
    ...wearOf(status),
    ["Memory", format.bytes(resources.memory_bytes)],
    ["Clock", clock === null ? "not known" : clock ? "synchronised" : "not synchronised – see timedatectl"],
    ["Up", `${format.duration(uptime_seconds)}, start ${format.count(status.boot_count)}`],
    ...Object.entries(status.certificates).map(([use, end_s]) => {
      const left_s = end_s - live.now() / 1000;
      const soon = left_s > 0 ? `${format.duration(left_s)} left – renew it` : "has ended";
      return [`Certificate ${use}`, left_s < CERTIFICATE_SOON_S ? soon : "valid"];
    }),
  ];
}

/** Return the facts about the wear of a node's card. @param {ObservedStatus} status */
function wearOf(status) {
  if (status.written_bytes_uncertain) return [["Written to disk", "known only on ext4 and XFS"]];
  const { card_written_bytes, card_counted_seconds, written_bytes_per_day, resources, uptime_seconds } = status;
  // Without a count for the card, the process's own goes back to its start.
  const [written, span_s] = card_written_bytes
    ? [card_written_bytes, card_counted_seconds]
    : [resources.written_bytes ?? NaN, uptime_seconds];
  const average = `${format.bytes((written / span_s) * DAY_S)} on average`;
  const lately = `${format.bytes(written_bytes_per_day)} a day`;
  return [
    ["Written to disk", `${format.bytes(written)} in ${format.duration(span_s)}`],
    ["Written a day", span_s < HOUR_S ? "known after an hour" : average],
    ...(uptime_seconds < HOUR_S ? [] : [["In the last hour", lately]]),
  ];
}

/** @param {{ graph: Graph, names: string[] }} props */
function GraphCard({ graph, names }) {
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {Plot | null} */ (null));
  useLayoutEffect(() => {
    const series = names.map((name) => ({ label: name, colour: live.colourOf(name) }));
    plot.current = box.current && new Plot(box.current, series, { format: graph.tick, fromZero: true });
    return () => plot.current?.destroy();
  }, [names.join()]);
  useLayoutEffect(() => {
    const end_s = Math.floor(live.now() / 1000);
    const times_s = Array.from({ length: SPAN_S + 1 }, (_, place) => end_s - SPAN_S + place);
    const columns = names.map((name) =>
      times_s.map((time_s) => live.paceAt(name, time_s * 1000 + 999)).map((pace) => pace && graph.read(pace)),
    );
    plot.current?.set([times_s, ...columns], [end_s - SPAN_S, end_s]);
  });
  return html`<section class="card">
    <h2>${graph.title}</h2>
    <div class="legend">
      ${names.map((name) => html`<span><${Dot} colour=${live.colourOf(name)} />${name}</span>`)}
    </div>
    <div class="plot" role="img" aria-label=${graph.label} ref=${box} />
  </section>`;
}
