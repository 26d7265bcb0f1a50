"""The plant's three nodes, with slow flushes, small disks and slow links, and the watch on their memory."""

from __future__ import annotations

import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final

from tests.process.support.network import HUB, SUBNET, make_pi
from tests.process.support.nodes import ROOT, Node, Program
from tests.system.commands import enter, run
from tests.system.plant.signals import PATIENCE_S

FLUSH_MS: Final = ("5", "30")
"""The least and the most time that is added to a flush, as on an SD card."""

LINK: Final = ("tbf", "rate", "20mbit", "burst", "64kb", "latency", "30ms")

JOURNAL_BYTES: Final = 32 << 20
SETTINGS: Final = {
    # The least journal, so that an absence of minutes needs a snapshot.
    "RAFTBERRY_JOURNAL__SIZE_MAX": "32MiB",
    "RAFTBERRY_STORAGE__CHECKPOINT_BYTES": "16MiB",
    "RAFTBERRY_WATCH__KEEP_BYTES": "16MiB",
}


def make_nodes(folder: Path, disk_bytes: int, *, is_slowed: bool) -> list[Node]:
    # On a slow core, searches every half minute would be the largest part of the load that is timed.
    pace = "real" if is_slowed else "often"
    program = Program(
        "plant", command=(sys.executable, "-m", "tests.system.plant.node", pace), may_fork=False
    )
    nodes = []
    for number in (1, 2, 3):
        prefix = enter(f"pi-{number}", ROOT / "build/benchmarks/slow_flush", *FLUSH_MS)
        node = make_pi(folder, number, prefix=prefix, program=program, settings=SETTINGS)
        node.data.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={disk_bytes},mode=0700", "tmpfs", node.data)
        nodes.append(node)
    return nodes


def host_of(node: Node) -> str:
    return f"{SUBNET}.{node.name.removeprefix('pi-')}"


def command(node: Node, *words: str | Path) -> str:
    """Run a command at a node's own socket, with its default timeout, so that a stall fails. Return its output."""
    return run(sys.executable, "-m", "appliance", *words, "-e", node.socket, timeout_s=PATIENCE_S)


def join(first: Node, others: list[Node]) -> None:
    invite = first.invite("--uses", str(len(others)), host=host_of(first))

    def join_one(node: Node) -> None:
        node.serve()
        command(node, "join", host_of(first), invite, "--advertise", host_of(node))

    with ThreadPoolExecutor() as pool:
        list(pool.map(join_one, others))
    for node in (first, *others):
        node.wait_voters(1 + len(others))


def limit_links(nodes: list[Node]) -> None:
    for node in nodes:
        run(*enter(node.name, "tc", "qdisc", "replace", "dev", "eth0", "root", *LINK))


class _Discarding(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.send_header("X-Influxdb-Build", "OSS")
        self.end_headers()

    def log_message(self, *_: object) -> None: ...


def start_receiver() -> str:
    """Run a database on the plant's network that confirms all lines and keeps none. Return its URL."""
    server = ThreadingHTTPServer((HUB, 8086), _Discarding)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://{HUB}:8086/write?db=plant"


def _anonymous_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split("RssAnon:")[1].split()[0]) * 1_024


class MemoryWatch:
    """Samples the anonymous memory of each node together with its forwarding process.

    The store's mapped pages do not count: the kernel can drop them.
    """

    def __init__(self, nodes: list[Node]) -> None:
        self._nodes = nodes
        self._peaks_mb = {node.name: 0 for node in nodes}
        threading.Thread(target=self._sample, daemon=True).start()

    def take_peaks_mb(self) -> dict[str, int]:
        """Return each node's peak since the last call."""
        peaks_mb, self._peaks_mb = self._peaks_mb, dict.fromkeys(self._peaks_mb, 0)
        return peaks_mb

    def _sample(self) -> None:
        while True:
            time.sleep(0.05)
            for node in self._nodes:
                # A node may be away, or end at this moment.
                with suppress(OSError, IndexError, AssertionError):
                    size_mb = sum(map(_anonymous_bytes, (node.pid, *node.children))) // 10**6
                    self._peaks_mb[node.name] = max(self._peaks_mb[node.name], size_mb)
