// What all nodes say, kept for some minutes: statuses (one a second) and consensus events.
//
// Times of other nodes are moved by the least difference seen between their sending and our node's receiving, so that
// an order of events across nodes means something even where clocks differ.

import { SharedStream } from "./shared-stream.js";
import { useInterval, useListener, useRedraw } from "./ui/hooks.js";

/** @import { LiveHello, Observation, ObservedEvent, ObservedStatus } from "#api" */

/** @typedef {ObservedEvent & { node: string, at_ms: number }} LiveEvent */
/** @typedef {Pick<ObservedStatus, "readings_per_second" | "commit_latency_us_median">} Pace */

const KEPT_MS = 10 * 60 * 1000;
const EVENTS_MAX = 20000;
const STATUSES_MAX = 700;
const SWEEP_MS = 10000;
const EVERYDAY = new Set(["appended", "matched", "committed"]);
const OFFSETS_KEPT = 20;
const DELAY_MS_MAX = 250;
const STEP_MS_MIN = 1500;

export const SILENT_MS = 3500;

// A node keeps a point each five seconds; one may be late.
const PAST_STEP_MS_MAX = 8000;

// Green and red come last: beside the name of a node they would read as well and failed.
const NODE_COLOURS = [1, 5, 6, 4, 9, 8, 7, 3, 2];

/** Return the number of items at or before a time. @param {{ at_ms: number }[]} sorted @param {number} time_ms */
export function placeOf(sorted, time_ms) {
  let low = 0;
  let high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle].at_ms <= time_ms) low = middle + 1;
    else high = middle;
  }
  return low;
}

class NodeRecord {
  /** @type {{ at_ms: number, status: ObservedStatus }[]} */
  statuses = [];
  /** @type {(Pace & { at_ms: number })[]} */
  past = [];
  /** @type {number[]} */
  offsets_ms = [];
  heard_ms = 0;
  lastEvent = { number: 0, time_ms: 0 };

  get status() {
    return this.statuses.at(-1)?.status;
  }

  /**
   * Keep the status, and return the events that are new: a first observation repeats some.
   * @param {Observation} observation
   */
  take({ node, sent_ms, received_ms, status, events }) {
    this.heard_ms = received_ms;
    this.offsets_ms = [...this.offsets_ms, received_ms - sent_ms].slice(-OFFSETS_KEPT);
    const least_ms = Math.min(...this.offsets_ms);
    // A delay on the way, not a clock that is off: most clusters have their clocks within a millisecond.
    const offset_ms = least_ms >= 0 && least_ms < DELAY_MS_MAX ? 0 : least_ms;
    const at_ms = sent_ms + offset_ms;
    if (status) this.statuses = [...this.statuses, { at_ms, status }].slice(-STATUSES_MAX);
    if (status?.past)
      this.past = status.past.map(([ago_ms, readings_per_second, commit_latency_us_median]) => ({
        at_ms: at_ms - ago_ms,
        readings_per_second,
        commit_latency_us_median,
      }));
    const fresh = events.filter((each) => each.number > this.lastEvent.number || each.time_ms > this.lastEvent.time_ms);
    this.lastEvent = fresh.at(-1) ?? this.lastEvent;
    return fresh.map((event) => ({ ...event, node, at_ms: event.time_ms + offset_ms }));
  }
}

export class Live extends EventTarget {
  /** @type {Map<string, NodeRecord>} */
  nodes = new Map();
  /** @type {LiveEvent[]} */
  events = [];
  /** @type {"connecting" | "open" | "lost"} */
  state = "connecting";
  /** @type {SharedStream | null} */
  source = null;
  /** The name of the node that serves the page. */
  own = "";
  opened_ms = 0;
  skew_ms = 0;
  swept_ms = 0;
  isPaced = true;

  // The browser's clock may be off: all shown times are those of the node that serves the page.
  now() {
    return Date.now() + this.skew_ms;
  }

  open() {
    this.close();
    this.source = new SharedStream(`api/v1/live?paced=${Number(this.isPaced)}`, {
      hello: (data) => {
        this.own = /** @type {LiveHello} */ (JSON.parse(data)).node;
        if (this.state !== "open") this.opened_ms = Date.now();
        this.setState("open");
      },
      observation: (data) => this.take(JSON.parse(data)),
      error: () => this.setState("lost"),
    });
  }

  /**
   * Paced events come with the next status, up to a second late, and cost the node far less.
   * @param {boolean} isPaced
   */
  setPaced(isPaced) {
    if (isPaced === this.isPaced) return;
    this.isPaced = isPaced;
    if (this.source) this.open();
  }

  close() {
    this.source?.close();
    this.source = null;
  }

  /** @param {Live["state"]} state */
  setState(state) {
    this.state = state;
    this.dispatchEvent(new Event("state"));
  }

  /** Return the sorted names of the nodes that were heard, or that this node names. */
  names() {
    const peers = this.statusOf(this.own)?.peers ?? [];
    // A node that was heard earlier may have been removed since.
    const names = peers.length ? [this.own, ...peers.map((peer) => peer.name)] : this.nodes.keys();
    return [...new Set(names)].sort();
  }

  /** Return the newest status of a node. @param {string} name */
  statusOf(name) {
    return this.nodes.get(name)?.status;
  }

  /** @param {string} name */
  colourOf(name) {
    return `var(--n${NODE_COLOURS[this.names().indexOf(name) % NODE_COLOURS.length]})`;
  }

  /** @param {string} name */
  isSilent(name) {
    const record = this.nodes.get(name);
    return !record || this.knownUntil(name, this.now()) - record.heard_ms > SILENT_MS;
  }

  /**
   * Return up to when the page can tell whether a node was silent. It hears the others only through its own node, so
   * their time stops soon after that one's last status, before they would seem silent.
   * @param {string} name @param {number} at_ms
   */
  knownUntil(name, at_ms) {
    const own = name === this.own ? null : this.statusAt(this.own, at_ms);
    return own ? Math.min(at_ms, own.at_ms + SILENT_MS / 2) : at_ms;
  }

  /** Return the other nodes that have named the address of their pages. */
  otherDashboards() {
    return this.names()
      .map((name) => ({ name, url: this.statusOf(name)?.dashboard_url ?? "" }))
      .filter(({ name, url }) => name !== this.own && /^https?:\/\//.test(url));
  }

  // The connection is so new that the first word of a node may still be on its way.
  get isNew() {
    return Date.now() - this.opened_ms < SILENT_MS;
  }

  // The node that serves the page is gone, or it hangs and leaves the connection open.
  get isCutOff() {
    return this.state === "lost" || (this.state === "open" && !this.isNew && this.isSilent(this.own));
  }

  get heard_ms() {
    return this.silentSince(this.own);
  }

  /** Return when a node was heard last, by this browser's clock. 0: not known. @param {string} name */
  silentSince(name) {
    const heard_ms = this.nodes.get(name)?.heard_ms;
    if (heard_ms) return heard_ms - this.skew_ms;
    const ago_ms = this.statusOf(this.own)?.peers.find((peer) => peer.name === name)?.heard_ms_ago;
    return ago_ms ? Date.now() - ago_ms : 0;
  }

  /** @param {string} name @param {number} at_ms */
  statusAt(name, at_ms) {
    const statuses = this.nodes.get(name)?.statuses ?? [];
    const place = placeOf(statuses, at_ms);
    return place ? statuses[place - 1] : null;
  }

  /**
   * Return rate and latency at a time. Before the page was opened, they are from what the node has kept.
   * @param {string} name @param {number} at_ms @returns {Pace | null}
   */
  paceAt(name, at_ms) {
    const seen = this.statusAt(name, at_ms);
    if (seen && at_ms - seen.at_ms < SILENT_MS) return seen.status;
    const kept = this.nodes.get(name)?.past.findLast((each) => each.at_ms <= at_ms);
    return kept && at_ms - kept.at_ms < PAST_STEP_MS_MAX ? kept : null;
  }

  /** @param {Observation} observation */
  take(observation) {
    const record = this.nodes.get(observation.node) ?? new NodeRecord();
    this.nodes.set(observation.node, record);
    if (observation.node === this.own) this.followClock(observation.received_ms - Date.now());
    for (const event of record.take(observation)) this.events.splice(placeOf(this.events, event.at_ms), 0, event);
    this.forget();
    if (observation.status) this.dispatchEvent(new Event("status"));
  }

  /** @param {number} skew_ms the node's time less the browser's, too low by the delay of one message */
  followClock(skew_ms) {
    const step_ms = skew_ms - this.skew_ms;
    // The cluster's time steps after a power cut, and when a clock becomes synchronised.
    const hasStepped = Math.abs(step_ms) > STEP_MS_MIN;
    if (hasStepped) for (const record of this.nodes.values()) record.heard_ms &&= record.heard_ms + step_ms;
    this.skew_ms = hasStepped || !this.skew_ms ? skew_ms : Math.max(skew_ms, this.skew_ms - 1);
  }

  // Everyday replication is kept for minutes; elections are few, and are kept as long as there is room.
  forget() {
    if (this.events.length <= EVENTS_MAX && this.swept_ms > this.now() - SWEEP_MS) return;
    this.swept_ms = this.now();
    const oldest_ms = this.now() - KEPT_MS;
    this.events = this.events.filter((each) => each.at_ms >= oldest_ms || !EVERYDAY.has(each.kind)).slice(-EVENTS_MAX);
  }
}

export const live = new Live();

/** Return `live`, and render the component again at each status, and each second in case none comes. */
export function useLive() {
  const redraw = useRedraw();
  useListener(live, "state status", redraw);
  useInterval(redraw, 1000);
  return live;
}
