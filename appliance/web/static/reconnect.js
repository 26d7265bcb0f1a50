// Finds a node again when the page's own is gone, and the cluster's name or address has moved to another.
//
// A node without power closes no connection and refuses none. A browser has six connections to a host, and Chromium
// keeps trying to make one after its request was aborted. So while nothing answers, the page sends only a probe.

import { abandonRequests, holdRequests, releaseRequests } from "./call.js";
import { live, SILENT_MS } from "./live.js";

const LOOK_EVERY_MS = 1000;
const CONNECTIONS_MAX = 6;

const IS_NAME = location.hostname.endsWith(".local");

// Chromium keeps what it has resolved for a minute. A probe before the name has moved would tie the page to the dead
// node for so long, so the first waits for the lifetime of the name's records (host/shared_name.py).
const FIRST_PROBE_AFTER_MS = IS_NAME ? 10_000 : 0;

// Each probe that is given up keeps a connection. For a name, they must last until that minute is over.
const PROBE_MS_MAX = IS_NAME ? 12_000 : 8000;

const pause = (/** @type {number} */ time_ms) => new Promise((resolve) => setTimeout(resolve, time_ms));
const isSearching = () => live.source !== null && live.isCutOff;

/**
 * @param {RequestCredentials} credentials @param {number} limit_ms
 * @returns {Promise<"answered" | "refused" | "silent">}
 */
async function probe(credentials, limit_ms) {
  const signal = AbortSignal.timeout(limit_ms);
  try {
    await (await fetch("healthz", { credentials, signal, cache: "no-store" })).text();
    return "answered";
  } catch {
    return signal.aborted ? "silent" : "refused";
  }
}

/** Close the idle connections to a dead node. The browser would send the next requests into them. */
async function dropConnections() {
  abandonRequests();
  await Promise.all(Array.from({ length: CONNECTIONS_MAX }, () => probe("same-origin", LOOK_EVERY_MS)));
}

/** Return when the stream is opened anew, or the old one has gone on. */
async function reconnect() {
  const hasGoneSilent = live.state === "open";
  holdRequests();
  let wasRefused = false;
  while (isSearching()) {
    // Requests without credentials have six connections of their own, so these probes take none from the page.
    const isDue = !hasGoneSilent || Date.now() - live.heard_ms >= FIRST_PROBE_AFTER_MS;
    /** @type {string | false} */
    const outcome = isDue && (await probe(wasRefused ? "same-origin" : "omit", PROBE_MS_MAX));
    // If the node has closed its connections and refuses new ones, requests may as well fail at once.
    if (outcome === "answered" || (outcome === "refused" && !hasGoneSilent)) break;
    // A proxy may refuse whatever has no credentials.
    wasRefused = outcome === "refused";
    await pause(LOOK_EVERY_MS);
  }
  if (isSearching() && hasGoneSilent) {
    live.source?.disconnect();
    await dropConnections();
  }
  releaseRequests();
  if (!isSearching()) return;
  live.open();
  await Promise.race([pause(SILENT_MS), new Promise((end) => live.addEventListener("state", end, { once: true }))]);
}

/** Watch the stream for as long as the page is open. */
export async function stayConnected() {
  // A node that only stalled is back before a probe may tell.
  live.addEventListener("status", () => live.isCutOff || releaseRequests());
  for (;;) {
    await pause(LOOK_EVERY_MS);
    if (isSearching()) await reconnect();
  }
}
