// What is wrong with the nodes, worst first, and whether readings are stored all the same.

import { headlineOf } from "./headlines.js";
import { isMajorityReachable, rolesOf, unreachableNames } from "./members.js";

/** @import { Problem } from "#api" */
/** @import { Live } from "../live.js" */

/**
 * A problem as one or more nodes report it.
 * @typedef {Problem & { nodes: string[], reporters: string[] }} Report
 */

/**
 * A sentence with the reports that give its details. Its other fields are those of the worst of them.
 * @typedef {Partial<Problem> & { sentence: string, reports: Report[] }} ShownProblem
 */

/** @param {Partial<Problem>} problem */
export const mayStopWrites = (problem) => Boolean(problem.stops_writes);

// Worst first. "silent" is this page's own.
const RANKS = ["outage", "silent", "critical", "warning", "hint"];

/** @param {Partial<Problem>} problem */
const rankOf = ({ code, severity }) => RANKS.indexOf(code === "silent" ? code : (severity ?? ""));

/** Return the newest status of each node that is heard. @param {Live} live */
const heardStatuses = (live) => live.names().flatMap((name) => (!live.isSilent(name) && live.statusOf(name)) || []);

/** Return the status of the leader of the highest term, if it is heard. @param {Live} live */
export const leaderStatus = (live) =>
  heardStatuses(live)
    .filter((status) => status.role === "leader")
    .sort((a, b) => b.term - a.term)
    .at(0);

/** Return whether the page knows that readings are stored. @param {Live} live */
export const areWritesStored = (live) =>
  Boolean(leaderStatus(live)?.has_quorum) && isMajorityReachable(live) && !reported(live).some(mayStopWrites);

/**
 * Return each problem once, worst first. An unreachable node is one, with all that the others say of it.
 * @param {Live} live
 */
export function problemsOf(live) {
  const unreachable = unreachableNames(live);
  const comfort = areWritesStored(live) ? ", but the others are a majority, and writes continue" : "";
  /** @param {string} node */
  const absenceOf = (node) => `${node} is unreachable${rolesOf(live).copies.includes(node) ? "" : comfort}.`;
  /** @type {Map<string, ShownProblem>} */
  const shown = new Map();
  for (const node of unreachable)
    shown.set(absenceOf(node), { code: "silent", stops_writes: false, sentence: absenceOf(node), reports: [] });
  for (const report of reported(live).sort((a, b) => rankOf(a) - rankOf(b))) {
    const { code, node, nodes, subject, reporters } = report;
    const isOfAbsentNode = unreachable.includes(node) && !report.stops_writes;
    const headline = isOfAbsentNode ? absenceOf(node) : headlineOf(code, nodes, subject);
    const sentence = headline ?? `${reporters.join(", ")}: ${report.text}`;
    const problem = shown.get(sentence) ?? { ...report, sentence, reports: [] };
    if (headline) problem.reports.push(report);
    shown.set(sentence, problem);
  }
  return [...shown.values()].sort((a, b) => rankOf(a) - rankOf(b));
}

/** Return the problems that the nodes report, each text once. @param {Live} live */
function reported(live) {
  /** @type {Map<string, Report>} */
  const merged = new Map();
  for (const status of heardStatuses(live))
    for (const problem of status.problems) {
      const key = `${problem.code} ${problem.text}`;
      const { nodes = [], reporters = [] } = merged.get(key) ?? {};
      merged.set(key, {
        ...problem,
        nodes: [...new Set([...nodes, problem.node || status.name])],
        reporters: [...new Set([...reporters, status.name])],
      });
    }
  return [...merged.values()];
}
