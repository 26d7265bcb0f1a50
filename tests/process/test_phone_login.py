"""The way of a phone over three Pis, each with the configuration of a new installation."""

from __future__ import annotations

import asyncio
import hashlib
import http.client
import json
import re
import socket
import ssl
from pathlib import Path
from typing import Any, Final

import pytest

from appliance.config.load import AUTO
from tests.process.support.logins import CALL, new_link, secret_of
from tests.process.support.network import NAME, SUBNET, in_network, make_pi, resolve
from tests.process.support.nodes import READY_TIMEOUT_S, Node, wait_for
from tests.system.commands import run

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


def start_nodes(folder: Path) -> dict[str, Node]:
    """Start the nodes, and return them by their address."""
    nodes = {}
    for number in (1, 2, 3):
        run("ip", "-n", f"pi-{number}", "route", "add", "default", "dev", "eth0")
        ports = ("client", "peer", "web", "broker", "broker_tls")
        nodes[f"{SUBNET}.{number}"] = make_pi(folder, number, **{f"{port}_address": AUTO for port in ports})
        nodes[f"{SUBNET}.{number}"].serve()
    return nodes


def named_one_of(addresses: list[str]) -> str:
    def find() -> str | None:
        found = asyncio.run(resolve())
        return found if found in addresses else None

    return wait_for(f"the name leads to one of {addresses}", find)


def open_and_log_in(node: Node, address: str) -> Phone:
    assert new_link(node).startswith(f"http://127.0.0.1:{PORT}/")
    unanswered = node.command("login", status=2)
    assert "Open it to the network" in unanswered.stderr
    assert "http://127.0.0.1" in node.command("login", "--local").stdout
    done = node.command("login", "--yes")
    link = done.stdout.splitlines()[-1]
    assert link.startswith(f"{ORIGIN}/#login=")
    named_one_of([address])
    plain = http.client.HTTPConnection(address, PORT, timeout=READY_TIMEOUT_S)
    plain.request("GET", "/")
    assert plain.getresponse().getheader("location") == f"https://{address}:{PORT}/"
    phone = Phone("".join(re.findall(r"(?m)^  ([0-9A-F ]{47})$", done.stderr)).replace(" ", "").lower())
    phone.ask(address, "/api/v1/session", {"link": secret_of(link)})
    assert phone.ask(address, "/api/v1/session")["role"] == "owner"
    return phone


def open_beside(house: Node, fresh: Node) -> None:
    """Open a second cluster, which must keep off the name."""
    wait_for(
        "the warning", lambda: "another cluster answers to" in fresh.command("login", status=None).stderr
    )
    fresh.command("login", "--yes")
    wait_for("the house to report", lambda: "it keeps off the name" in house.command("status").stderr)
    wait_for(
        "the new node to report", lambda: "this one keeps off the name" in fresh.command("status").stderr
    )
    assert not new_link(fresh).startswith(ORIGIN)


@pytest.mark.long
@in_network
def test_one_login_and_one_certificate_serve_a_phone_on_every_node(tmp_path: Path) -> None:
    nodes = start_nodes(tmp_path)
    first, *others = nodes
    phone = open_and_log_in(nodes[first], first)
    nodes[first].command("write", "kitchen", "temperature", "21.5")
    open_beside(nodes[first], nodes[others[0]])
    invite = phone.ask(first, CALL + "AccessService/CreateInvite", {"uses": 2})["invite"]
    for address in others:
        nodes[address].command("join", first, invite, "--advertise", address)
        wait_for("the CA's key", lambda address=address: "took over the CA's key" in nodes[address].log)
    nodes[first].kill()
    second = named_one_of(others)
    assert phone.ask(second, CALL + "AccessService/CreateToken", {"name": "a", "rights": {"read": ["*"]}})[
        "token"
    ]
    nodes[second].kill()
    (last,) = set(others) - {second}
    assert phone.ask(last, "/api/v1/session")["role"] == "owner"
    phone.ask(last, "/api/v1/series")
