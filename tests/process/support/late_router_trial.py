"""Two nodes in network namespaces start before their router, which then gives one of them another address.

tests/process/test_shared_name.py runs this in a sandbox (tests/system/cluster/sandbox.py).
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path
from typing import Final

from appliance.security.profile import host_names
from tests.process.support.nodes import wait_for
from tests.process.support.secured import SecuredNode
from tests.process.support.shared_name_trial import HUB, SUBNET, make_network, resolve
from tests.system.cluster.network import run

BEFORE: Final = {"pi-1": f"{SUBNET}.1", "pi-2": f"{SUBNET}.2"}
AFTER: Final = {"pi-1": f"{SUBNET}.1", "pi-2": f"{SUBNET}.22"}


def make_node(folder: Path, name: str) -> SecuredNode:
    return SecuredNode(
        name,
        folder / name,
        client_address="0.0.0.0:7440",
        peer_address="0.0.0.0:7441",
        web_address="0.0.0.0:7442",
        prefix=("nsenter", f"--net=/run/netns/{name}", "--"),
    )


def form(first: SecuredNode, second: SecuredNode) -> None:
    for node in (first, second):
        node.start()
    wait_for("both to serve", lambda: first.is_voter_of(1) and second.is_voter_of(1))
    invited = first.command("invite", "--host", BEFORE[first.name], "--timeout", "60s")
    *_, endpoint, invite = invited.stdout.split()[:5]
    joined = second.command("join", endpoint, invite, "--advertise", BEFORE[second.name], "--wait", "90s")
    assert joined.returncode == 0, joined.stderr
    wait_for("two voters", lambda: first.is_voter_of(2) and second.is_voter_of(2))


def has_moved(node: SecuredNode) -> bool:
    """Return whether the node's certificate and its list of members have the new addresses."""
    certificate = node.keyring.certificate
    assert certificate is not None
    members = node.command("members", "list").stdout
    return AFTER[node.name] in host_names(certificate) and all(
        f"{one}:7441" in members for one in AFTER.values()
    )


def main(folder: Path) -> None:
    make_network()
    nodes = [make_node(folder, name) for name in BEFORE]
    try:
        form(*nodes)
        for node in nodes:
            node.kill()
            run("ip", "-n", node.name, "address", "flush", "dev", "eth0")
            node.start()
        wait_for("both to run", lambda: all(node.name in node.command("status").stdout for node in nodes))
        for name, address in AFTER.items():
            run("ip", "-n", name, "address", "add", f"{address}/24", "dev", "eth0")
            run("ip", "-n", name, "route", "add", "default", "via", HUB)
        wait_for("the name", lambda: asyncio.run(resolve()) in AFTER.values(), timeout_s=60)
        wait_for("the new addresses", lambda: all(map(has_moved, nodes)), timeout_s=60)
    finally:
        for node in nodes:
            node.kill()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
