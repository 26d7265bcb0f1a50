// One stream of server-sent events for all tabs. A browser has six connections to a host, so six streams would leave
// none for requests.
//
// Each tab connects, because a new stream begins with the recent past. The tab whose stream began last relays it, and
// the others close theirs. This needs neither Web Locks, which plain HTTP lacks, nor a SharedWorker, which many phones
// lack.

/** @typedef {{ type: string, data?: string, rank?: number }} Relayed */

export class SharedStream {
  /** @type {EventSource | null} */
  source = null;
  /** When this tab's stream began, with a random fraction against ties. Infinite while it connects. */
  rank = Infinity;
  listening = new AbortController();

  /**
   * @param {string} address
   * @param {Record<string, (data: string) => void>} handlers by type of event. "error" ends the stream
   */
  constructor(address, handlers) {
    this.address = address;
    this.handlers = handlers;
    this.channel = new BroadcastChannel(`${location.pathname}${address}`);
    const { signal } = this.listening;
    this.channel.addEventListener("message", ({ data }) => this.follow(data), { signal });
    addEventListener("pagehide", () => this.handOver(), { signal });
    document.addEventListener("freeze", () => this.handOver(), { signal });
    // A phone may suspend a hidden tab without telling it.
    document.addEventListener("visibilitychange", () => document.hidden || this.connect(), { signal });
    this.connect();
  }

  close() {
    this.handOver();
    this.listening.abort();
    this.channel.close();
  }

  connect() {
    if (this.source) return;
    this.rank = Infinity;
    this.source = new EventSource(this.address);
    for (const type of Object.keys(this.handlers))
      this.source.addEventListener(type, ({ data }) => this.relay(type, data));
  }

  disconnect() {
    this.source?.close();
    this.source = null;
  }

  handOver() {
    if (this.source && this.rank < Infinity) this.channel.postMessage({ type: "left" });
    this.disconnect();
  }

  /** @param {string} type @param {string} data */
  relay(type, data) {
    // The browser would try again by itself. reconnect.js does that without using up its connections.
    if (type === "error") this.disconnect();
    else if (this.rank === Infinity) this.rank = Date.now() + Math.random();
    if (this.rank < Infinity) this.channel.postMessage({ type, data, rank: this.rank });
    this.handlers[type](data);
  }

  /** @param {Relayed} message */
  follow({ type, data = "", rank = 0 }) {
    if (type === "left") return this.connect();
    if (this.source && this.rank >= rank) return;
    this.disconnect();
    this.handlers[type]?.(data);
  }
}
