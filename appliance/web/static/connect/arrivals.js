// @ts-nocheck
// The list of who wrote to the cluster, and of who was refused and why.

import { breakable, h, setText } from "../dom.js";
import { ago, count, described, describedText } from "../format.js";
import { getJson } from "../call.js";
import { milliseconds, sentence, showing } from "./parts.js";

const SHOWN_MAX = 12;
const WAYS = { broker: "MQTT", source: "your broker", http: "HTTP", grpc: "gRPC" };
const BEFORE_LOGIN = new Set(["login", "encryption", "certificate"]);
const REASONS = {
  login: "Login refused",
  rights: "Not allowed",
  encryption: "Wrong port",
  certificate: "Certificate",
  unreadable: "Unreadable",
  no_reading: "No reading",
  limit: "Past a limit",
  unavailable: "No connection",
};

// Returns arrivals and refusals of all nodes, the newest first.
export function entriesOf({ nodes }) {
  const entries = nodes.flatMap((report) =>
    [...report.arrivals, ...report.refusals].map((entry) => ({
      ...entry,
      node: report.node,
      key: JSON.stringify([report.node, entry.sender, entry.reason]),
      age_ms: milliseconds(report.time_unix_nano) - milliseconds(entry.last_unix_nano),
      first_age_ms: milliseconds(report.time_unix_nano) - milliseconds(entry.first_unix_nano),
    })),
  );
  return entries.sort((one, other) => one.age_ms - other.age_ms);
}

export const isRefusal = (entry) => Boolean(entry.reason) && entry.reason !== "no_reading";
const hasWritten = (entry) => !entry.reason && Number(entry.count) > 0;

// A sender that was kept out has been let in since. Another program on its machine that writes all day proves nothing.
function isMended(refusal, arrival) {
  const [before, now] = [refusal.sender, arrival.sender];
  if (!BEFORE_LOGIN.has(refusal.reason) || before.way !== now.way || before.address !== now.address) return false;
  const isSame = before.name && before.name === now.name && before.client === now.client;
  return (isSame ? arrival.age_ms : arrival.first_age_ms) < refusal.age_ms;
}

// Leaves out refusals that are mended, and messages without readings from senders that store others.
export function current(entries) {
  const arrivals = entries.filter((entry) => !entry.reason);
  const writers = new Set(arrivals.filter(hasWritten).map((entry) => JSON.stringify(entry.sender)));
  return entries.filter((entry) =>
    entry.reason === "no_reading"
      ? !writers.has(JSON.stringify(entry.sender))
      : !arrivals.some((arrival) => isMended(entry, arrival)),
  );
}

const keyOf = ({ sensor, metric }) => `${sensor}\n${metric}`;

// Returns the links to a series and to its device. `row` is its description with its value, if the node has one yet.
function seriesItem([key, row], isDetailed) {
  const link = h(
    "a",
    { href: `#/chart?${new URLSearchParams({ s: key })}` },
    breakable(row?.name ?? key.replace("\n", " ")),
  );
  if (!row) return h("li", {}, link);
  const device = h("a", { href: `#/home?${new URLSearchParams({ device: row.device })}` }, breakable(row.device_name));
  const value = typeof row.text === "string" ? describedText(row.text, row) : described(row.value, row);
  return h(
    "li",
    {},
    h("span", {}, device, row.name === row.device_name ? null : [" · ", link]),
    isDetailed && h("strong", {}, value),
  );
}

// Returns a function that shows series in a list. It asks the node only for new ones, unless values are shown.
function seriesList(list, isDetailed) {
  const show = showing(list, (all) => all.map((each) => seriesItem(each, isDetailed)));
  let rows = new Map();
  return async (series) => {
    const keys = series.map(keyOf).sort();
    if (keys.some((key) => isDetailed || !rows.has(key))) {
      // The list's own request reports a node that does not answer.
      const answer = await getJson(`/api/v1/series?${new URLSearchParams(keys.map((key) => ["s", key]))}`).catch(
        () => null,
      );
      if (answer) rows = new Map(answer.series.map((row) => [keyOf(row), row]));
    }
    show(keys.map((key) => [key, rows.get(key)]));
  };
}

function entryRow(entry, isDetailed) {
  const { way, name, client, address } = entry.sender;
  const [look, verdict] = entry.reason
    ? [isRefusal(entry) ? "bad" : "warn", REASONS[entry.reason] ?? "Refused"]
    : hasWritten(entry)
      ? ["good", "Arrived"]
      : ["", "Connected"];
  const [who = "A program on the node", ...more] = [
    name,
    way === "source" && client ? `${client}/…` : client,
    address,
  ].filter(Boolean);
  const when = h("span", {});
  const series = h("ul", { class: "arrived-series" });
  const detail = h("p", { class: "arrival-detail" });
  const showSeries = seriesList(series, isDetailed);
  const facts = [...more, `by ${WAYS[way] ?? way} at ${entry.node}`].join(" · ");
  const element = h(
    "li",
    { class: "arrival" },
    h("div", { class: "arrival-head" }, h("strong", {}, breakable(who)), h("span", { class: `pill ${look}` }, verdict)),
    detail,
    series,
    h("p", { class: "hint" }, facts, when),
  );
  function update(now) {
    const times = Number(now.count) > 1 ? ` · ${count(Number(now.count))} times` : "";
    setText(when, `${times} · ${ago(0, now.age_ms)}`);
    setText(detail, now.reason === "no_reading" ? now.detail : now.detail ? sentence(now.detail) : "");
    showSeries(now.series ?? []);
  }
  return { element, update };
}

// Returns { element, show(entries, silentPeers) }. Rows keep their places, so that a link stays under the finger.
export function arrivalList(emptyText, { isDetailed = false } = {}) {
  const list = h("ul", { class: "arrivals" });
  const status = h("p", { class: "hint", role: "status" }, emptyText);
  let rows = new Map();
  function show(entries, silentPeers) {
    const refusals = entries.filter(isRefusal).slice(0, SHOWN_MAX / 2);
    const newest = [...refusals, ...entries.filter((entry) => !isRefusal(entry))].slice(0, SHOWN_MAX);
    const earlier = rows;
    rows = new Map();
    for (const entry of newest.reverse()) {
      const key = `${entry.key} ${hasWritten(entry)}`;
      const row = earlier.get(key) ?? entryRow(entry, isDetailed);
      if (!row.element.parentNode) list.prepend(row.element);
      row.update(entry);
      rows.set(key, row);
    }
    for (const [key, row] of earlier) if (!rows.has(key)) row.element.remove();
    const notes = [
      entries.length ? "" : emptyText,
      entries.length > rows.size ? "There are more: “raftberry arrivals” lists them." : "",
      silentPeers.length ? `No answer from ${silentPeers.join(", ")}: what arrives there is missing here.` : "",
    ];
    setText(status, notes.filter(Boolean).join(" "));
  }
  return { element: h("div", {}, list, status), show };
}

// Returns a list of what has come by one way since the list was made, from a name or from senders without one.
export function firstMessages(way, emptyText) {
  const list = arrivalList(emptyText, { isDetailed: true });
  const began_ms = performance.now();
  return {
    element: list.element,
    show(response, name) {
      const isNew = (entry) => entry.age_ms <= performance.now() - began_ms;
      // A program with a token may use gRPC too.
      const isOfWay = ({ sender }) => sender.way === way || (way === "http" && sender.way === "grpc");
      const isWanted = (entry) => (name && entry.sender.name === name) || (!entry.sender.name && isNew(entry));
      const entries = entriesOf(response).filter((entry) => isOfWay(entry) && isWanted(entry));
      list.show(current(entries), response.silent_peers);
    },
  };
}
