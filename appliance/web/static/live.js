// @ts-nocheck
// What all nodes say, kept for some minutes: statuses (one a second) and consensus events.
//
// Times of other nodes are moved by the least difference seen between their sending and our node's receiving, so that
// an order of events across nodes means something even where clocks differ.

import { askAgain } from "./call.js";
import { useInterval, useListener, useRedraw } from "./ui/hooks.js";

const KEPT_MS = 10 * 60 * 1000;
const EVENTS_MAX = 20000;
const STATUSES_MAX = 700;
const SWEEP_MS = 10000;
export const EVERYDAY = new Set(["appended", "matched", "committed"]);
const OFFSETS_KEPT = 20;
const DELAY_MS_MAX = 250;

export const SILENT_MS = 3500;

// A node keeps a point each five seconds; one may be late.
const PAST_STEP_MS_MAX = 8000;

class NodeRecord {
  constructor(name) {
    this.name = name;
    this.statuses = [];
    this.past = [];
    this.offsets = [];
    this.heard_ms = 0;
    this.lastNumber = 0;
    this.lastTime_ms = 0;
  }

  get status() {
    return this.statuses.length ? this.statuses[this.statuses.length - 1].status : null;
  }

  offsetOf(message) {
    this.offsets.push(message.received_ms - message.sent_ms);
    if (this.offsets.length > OFFSETS_KEPT) this.offsets.shift();
    const least = Math.min(...this.offsets);
    // A delay on the way, not a clock that is off: most clusters have their clocks within a millisecond.
    return least >= 0 && least < DELAY_MS_MAX ? 0 : least;
  }

  // Events that were not seen yet: the first message of a page repeats some.
  fresh(events, offset_ms) {
    const found = [];
    for (const event of events) {
      const isNew = event.number > this.lastNumber || event.time_ms > this.lastTime_ms;
      if (!isNew) continue;
      this.lastNumber = event.number;
      this.lastTime_ms = event.time_ms;
      found.push({ ...event, node: this.name, at_ms: event.time_ms + offset_ms });
    }
    return found;
  }
}

export class Live extends EventTarget {
  constructor() {
    super();
    this.nodes = new Map();
    this.events = [];
    this.own = "";
    this.state = "connecting";
    this.opened_ms = 0;
    this.skew_ms = 0;
    this.missed = 0;
    this.source = null;
    this.isPaced = true;
  }

  // The browser's clock may be off: all shown times are those of the node that serves the page.
  now() {
    return Date.now() + this.skew_ms;
  }

  open() {
    this.close();
    this.source = new EventSource(`/api/v1/live?paced=${Number(this.isPaced)}`);
    this.source.addEventListener("hello", (event) => {
      if (this.isCutOff) askAgain();
      this.own = JSON.parse(event.data).node;
      if (this.state !== "open") this.opened_ms = Date.now();
      this.setState("open");
    });
    this.source.addEventListener("observation", (event) => this.take(JSON.parse(event.data)));
    this.source.addEventListener("error", () => this.setState("lost"));
  }

  // Paced events come with the next status, up to a second late, and cost the node far less.
  setPaced(isPaced) {
    if (isPaced === this.isPaced) return;
    this.isPaced = isPaced;
    if (this.source) this.open();
  }

  close() {
    this.source?.close();
    this.source = null;
  }

  setState(state) {
    this.state = state;
    this.dispatchEvent(new Event("state"));
  }

  // This node's own word comes first, then those it names; names sorted.
  names() {
    const names = new Set([...this.nodes.keys()]);
    for (const peer of this.nodes.get(this.own)?.status?.peers ?? []) names.add(peer.name);
    return [...names].sort();
  }

  isSilent(name, at_ms = this.now()) {
    const record = this.nodes.get(name);
    return !record || at_ms - record.heard_ms > SILENT_MS;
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

  // When a node was heard last, by this browser's clock; 0: not known.
  silentSince(name) {
    const heard_ms = this.nodes.get(name)?.heard_ms;
    if (heard_ms) return heard_ms - this.skew_ms;
    const ago_ms = this.nodes.get(this.own)?.status?.peers.find((peer) => peer.name === name)?.heard_ms_ago;
    return ago_ms > 0 ? Date.now() - ago_ms : 0;
  }

  statusAt(name, at_ms) {
    const statuses = this.nodes.get(name)?.statuses ?? [];
    let low = 0;
    let high = statuses.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (statuses[middle].at_ms <= at_ms) low = middle + 1;
      else high = middle;
    }
    return low ? statuses[low - 1] : null;
  }

  // Rate and latency at a time; before the page was opened, from what the node has kept of them. null: not known.
  paceAt(name, at_ms) {
    const seen = this.statusAt(name, at_ms);
    if (seen && at_ms - seen.at_ms < SILENT_MS) return seen.status;
    const kept = this.nodes.get(name)?.past.findLast((each) => each.at_ms <= at_ms);
    return kept && at_ms - kept.at_ms < PAST_STEP_MS_MAX ? kept.status : null;
  }

  take(message) {
    if (!this.nodes.has(message.node)) this.nodes.set(message.node, new NodeRecord(message.node));
    const record = this.nodes.get(message.node);
    if (message.node === this.own) {
      const skew = message.received_ms - Date.now();
      this.skew_ms = this.skew_ms ? Math.max(skew, this.skew_ms - 1) : skew;
    }
    const offset = record.offsetOf(message);
    record.heard_ms = message.received_ms;
    this.missed += message.missed_count;
    if (message.status) {
      if (message.status.past)
        record.past = message.status.past.map(([ago_ms, rate, latency_us]) => ({
          at_ms: message.sent_ms + offset - ago_ms,
          status: { readings_per_second: rate, commit_latency_us_median: latency_us },
        }));
      record.statuses.push({ at_ms: message.sent_ms + offset, status: message.status });
      while (record.statuses.length > STATUSES_MAX) record.statuses.shift();
    }
    const fresh = record.fresh(message.events, offset);
    if (fresh.length) this.keep(fresh);
    if (message.status) this.dispatchEvent(new Event("status"));
  }

  // Everyday replication is kept for minutes; elections are few, and are kept as long as there is room.
  forget() {
    const oldest = this.now() - KEPT_MS;
    if (this.events.length <= EVENTS_MAX && (this.swept_ms ?? 0) > this.now() - SWEEP_MS) return;
    this.swept_ms = this.now();
    this.events = this.events.filter((event) => event.at_ms >= oldest || !EVERYDAY.has(event.kind)).slice(-EVENTS_MAX);
  }

  // Sorted by time; what comes late is put in its place.
  keep(fresh) {
    for (const event of fresh) {
      let place = this.events.length;
      while (place > 0 && this.events[place - 1].at_ms > event.at_ms) place -= 1;
      this.events.splice(place, 0, event);
    }
    this.forget();
    this.dispatchEvent(new CustomEvent("events", { detail: fresh }));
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
