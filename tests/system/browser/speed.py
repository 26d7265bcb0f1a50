"""Measures how soon Home is shown, and what ten open pages cost the writers, on three nodes with a day of 1,000
series.

Run by script/check web speed [opening] [writes] [cpu]. It only prints figures: they depend on the machine's load.
"""

from __future__ import annotations

import asyncio
import math
import sys
import tempfile
import time
from pathlib import Path
from statistics import median
from typing import Any, Final

from playwright.sync_api import Page, sync_playwright

from appliance.node.status.observing import LEASE_NS
from benchmarks.harness.timed_turns import turns_since
from tests.process.support.nodes import ROOT, Cluster, Node
from tests.system.browser import loads
from tests.system.browser.tour import LOOKS, launch
from tests.system.browser.turns import is_for_pages, time_turns

BROWSER_START_MS: Final = 5_000
PAGES: Final = 10
ROUNDS: Final = 7
REFRESH_S: Final = 5.0
"""The time between two requests of an open page, as in home.js."""

SHOWN_MS: Final = """
window.shown = (async () => {
  const changed = () => new Promise((resolve) => {
    const observer = new MutationObserver(() => resolve(observer.disconnect()));
    observer.observe(document, { subtree: true, childList: true });
  });
  async function painted(isThere) {
    while (!isThere()) await changed();
    await new Promise(requestAnimationFrame);
    await scheduler.postTask(() => {}, { priority: "user-blocking" });
    return performance.now();
  }
  if (location.pathname === "/healthz") return painted(() => document.body?.textContent);
  const values = await painted(() => document.querySelector(".group .num")?.textContent);
  const all = [...document.querySelectorAll(".curve")];
  const inView = all.filter((one) => one.checkVisibility() && one.getBoundingClientRect().top < innerHeight);
  const curves = await painted(() => inView.every((one) => one.querySelector("path").getAttribute("d")));
  return [values, curves, inView.length];
})();
"""
"""Notes when the values and all curves in view are painted, counted from the start of the navigation."""


def visit(page: Page, url: str) -> Any:
    """Open an address with an empty cache, and return the result of SHOWN_MS."""
    page.context.new_cdp_session(page).send("Network.clearBrowserCache")
    # The browser is still busy with the last page.
    page.wait_for_timeout(700)
    page.goto(url, wait_until="commit")
    return page.evaluate("shown")


def open_home(cluster: Cluster) -> None:
    """Print the times of visits with an empty cache. At its first visit, a node has no curves ready."""
    with sync_playwright() as playwright, loads.sensors(cluster.leader(), per_message=50) as sensors:
        begin_s = time.monotonic()
        browser = launch(playwright)
        page = browser.new_page(**LOOKS["desktop"])  # type: ignore[arg-type]
        page.add_init_script(SHOWN_MS)
        page.wait_for_timeout(BROWSER_START_MS)
        for node in cluster.nodes * 2:
            floor_ms = visit(page, f"http://{node.web_address}/healthz")
            values_ms, curves_ms, count = visit(page, f"http://{node.web_address}/")
            print(
                f"{node.name}: values after {values_ms:.0f} ms, {count} curves after {curves_ms:.0f} ms; "
                f"a page of one word after {floor_ms:.0f} ms"
            )
        browser.close()
        rate = 50 * len(sensors.waits_ms(begin_s, math.inf)) / (time.monotonic() - begin_s)
    print(f"meanwhile {rate:.0f} readings per second", flush=True)


async def fetch(node: Node, path: str, after_s: float = 0) -> None:
    """Ask for a path and drop the answer, with little work: a real page runs on another machine."""
    await asyncio.sleep(after_s)
    reader, writer = await asyncio.open_connection(*node.web_address.split(":"))
    try:
        writer.write(f"GET /api/v1/{path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
        assert b" 200 " in await reader.readline()
        while await reader.read(1 << 16):
            pass
    finally:
        writer.close()


async def keep_pages_open(node: Node) -> float:
    """Send the requests that PAGES open pages send within REFRESH_S. Return the start of that span."""
    async with asyncio.TaskGroup() as group:
        streams = [group.create_task(fetch(node, "live?paced=1")) for _ in range(PAGES)]
        await asyncio.sleep(0.5)
        begin_s = time.monotonic()
        for page in range(PAGES):
            group.create_task(fetch(node, "home", page * REFRESH_S / PAGES))
        await asyncio.sleep(REFRESH_S)
        for stream in streams:
            stream.cancel()
    return begin_s


def compare_writes(leader: Node) -> None:
    """Print the rate of a client that writes as fast as it can, with pages open at the leader and without."""
    ratios = []
    with loads.sensors(leader, per_s=math.inf) as writer:
        for _ in range(ROUNDS):
            alone_s = time.monotonic()
            time.sleep(REFRESH_S)
            open_s = asyncio.run(keep_pages_open(leader))
            alone, beside = (len(writer.waits_ms(at_s, at_s + REFRESH_S)) for at_s in (alone_s, open_s))
            print(f"{alone} writes alone, {beside} beside {PAGES} pages", flush=True)
            ratios.append(beside / alone)
            # The other nodes keep reporting until their lease ends.
            time.sleep(LEASE_NS / 1e9)
    print(f"{PAGES} open pages slow writes by {1 - median(ratios):.1%}")


def share_of_pages(cluster: Cluster, notes: Path) -> None:
    """Print the CPU time that the pages take on the leader's loop. Other programs hardly change this figure."""
    for node in cluster:
        node.terminate()
        time_turns(node, notes / f"{node.name}.turns", above_ms=0)
    cluster.start()
    leader = cluster.leader()
    with loads.sensors(leader, per_s=math.inf):
        asyncio.run(fetch(leader, "home"))
        begin_s = asyncio.run(keep_pages_open(leader))
    turns = turns_since(notes / f"{leader.name}.turns", begin_s)
    pages_ms = sum(turn.took_ms for turn in turns if is_for_pages(turn))
    print(f"{PAGES} open pages take {pages_ms / (1_000 * REFRESH_S):.1%} of the time of the leader's loop")


def main(parts: list[str]) -> None:
    with tempfile.TemporaryDirectory(dir=ROOT / "build") as folder, Cluster(Path(folder)) as cluster:
        cluster.start()
        loads.fill(cluster.leader(), loads.series(1_000), minutes=1_440)
        for node in cluster:
            node.request_checkpoint()
        cluster.wait_equal_state()
        if "opening" in parts:
            open_home(cluster)
        if "writes" in parts:
            compare_writes(cluster.leader())
        if "cpu" in parts:
            share_of_pages(cluster, Path(folder))


if __name__ == "__main__":
    main(sys.argv[1:] or ["opening", "writes", "cpu"])
