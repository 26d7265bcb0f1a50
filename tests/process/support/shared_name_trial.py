"""Three nodes in network namespaces: the cluster's name resolves to the leader, and to the next after a kill.

tests/process/test_shared_name.py runs this in a sandbox (tests/system/cluster/sandbox.py). It prints one line for each
step.
"""

from __future__ import annotations

import asyncio
import sys
import time
from pathlib import Path
from typing import Final

from zeroconf import AddressResolverIPv4  # type: ignore[attr-defined]
from zeroconf.asyncio import AsyncZeroconf

from appliance.host.shared_name import find_foreign
from tests.process.support.nodes import Node, wait_for
from tests.system.cluster.network import run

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


def make_nodes(folder: Path) -> dict[str, Node]:
    """Return the nodes by their address."""
    members = ",".join(f"pi-{number}={SUBNET}.{number}:7441" for number in (1, 2, 3))
    nodes = {}
    for number in (1, 2, 3):
        host = f"{SUBNET}.{number}"
        nodes[host] = Node(
            f"pi-{number}",
            folder / f"pi-{number}",
            members,
            client_address=f"{host}:7440",
            peer_address=f"{host}:7441",
            web_address=f"{host}:7442",
            prefix=("nsenter", f"--net=/run/netns/pi-{number}", "--"),
        )
    return nodes


async def resolve() -> str:
    """Ask the network for the name's address, without a cache."""
    asking = AsyncZeroconf(interfaces=[HUB])
    try:
        resolver = AddressResolverIPv4(f"{NAME}.local.")
        await resolver.async_request(asking.zeroconf, 1_000)
        return next(iter(resolver.parsed_addresses()), "")
    finally:
        await asking.async_close()


def check(nodes: dict[str, Node]) -> str:
    """Wait until the name resolves to the leader, and return the leader's address."""

    def is_there() -> str | None:
        found = asyncio.run(resolve())
        if found not in nodes:
            return None
        status = nodes[found].status(timeout_s=5) if nodes[found].is_running else None
        return found if status is not None and status.leader == nodes[found].name else None

    return wait_for("the name leads to the leader", is_there, timeout_s=60)


def main(folder: Path) -> None:
    make_network()
    nodes = make_nodes(folder)
    try:
        for node in nodes.values():
            node.start()
        first = check(nodes)
        status = nodes[first].status(timeout_s=5)
        assert status is not None
        print("first", first)
        print("foreign", asyncio.run(find_foreign(NAME, status.cluster_id, HUB)))
        print("foreign to another cluster", asyncio.run(find_foreign(NAME, "00", HUB)) == [first])
        nodes[first].kill()
        began_s = time.monotonic()
        second = check(nodes)
        print("moved", second != first)
        print(f"after {time.monotonic() - began_s:.1f} s", file=sys.stderr)
        nodes[second].terminate()
        # The third node may lead for a moment, until it notices that it has no majority.
        print("withdrawn", wait_for("nobody answers", lambda: asyncio.run(resolve()) == "", timeout_s=60))
    finally:
        for node in nodes.values():
            node.kill()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
