"""The way of a phone over three nodes in network namespaces, each with the configuration of a new installation.

tests/process/test_logins.py runs this in a sandbox (tests/system/cluster/sandbox.py). It prints one line for each step.
"""

from __future__ import annotations

import asyncio
import hashlib
import http.client
import json
import re
import socket
import ssl
import sys
from pathlib import Path
from typing import Any, Final

from appliance.config.load import AUTO
from tests.process.support.forks import FORKS
from tests.process.support.logins import CALL, new_link, secret_of
from tests.process.support.nodes import READY_TIMEOUT_S, wait_for
from tests.process.support.secured import SecuredNode
from tests.process.support.shared_name_trial import NAME, SUBNET, make_network, resolve
from tests.system.cluster.network import run

HOST: Final = f"{NAME}.local"
PORT: Final = 7442
ORIGIN: Final = f"https://{HOST}:{PORT}"


class Phone:
    """A client that accepts one certificate, as a browser does after its warning."""

    def __init__(self, fingerprint: str) -> None:
        self._fingerprint = fingerprint
        self._cookie = ""
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname = False
        self._tls.verify_mode = ssl.CERT_NONE

    def ask(self, address: str, path: str, body: object = None) -> Any:
        with socket.create_connection((address, PORT), READY_TIMEOUT_S) as plain:
            connection = http.client.HTTPConnection(HOST, PORT)
            connection.sock = self._tls.wrap_socket(plain, server_hostname=HOST)
        certificate = connection.sock.getpeercert(binary_form=True) or b""
        assert hashlib.sha256(certificate).hexdigest() == self._fingerprint, (
            f"another certificate at {address}"
        )
        headers = {"Origin": ORIGIN, "Cookie": self._cookie}
        connection.request(
            "GET" if body is None else "POST", path, body if body is None else json.dumps(body), headers
        )
        answer = connection.getresponse()
        text = answer.read()
        connection.close()
        assert answer.status == 200, text
        if cookie := answer.getheader("set-cookie"):
            assert cookie.startswith("__Host-")
            assert "Secure" in cookie
            self._cookie = cookie.partition(";")[0]
        return json.loads(text)


def make_nodes(folder: Path) -> dict[str, SecuredNode]:
    """Return the nodes by their address."""
    nodes = {}
    for number in (1, 2, 3):
        name = f"pi-{number}"
        run("ip", "-n", name, "route", "add", "default", "dev", "eth0")
        prefix = ("nsenter", f"--net=/run/netns/{name}", "--")
        ports = ("client", "peer", "web", "broker", "broker_tls")
        addresses: dict[str, Any] = {f"{port}_address": AUTO for port in ports}
        nodes[f"{SUBNET}.{number}"] = SecuredNode(name, folder / name, prefix=prefix, **addresses)
    return nodes


def named_one_of(addresses: list[str]) -> str:
    def find() -> str | None:
        found = asyncio.run(resolve())
        return found if found in addresses else None

    return wait_for(f"the name leads to one of {addresses}", find)


def open_and_log_in(node: SecuredNode, address: str) -> Phone:
    assert new_link(node).startswith(f"http://127.0.0.1:{PORT}/")
    unanswered = node.command("login")
    assert unanswered.returncode == 2
    assert "Open it to the network" in unanswered.stderr
    assert "http://127.0.0.1" in node.command("login", "--local").stdout
    done = node.command("login", "--yes", "--timeout", "60s")
    assert done.returncode == 0, done.stderr
    link = done.stdout.splitlines()[-1]
    assert link.startswith(f"{ORIGIN}/#login=")
    named_one_of([address])
    plain = http.client.HTTPConnection(address, PORT, timeout=READY_TIMEOUT_S)
    plain.request("GET", "/")
    assert plain.getresponse().getheader("location") == f"https://{address}:{PORT}/"
    print("opened")
    phone = Phone("".join(re.findall(r"(?m)^  ([0-9A-F ]{47})$", done.stderr)).replace(" ", "").lower())
    phone.ask(address, "/api/v1/session", {"link": secret_of(link)})
    assert phone.ask(address, "/api/v1/session")["role"] == "owner"
    print("logged in")
    return phone


def open_beside(house: SecuredNode, fresh: SecuredNode) -> None:
    """Open a second cluster, which must keep off the name."""
    wait_for("the warning", lambda: "another cluster answers to" in fresh.command("login").stderr)
    fresh.command("login", "--yes", "--timeout", "60s").check_returncode()
    wait_for("the house to report", lambda: "it keeps off the name" in house.command("status").stderr)
    wait_for(
        "the new node to report", lambda: "this one keeps off the name" in fresh.command("status").stderr
    )
    assert not new_link(fresh).startswith(ORIGIN)
    print("kept off")


def walk(nodes: dict[str, SecuredNode]) -> None:
    first, *others = nodes
    phone = open_and_log_in(nodes[first], first)
    nodes[first].command("write", "kitchen", "temperature", "21.5", "--timeout", "60s").check_returncode()
    open_beside(nodes[first], nodes[others[0]])
    invite = phone.ask(first, CALL + "AccessService/CreateInvite", {"uses": 2})["invite"]
    for address in others:
        done = nodes[address].command("join", first, invite, "--advertise", address, "--timeout", "60s")
        assert done.returncode == 0, done.stderr
        wait_for("the CA's key", lambda address=address: "took over the CA's key" in nodes[address].log)
    print("joined")
    nodes[first].kill()
    second = named_one_of(others)
    assert phone.ask(second, CALL + "AccessService/CreateToken", {"name": "a", "rights": {"read": ["*"]}})[
        "token"
    ]
    print("moved")
    nodes[second].kill()
    (last,) = set(others) - {second}
    assert phone.ask(last, "/api/v1/session")["role"] == "owner"
    phone.ask(last, "/api/v1/series")
    print("reads without a majority")


def main(folder: Path) -> None:
    make_network()
    nodes = make_nodes(folder)
    try:
        for node in nodes.values():
            node.start()
        for node in nodes.values():
            node.wait_serving()
        walk(nodes)
    finally:
        for node in nodes.values():
            node.kill()


if __name__ == "__main__":
    with FORKS.opened():
        main(Path(sys.argv[1]))
