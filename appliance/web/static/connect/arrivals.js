// The list of who wrote to the cluster, and of who was refused and why.

import { call, get, millisecondsOf } from "../call.js";
import { ago, count, described, describedText } from "../format.js";
import { chartLink, keyOf } from "../series.js";
import { sentence } from "../ui/forms.js";
import { useAnswer } from "../ui/hooks.js";
import { breakable, Copyable } from "../ui/parts.js";
import { html, useRef } from "../ui/preact.js";

/**
 * @import { Proto } from "#api"
 * @import { Children } from "../ui/preact.js"
 * @typedef {ReturnType<typeof entryOf>} Entry
 */

export const POLL_MS = 1500;
const SHOWN_MAX = 12;
const BEFORE_LOGIN = new Set(["login", "encryption", "certificate"]);
/** @type {Record<string, string>} */
const WAYS = { broker: "MQTT", source: "your broker", http: "HTTP", grpc: "gRPC" };
/** @type {Record<string, string>} */
const REASONS = {
  login: "Login refused",
  rights: "Not allowed",
  encryption: "Wrong port",
  certificate: "Certificate",
  unreadable: "Unreadable",
  no_reading: "No reading",
  limit: "Past a limit",
  unavailable: "No connection",
  wrong_time: "Wrong time",
};

export const useArrivals = () => useAnswer(() => call("ClusterService/ListArrivals"), [], { every_ms: POLL_MS });

/**
 * Give arrivals and refusals one form.
 * @param {Proto.NodeArrivals} report @param {Partial<Proto.Arrival & Proto.RefusedSender>} one
 */
function entryOf({ node, time_unix_nano }, one) {
  const { sender, reason = "", detail = "", topic = "", command = "", series = [] } = one;
  const hasWritten = !reason && Number(one.count) > 0;
  const ageOf = (/** @type {string | undefined} */ nano) => millisecondsOf(time_unix_nano) - millisecondsOf(nano);
  return {
    key: JSON.stringify([node, sender, reason, topic, hasWritten]),
    sender: /** @type {Proto.Sender} */ (sender),
    node,
    reason,
    detail,
    topic,
    command,
    series,
    hasWritten,
    isRefusal: !["", "no_reading", "wrong_time"].includes(reason),
    count: Number(one.count),
    age_ms: ageOf((hasWritten && one.last_write_unix_nano) || one.last_unix_nano),
    seen_age_ms: ageOf(one.last_unix_nano),
    contact_age_ms: ageOf(one.last_contact_unix_nano),
    first_age_ms: ageOf(one.first_unix_nano),
  };
}

/** @param {Entry} one @param {Entry} other */
const haveOneSender = (one, other) => JSON.stringify(one.sender) === JSON.stringify(other.sender);

/** Return whether what a sender did since shows that a refusal is over. @param {Entry} refusal @param {Entry} arrival */
function isMended(refusal, arrival) {
  const [before, now] = [refusal.sender, arrival.sender];
  if (before.way !== now.way || before.address !== now.address) return false;
  // Another program on its machine that writes all day proves nothing.
  const isSame = before.name && before.name === now.name && before.client === now.client;
  if (BEFORE_LOGIN.has(refusal.reason)) return (isSame ? arrival.seen_age_ms : arrival.first_age_ms) < refusal.age_ms;
  // Most bridges send commands and metadata beside their readings.
  if (refusal.reason === "no_reading") return !refusal.topic && arrival.hasWritten && haveOneSender(refusal, arrival);
  // A device that gets another topic connects anew. Its other topics alone prove nothing.
  const hasReturned = (isSame ? arrival.contact_age_ms : arrival.first_age_ms) < refusal.age_ms;
  const hasWrittenSince = arrival.hasWritten && arrival.age_ms < refusal.age_ms;
  return Boolean(refusal.topic) && before.name === now.name && hasReturned && hasWrittenSince;
}

/** Leave out the refusals that are mended. @param {Entry[]} entries */
function current(entries) {
  const arrivals = entries.filter((entry) => !entry.reason);
  return entries.filter((entry) => !arrivals.some((arrival) => isMended(entry, arrival)));
}

/**
 * Return the look and the verdict of a row. Of a sender's writes and refusals, only the last has its full colour.
 * @param {Entry} entry @param {Entry[]} entries
 */
function verdictOf(entry, entries) {
  const later = entries.filter((other) => other.age_ms < entry.age_ms && haveOneSender(entry, other));
  if (entry.reason) {
    const isLast = entry.topic || !later.some((other) => other.hasWritten);
    return [entry.isRefusal && isLast ? "bad" : "warn", REASONS[entry.reason] ?? "Refused"];
  }
  if (!entry.hasWritten) return ["", "Connected"];
  return later.some((other) => other.reason) ? ["", "Arrived earlier"] : ["good", "Arrived"];
}

/**
 * Show the newest arrivals and refusals of all nodes, or with their values those that `only` selects.
 * @param {{ arrivals?: Proto.ListArrivalsResponse, empty: string, only?: (entry: Entry) => unknown }} props
 */
export function ArrivalList({ arrivals, empty, only }) {
  const { nodes = [], silent_peers = [] } = arrivals ?? {};
  const all = nodes.flatMap((report) => [...report.arrivals, ...report.refusals].map((one) => entryOf(report, one)));
  const entries = current(all.filter(only ?? Boolean)).sort((one, other) => one.age_ms - other.age_ms);
  // Neither warnings nor busy senders push the others off the list.
  const faults = entries.filter((entry) => entry.reason).sort((one, other) => +other.isRefusal - +one.isRefusal);
  const others = entries.filter((entry) => !entry.reason);
  const faultCount = Math.max(SHOWN_MAX / 2, SHOWN_MAX - others.length);
  const shown = [...faults.slice(0, faultCount), ...others].slice(0, SHOWN_MAX);
  // New rows come first. The others keep their order, so that a link stays under the finger.
  const order = useRef(/** @type {string[]} */ ([]));
  shown.sort((one, other) => order.current.indexOf(one.key) - order.current.indexOf(other.key));
  order.current = shown.map((entry) => entry.key);
  const notes = [
    !entries.length && empty,
    entries.length > shown.length && "There are more: “raftberry arrivals” lists them.",
    silent_peers.length && `No answer from ${silent_peers.join(", ")}: what arrives there is missing here.`,
  ];
  return html`<div>
    <ul class="arrivals">
      ${shown.map((entry) => html`<${EntryRow} key=${entry.key} entry=${entry} entries=${entries} hasValues=${Boolean(only)} />`)}
    </ul>
    <p class="hint" role="status">${notes.filter(Boolean).join(" ") || null}</p>
  </div>`;
}

/**
 * Return a selection for `ArrivalList`: what comes by one way from this name, or without a name since the page was
 * opened. Refusals and queries may lack the name, but a write without it is another program's.
 */
export function useSender(/** @type {string} */ way, name = "") {
  const opened_ms = useRef(performance.now()).current;
  return (/** @type {Entry} */ { sender, seen_age_ms, hasWritten }) =>
    // A program with a token may use gRPC too.
    (sender.way === way || (way === "http" && sender.way === "grpc")) &&
    (sender.name ? sender.name === name : !(name && hasWritten) && seen_age_ms <= performance.now() - opened_ms);
}

/**
 * @param {{ title: Children, look: string, verdict: string, detail: string, command?: string, hint: Children,
 *   children: Children }} props
 */
export const ArrivalRow = ({ title, look, verdict, detail, command, hint, children }) =>
  html`<li class="arrival">
    <div class="arrival-head"><strong>${title}</strong><span class="pill ${look}">${verdict}</span></div>
    <p class="arrival-detail">${detail || null}</p>
    ${command ? html`<${Copyable} text=${command} />` : null}
    <ul class="arrived-series">${children}</ul>
    <p class="hint">${hint}</p>
  </li>`;

/** Return a sender's name, and then what else tells it apart. @param {Proto.Sender} sender @param {string} node */
export function senderWords({ way, name, client, address }, node) {
  const names = [name, way === "source" && client ? `${client}/…` : client, address];
  const [who = "A program on the node", ...more] = names.filter(Boolean);
  return [who, ...more, `by ${WAYS[way] ?? way} at ${node}`];
}

/** @param {{ entry: Entry, entries: Entry[], hasValues: boolean }} props */
function EntryRow({ entry, entries, hasValues }) {
  const { command } = entry;
  const [look, verdict] = verdictOf(entry, entries);
  const [who, ...more] = senderWords(entry.sender, entry.node);
  const times = entry.count > 1 && `${count(entry.count)} times`;
  const facts = [...more, times].filter(Boolean).join(" · ");
  const hint = html`${facts}<span> · ${ago(0, entry.age_ms)}</span>`;
  // The command stands below, where it can be copied.
  const text = command ? entry.detail.replace(`\`${command}\``, "this command") : entry.detail;
  const detail = entry.isRefusal && text ? sentence(text) : text;
  const keys = entry.series.map(keyOf).sort();
  return html`<${ArrivalRow} title=${breakable(who)} look=${look} verdict=${verdict} detail=${detail}
    command=${command} hint=${hint}>
    ${keys.length > 0 && html`<${ArrivedSeries} keys=${keys} hasValues=${hasValues} />`}
  <//>`;
}

/** Show links to series and to their devices. @param {{ keys: string[], hasValues: boolean }} props */
function ArrivedSeries({ keys, hasValues }) {
  // A series that this node has not stored yet has no row. The list's own request reports a failure.
  const { answer, error } = useAnswer(() => get("/api/v1/series", { s: keys }), keys, {
    every_ms: (found) => (hasValues || found?.series.length !== keys.length ? POLL_MS : 0),
  });
  if (!answer && !error) return null;
  return keys.map((key) => {
    const row = answer?.series.find((each) => keyOf(each) === key);
    const link = html`<a href=${chartLink(key)}>${breakable(row?.name ?? key.replace("\n", " "))}</a>`;
    if (!row) return html`<li key=${key}>${link}</li>`;
    const value = row.text === undefined ? described(row.value, row) : describedText(row.text, row);
    const device = `#/home?${new URLSearchParams({ device: row.device })}`;
    return html`<li key=${key}>
      <span><a href=${device}>${breakable(row.device_name)}</a>${row.name !== row.device_name && [" · ", link]}</span>
      ${hasValues && html`<strong>${value}</strong>`}
    </li>`;
  });
}
