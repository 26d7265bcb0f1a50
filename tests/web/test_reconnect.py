"""An open page whose node loses power, in a model of Chromium's connections with a simulated clock."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.web.page_scripts import as_script, run_script

pytestmark = pytest.mark.slow

SCRIPT = """
const { hostname, backAfter_s, isSameNode, needsCredentials } = CASE;
const [DEATH_MS, END_MS] = [20e3, 120e3];
const back_ms = DEATH_MS + backAfter_s * 1000;
let now_ms = 0;
let timers = [];
Date.now = () => now_ms;
globalThis.setTimeout = (action, delay_ms) => timers.push({ at_ms: now_ms + delay_ms, action });
globalThis.setInterval = () => {};
globalThis.location = { hostname };
globalThis.document = new EventTarget();
globalThis.addEventListener = () => {};
AbortSignal.timeout = (delay_ms) => {
  const controller = new AbortController();
  setTimeout(() => controller.abort(), delay_ms);
  return controller.signal;
};

// A pool has six connections. An abort closes one that was idle, but an attempt to connect goes on.
const pools = { page: { idle: 0, stuck: 0 }, probes: { idle: 0, stuck: 0 } };
const attempts_s = [];
const isDown = () => now_ms >= DEATH_MS && now_ms < back_ms;
setTimeout(() => (pools.page.idle = isSameNode ? 0 : 5), DEATH_MS);
function isAnswered(pool) {
  if (pool.idle) return !pool.idle--;
  if (pool.stuck >= 6) return false;
  if (isDown()) attempts_s.push((now_ms - DEATH_MS) / 1000);
  pool.stuck += isDown();
  return !isDown();
}
globalThis.fetch = async (_, { credentials, signal }) => {
  signal.throwIfAborted();
  if (needsCredentials && credentials === "omit") throw new TypeError("refused");
  if (isAnswered(credentials === "omit" ? pools.probes : pools.page)) return Response.json({});
  return new Promise((_, fail) => signal.addEventListener("abort", () => fail(signal.reason)));
};
let streamCount = 0;
globalThis.EventSource = class extends EventTarget {
  constructor() {
    super();
    streamCount += 1;
    const isFirst = now_ms < DEATH_MS;
    const send = (type, data) => this.dispatchEvent(new MessageEvent(type, { data: JSON.stringify(data) }));
    const observe = () => {
      if (this.isClosed) return;
      const observation = { node: "a", sent_ms: now_ms, received_ms: now_ms, status: {}, events: [] };
      if (!isFirst || now_ms < DEATH_MS || (isSameNode && !isDown())) send("observation", observation);
      setTimeout(observe, 1000);
    };
    if (isAnswered(pools.page)) setTimeout(() => [send("hello", { node: "a" }), observe()], 0);
  }
  close() {
    this.isClosed = true;
  }
};

const { live } = await import("./live.js");
const { call, get } = await import("./call.js");
const { stayConnected } = await import("./reconnect.js");
live.open();
stayConnected();

// One read goes into a dead connection. Later the owner taps around.
const ended_s = { live: null, read: null, call: null };
const note = (what) => () => (ended_s[what] ??= (now_ms - back_ms) / 1000);
live.addEventListener("status", () => now_ms >= back_ms && note("live")());
if (!isSameNode) setTimeout(() => get("/api/v1/home").then(note("read")), DEATH_MS + 1000);
const tap = () => call("ClusterService/GetStatus").then(note("call"), () => {});
setTimeout(tap, Math.max(back_ms - 1000, DEATH_MS + 5500));
for (let count = 0; count < 20; count++) setTimeout(() => get("/api/v1/alarms"), DEATH_MS + 5500);

while (now_ms < END_MS) {
  timers.sort((one, other) => one.at_ms - other.at_ms);
  const { at_ms, action } = timers.shift();
  now_ms = at_ms;
  action();
  await new Promise(setImmediate);
}
const answer = () => ({ ended_s, attempts_s, streamCount, stuck: pools.page.stuck });
"""


def outage(folder: Path, hostname: str, back_after_s: int, **more: bool) -> Any:
    """Return what happened. `ended_s` counts from the node's return, and `attempts_s` from its death."""
    case = {"hostname": hostname, "backAfter_s": back_after_s, **more}
    return run_script(folder, SCRIPT.replace("CASE", as_script(case)))


@pytest.mark.parametrize(("hostname", "back_after_s"), [("192.0.2.50", 3), ("raftberry-cluster.local", 60)])
def test_stream_reads_and_calls_go_on_soon_after_a_move(
    tmp_path: Path, hostname: str, back_after_s: int
) -> None:
    found = outage(tmp_path, hostname, back_after_s)
    assert all(seconds is not None and seconds <= 15 for seconds in found["ended_s"].values()), found
    assert (found["stuck"], found["streamCount"]) == (0, 2)


def test_a_name_is_not_resolved_before_it_has_moved(tmp_path: Path) -> None:
    found = outage(tmp_path, "raftberry-cluster.local", 7)
    assert found["attempts_s"] == []
    assert found["ended_s"]["live"] <= 5


def test_the_page_returns_through_a_proxy_that_needs_credentials(tmp_path: Path) -> None:
    assert outage(tmp_path, "example.org", 3, needsCredentials=True)["ended_s"]["live"] is not None


def test_a_node_that_only_stalled_keeps_its_stream(tmp_path: Path) -> None:
    found = outage(tmp_path, "192.0.2.50", 7, isSameNode=True)
    assert (found["streamCount"], found["ended_s"]["call"]) == (1, 0)
