"""The shared address with real nodes: in a network of its own, and on a node that cannot hold one.

script/check address judges how long the steps take.
"""

from __future__ import annotations

import asyncio
import json
import signal
import socket
import ssl
import subprocess
import threading
import time
from pathlib import Path
from typing import Final

import pytest

from appliance.cli.cluster.address import PROBING_S
from appliance.host.address_unit import SOCKET_PATH
from raftberry.v1 import address_pb2, address_pb2_grpc
from tests.process.support.network import HUB, SUBNET, form, in_network, make_pi, resolve
from tests.process.support.nodes import ROOT, Node, wait_for
from tests.system.commands import enter, run

ADDRESS: Final = f"{SUBNET}.50"
WITH_OWN_RUN: Final = f'mount -t tmpfs tmpfs /run && ln -s "$0" {SOCKET_PATH} && exec "$@"'


class Pi:
    """A node in its namespace. A thread does the work of raftberry-address.socket."""

    def __init__(self, folder: Path, number: int) -> None:
        self.name = f"pi-{number}"
        self.host = f"{SUBNET}.{number}"
        self.units: list[subprocess.Popen[bytes]] = []
        path = str(folder / f"{number}.socket")
        self.node = make_pi(
            folder,
            number,
            peer_address=f"{self.host}:7441",
            broker_address="0.0.0.0:1883",
            broker_tls_address="0.0.0.0:8883",
            prefix=(*enter(self.name), "unshare", "--mount", "sh", "-c", WITH_OWN_RUN, path),
        )
        listener = socket.create_server(path, family=socket.AF_UNIX)
        threading.Thread(target=self._start_units, args=(listener,), daemon=True).start()

    def _start_units(self, listener: socket.socket) -> None:
        while True:
            with listener.accept()[0] as connection:
                command = (*enter(self.name), ROOT / "packaging/systemd/set-address")
                self.units.append(subprocess.Popen(command, stdin=connection, stdout=connection))

    def addresses(self) -> list[str]:
        return run("ip", "-n", self.name, "-4", "-brief", "address", "show", "eth0").split()[2:]

    def state(self) -> address_pb2.GetAddressResponse:
        stub = address_pb2_grpc.AddressServiceStub(self.node.channel)
        state: address_pb2.GetAddressResponse = stub.GetAddress(address_pb2.GetAddressRequest(), timeout=60)
        return state


class Trial:
    def __init__(self, folder: Path) -> None:
        self.pis = [Pi(folder, number) for number in (1, 2, 3)]

    def _wait_for_all(self) -> None:
        for pi in self.pis:
            pi.node.wait_voters(3)

    def answering(self, port: int = 7440) -> str:
        """Return the name in the certificate that answers for the address, or an empty text.

        It is the node's name, except at the web port, where all nodes share a certificate.
        """
        authority = self.pis[0].node.keyring.authority
        assert authority is not None
        context = ssl.create_default_context(cadata=authority.pem.decode())
        context.set_alpn_protocols(["h2", "http/1.1"])
        try:
            with (
                socket.create_connection((ADDRESS, port), timeout=0.3) as plain,
                context.wrap_socket(plain, server_hostname=ADDRESS) as secured,
            ):
                return str((secured.getpeercert() or {})["subject"][0][0][1])
        except OSError:
            return ""

    def holder(self, *gone: Pi) -> Pi:
        """Wait until exactly one node that is not gone has the address and answers there."""

        def find() -> Pi | None:
            holders = [pi for pi in self.pis if pi not in gone and f"{ADDRESS}/32" in pi.addresses()]
            return holders[0] if len(holders) == 1 and self.answering() == holders[0].name else None

        return wait_for("one holder that answers", find, timeout_s=60)

    def set_refuses(self) -> None:
        for address, status, reason in (
            (HUB, 5, "another machine"),
            ("10.79.0.50", 5, f"outside the subnets of its machine ({self.pis[1].host}/24)"),
            (f"{SUBNET}.255", 5, "first or last address"),
            (self.pis[2].host, 5, "own address of node pi-3"),
            (f"{ADDRESS}/24", 2, "no IPv4 address"),
        ):
            assert reason in (
                said := self.pis[1]
                .node.command("address", "set", address, "--timeout", "60s", status=status)
                .stderr
            ), said
        assert not self.pis[1].state().address
        self._wait_for_no_unit()

    def all_ports_answer(self) -> None:
        # Without a reading, the cluster keeps off the name for 30 s: the other nodes had it before they joined.
        self.pis[0].node.command("write", "door", "open", "1")
        began_s = time.monotonic()
        said = self.pis[1].node.command("address", "set", ADDRESS).stderr
        assert time.monotonic() - began_s >= PROBING_S
        assert f"checking for {PROBING_S} s" in said
        assert "DHCP" in said
        wait_for("the web port", lambda: self.answering(7442) == ADDRESS)
        self.pis[1].node.command("mqtt", "broker", "on")
        wait_for("the broker's port", lambda: self.holder().name == self.answering(8883))
        wait_for("the name", lambda: asyncio.run(resolve()) == ADDRESS)

        def is_shown() -> bool:
            holder = self.holder()
            shown = json.loads(self.pis[0].node.command("address", "-o", "json").stdout)
            status = self.pis[0].node.command("status", status=None).stderr
            return shown["holder"] == holder.name and f"{shown['address']} is held by {holder.name}" in status

        wait_for("the commands to name the holder", is_shown)

    def a_dropped_address_returns(self) -> None:
        run("ip", "-n", self.holder().name, "address", "flush", "to", f"{ADDRESS}/32")
        self.holder()

    def an_orderly_stop_hands_over(self) -> None:
        holder = self.holder()
        assert holder.node.terminate() == 0
        successor = self.holder(holder)
        wait_for("the release", lambda: holder.addresses() == [f"{holder.host}/24"])
        assert successor.state().epoch > 1
        certificate = holder.node.keyring.certificate
        holder.node.start()
        self._wait_for_all()
        assert holder.node.keyring.certificate == certificate

    def a_dead_cable_beside_wifi_leaves_one_holder(self) -> None:
        cut = self.holder()
        run("ip", "link", "add", "radio", "type", "veth", "peer", "name", "wlan0", "netns", cut.name)
        run("ip", "link", "set", "radio", "master", "hub0", "up")
        run("ip", "-n", cut.name, "address", "add", f"{SUBNET}.100/24", "dev", "wlan0", "metric", "600")
        run("ip", "-n", cut.name, "link", "set", "wlan0", "up")
        # The cable keeps its link.
        run("ip", "link", "set", f"port-{cut.name}", "nomaster")
        self.holder(cut)
        successor = self.holder()
        assert successor is not cut
        for _ in range(16):
            run("ip", "neighbour", "flush", "to", ADDRESS)
            wait_for("an answer", lambda: self.answering() == successor.name)
        run("ip", "link", "delete", "radio")
        run("ip", "link", "set", f"port-{cut.name}", "master", "hub0")
        wait_for("the return", lambda: cut.state().epoch == successor.state().epoch)
        self._wait_for_all()

    def a_power_cut_moves_it(self) -> None:
        self.dead = self.holder()
        run("ip", "link", "set", f"port-{self.dead.name}", "down")
        self.dead.node.kill()
        self.holder(self.dead)

    def the_last_node_takes_it_from_one_that_hangs(self) -> None:
        self.hanging = self.holder(self.dead)
        self.hanging.node.signal(signal.SIGSTOP)
        self.holder(self.dead, self.hanging)
        assert self.hanging.addresses() == [f"{self.hanging.host}/24"]

    def one_holder_is_named_afterwards(self) -> None:
        epoch = self.holder(self.dead, self.hanging).state().epoch
        self.hanging.node.signal(signal.SIGCONT)
        wait_for("a new epoch", lambda: self.hanging.state().epoch > epoch)
        self.holder()

    def delete_leaves_nothing(self) -> None:
        self.hanging.node.command("address", "delete")
        self._wait_for_no_unit()
        assert [pi.addresses() for pi in self.pis] == [[f"{pi.host}/24"] for pi in self.pis]
        self.hanging.node.command("address", "delete", status=4)

    def _wait_for_no_unit(self) -> None:
        wait_for("all units to end", lambda: all(unit.poll() == 0 for pi in self.pis for unit in pi.units))


@pytest.mark.long
@in_network
def test_the_address_outlives_a_stop_a_power_cut_and_a_hang(tmp_path: Path) -> None:
    # This side never asks again by itself, so only a gratuitous ARP can lead it to a new holder.
    run("ip", "ntable", "change", "name", "arp_cache", "dev", "hub0", "base_reachable", "3600000")
    trial = Trial(tmp_path)
    form([pi.node for pi in trial.pis])
    for step in (
        trial.set_refuses,
        trial.all_ports_answer,
        trial.a_dropped_address_returns,
        trial.an_orderly_stop_hands_over,
        trial.a_dead_cable_beside_wifi_leaves_one_holder,
        trial.a_power_cut_moves_it,
        trial.the_last_node_takes_it_from_one_that_hangs,
        trial.one_holder_is_named_afterwards,
        trial.delete_leaves_nothing,
    ):
        step()


def test_a_node_on_loopback_says_that_it_cannot_hold_an_address(node: Node) -> None:
    refused = node.command("address", "set", "192.0.2.50", "--timeout", "60s", status=5)
    assert "n1 cannot hold 192.0.2.50: it listens on loopback only" in refused.stderr
    assert "has no shared address" in node.command("address").stderr
