"""The cluster's name in a network of its own: it resolves to the leader, and follows new addresses."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from typing import Final

import pytest

from appliance.host.shared_name import find_foreign
from appliance.security.keyring import ADDRESS_FILE
from appliance.security.profile import host_names
from tests.process.support.network import HUB, NAME, SUBNET, form, in_network, make_pi, resolve
from tests.process.support.nodes import Node, wait_for
from tests.system.commands import run

AFTER: Final = {"pi-1": f"{SUBNET}.1", "pi-2": f"{SUBNET}.22"}
SWAPPED: Final = {"pi-1": AFTER["pi-2"], "pi-2": AFTER["pi-1"]}
NEW_SUBNET: Final = {"pi-1": "10.79.0.5", "pi-2": "10.79.0.6"}


def named_leader(nodes: dict[str, Node]) -> str:
    """Wait until the name resolves to the leader, and return the leader's address."""

    def is_there() -> str | None:
        found = asyncio.run(resolve())
        status = nodes[found].status(timeout_s=5) if found in nodes and nodes[found].is_running else None
        return found if status is not None and status.leader == nodes[found].name else None

    return wait_for("the name leads to the leader", is_there)


@pytest.mark.long
@in_network
def test_the_name_moves_to_the_next_leader(tmp_path: Path) -> None:
    hosts = {number: f"{SUBNET}.{number}" for number in (1, 2, 3)}
    members = ",".join(f"pi-{number}={host}:7441" for number, host in hosts.items())
    nodes = {
        host: make_pi(tmp_path, number, host, initial_members=members, secured=False)
        for number, host in hosts.items()
    }
    for node in nodes.values():
        node.start()
    first = named_leader(nodes)
    assert asyncio.run(find_foreign(NAME, nodes[first].wait_status().cluster_id, HUB)) == []
    # An election may move the name meanwhile.
    wait_for(
        "another cluster to find it",
        lambda: [named_leader(nodes)] == asyncio.run(find_foreign(NAME, "00", HUB)),
    )
    nodes[first].kill()
    nodes[named_leader(nodes)].terminate()
    # The third node may lead for a moment, until it notices that it has no majority.
    wait_for("nobody to answer", lambda: asyncio.run(resolve()) == "")


@pytest.mark.long
@in_network
def test_name_invite_and_certificate_stay_in_the_house_beside_docker_and_a_vpn(tmp_path: Path) -> None:
    def ip(line: str) -> None:
        run("ip", "-n", "pi-1", *line.split())

    def add_link(name: str, address: str) -> None:
        ip(f"link add {name} up type veth peer name peer-{name}")
        ip(f"link set peer-{name} up")
        ip(f"address add {address} dev {name}")

    house = f"{SUBNET}.1"
    add_link("docker0", "172.17.0.1/16")
    node = make_pi(tmp_path, 1)
    node.start()
    node.wait_serving()
    wait_for("the name without a gateway", lambda: asyncio.run(resolve()) == house)
    node.terminate()
    add_link("exit0", "100.64.0.7/32")
    ip("route add default dev exit0")
    node.start()
    node.wait_serving()
    wait_for("the name beside the VPN", lambda: asyncio.run(resolve()) == house)
    assert f"join {house} " in node.command("invite").stdout
    assert node.keyring.certificate is not None
    assert "100.64.0.7" not in host_names(node.keyring.certificate)
    # A second LAN, such as a modem's, takes the default route.
    add_link("usb0", "192.168.8.100/24")
    ip("route replace default via 192.168.8.1")
    wait_for("the new address", lambda: "192.168.8.100" in host_names(node.keyring.certificate))
    wait_for("the name beside the modem", lambda: asyncio.run(resolve()) == house)


def has_moved(node: Node, addresses: dict[str, str]) -> bool:
    """Return whether the node's certificate and its list of members have the new addresses."""
    certificate = node.keyring.certificate
    assert certificate is not None
    status = node.status()
    return (
        addresses[node.name] in host_names(certificate)
        and status is not None
        and status.has_quorum
        and {peer.name: peer.peer_address for peer in status.peers}
        == {name: f"{address}:7441" for name, address in addresses.items()}
    )


def wait_moved(nodes: list[Node], addresses: dict[str, str]) -> None:
    wait_for(f"{addresses}", lambda: all(has_moved(node, addresses) for node in nodes), timeout_s=60)


def lease(addresses: dict[str, str]) -> None:
    for name in addresses:
        run("ip", "-n", name, "address", "flush", "dev", "eth0")
    for name, address in addresses.items():
        run("ip", "-n", name, "address", "add", f"{address}/24", "dev", "eth0")
        run("ip", "-n", name, "route", "add", "default", "via", f"{address.rpartition('.')[0]}.254")


def follow_advice(node: Node, address: str) -> None:
    """Type the command that the node's status names, as soon as it names one."""

    def advice() -> re.Match[str] | None:
        status = node.status()
        return re.search(r"`sudo raftberry (members update .*?)`", " ".join(status.alarms if status else ()))

    words = wait_for("the advice", advice, timeout_s=60)[1].replace("NEW_ADDRESS", address).split()
    node.command(*words)


@pytest.mark.long
@in_network
def test_name_certificate_and_peers_follow_addresses_that_come_late_swap_and_move(tmp_path: Path) -> None:
    """Two nodes start before their router, which then gives one of them another address.

    Later they swap addresses. At last they get a new subnet without multicast, and the owner types what `status` says.
    """
    nodes = [make_pi(tmp_path, 1), make_pi(tmp_path, 2)]
    form(nodes)
    for node in nodes:
        node.kill()
        run("ip", "-n", node.name, "address", "flush", "dev", "eth0")
        node.start()
    wait_for(
        "both to run", lambda: all(node.name in node.command("status", status=None).stdout for node in nodes)
    )
    lease(AFTER)
    wait_for("the name", lambda: asyncio.run(resolve()) in AFTER.values(), timeout_s=60)
    wait_moved(nodes, AFTER)
    lease(SWAPPED)
    wait_moved(nodes, SWAPPED)
    for node in nodes:
        run("ip", "link", "set", f"port-{node.name}", "type", "bridge_slave", "mcast_flood", "off")
        node.kill()
    lease(NEW_SUBNET)
    for node in nodes:
        node.start()
    follow_advice(nodes[0], NEW_SUBNET["pi-2"])
    wait_moved(nodes, NEW_SUBNET)


@pytest.mark.long
@in_network
def test_invite_and_update_mend_addresses_that_were_lost_under_an_older_version(tmp_path: Path) -> None:
    first, second, third = (make_pi(tmp_path, number) for number in (1, 2, 3))
    form([first, second])
    for node in (first, second):
        node.kill()
        (node.keyring.path / ADDRESS_FILE).unlink()
    moved = NEW_SUBNET | {"pi-3": "10.79.0.7"}
    lease(moved)
    for node in (first, second, third):
        node.start()
    for node in (first, second, third):
        node.wait_serving()
    first.command("members", "update", "pi-2", "--peer-address", f"{moved['pi-2']}:7441")
    wait_for("pi-2 to take its address", lambda: second.keyring.advertised_host == moved["pi-2"])
    invited = first.command("invite", "--timeout", "60s")
    assert f"invite --host {SUBNET}.1" in invited.stderr
    third.command(*invited.stdout.split()[2:], "--wait", "90s")
    wait_moved([first, second, third], moved)
