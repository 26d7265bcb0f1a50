"""A home network of three Pis, for tests that run in namespaces of their own (tests/system/cluster/sandbox.py).

`python -m tests.process.support.network MODULE TEST FOLDER` is what `in_network` runs there.
"""

from __future__ import annotations

import functools
import importlib
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from zeroconf import AddressResolverIPv4  # type: ignore[attr-defined]
from zeroconf.asyncio import AsyncZeroconf

from tests.mounts import network_sandbox
from tests.process.support.forks import FORKS
from tests.process.support.nodes import ROOT, Node, Program
from tests.system.commands import enter, run

SUBNET: Final = "10.78.0"
HUB: Final = f"{SUBNET}.254"
NAME: Final = "raftberry-cluster"


def make_network() -> None:
    """Connect three namespaces and this one by a bridge."""
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "hub0", "type", "bridge", "mcast_snooping", "0")
    run("ip", "addr", "add", f"{HUB}/24", "dev", "hub0")
    run("ip", "link", "set", "hub0", "up")
    for number in (1, 2, 3):
        name = f"pi-{number}"
        run("ip", "netns", "add", name)
        run("ip", "link", "add", f"port-{name}", "type", "veth", "peer", "name", "eth0", "netns", name)
        run("ip", "link", "set", f"port-{name}", "master", "hub0", "up")
        run("ip", "-n", name, "link", "set", "lo", "up")
        run("ip", "-n", name, "addr", "add", f"{SUBNET}.{number}/24", "dev", "eth0")
        run("ip", "-n", name, "link", "set", "eth0", "up")


def make_pi(folder: Path, number: int, host: str = "0.0.0.0", **options: Any) -> Node:
    """Return a secured node on a Pi, with the default ports at this host. The options override that."""
    name = f"pi-{number}"
    addresses = {
        f"{kind}_address": f"{host}:{port}"
        for kind, port in (("client", 7440), ("peer", 7441), ("web", 7442))
    }
    defaults: dict[str, Any] = {"prefix": enter(name), "secured": True, **addresses}
    return Node(name, folder / name, **defaults | options)


def form(nodes: Sequence[Node]) -> None:
    """Start the first Pis, and join all others to the first."""
    for node in nodes:
        node.start()
    for node in nodes:
        node.wait_serving()
    invite = nodes[0].invite("--uses", str(len(nodes) - 1), host=f"{SUBNET}.1")
    endpoint = f"{SUBNET}.1:{nodes[0].client_address.rpartition(':')[2]}"
    for number, node in enumerate(nodes[1:], start=2):
        node.command("join", endpoint, invite, "--advertise", f"{SUBNET}.{number}", "--wait", "90s")
    for node in nodes:
        node.wait_voters(len(nodes))


async def resolve() -> str:
    """Ask the network for the name's address, without a cache."""
    asking = AsyncZeroconf(interfaces=[HUB])
    try:
        resolver = AddressResolverIPv4(f"{NAME}.local.")
        await resolver.async_request(asking.zeroconf, 1_000)
        return next(iter(resolver.parsed_addresses()), "")
    finally:
        await asking.async_close()


def in_network(test: Callable[[Path], None]) -> Callable[[Path], None]:
    """Let a test that takes only `tmp_path` run in a new sandbox with the network. Its processes end with that."""

    @functools.wraps(test)
    def run_inside(tmp_path: Path) -> None:
        sandbox = network_sandbox(tmp_path)
        command = [*sandbox, sys.executable, "-m", __name__, test.__module__, test.__name__, str(tmp_path)]
        subprocess.run(command, cwd=ROOT, env=Program().environment, check=True)

    return run_inside


if __name__ == "__main__":
    module, name, folder = sys.argv[1:]
    make_network()
    with FORKS.opened():
        getattr(importlib.import_module(module), name).__wrapped__(Path(folder))
