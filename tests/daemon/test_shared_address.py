"""The node's side of the unit that sets the shared address, and the address in its certificate."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from appliance.config.load import Config, load
from appliance.daemon.port_security import Trust
from appliance.daemon.shared_address import UnitSetter, refusal_reason_of
from appliance.host import address_unit
from appliance.model import ClusterId, Member, MemberId
from appliance.mqtt.broker.server.certificate import OWN_KEYS, BrokerCertificate
from appliance.replication.serving.interfaces import Reply, Request, Result
from appliance.security.keyring import NODE_FILE, Keyring
from appliance.security.profile import host_names
from appliance.storage.identity import Identity

ADDRESS = "192.0.2.50"


def opened(**flags: str) -> Config:
    named = {key.replace("__", "."): value for key, value in flags.items()}
    return load(path=Path("/dev/null"), environment={}, flags=named).listening("pi-1.local")


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        ({}, ""),
        ({"client__address": "[::]:7440", "peer__address": "192.0.2.1:7441"}, ""),
        ({"web__address": "127.0.0.1:7442"}, ""),
        ({"client__address": "127.0.0.1:74"}, "it listens at 127.0.0.1:74 only; set client.address to 0.0.0.0:74"),
        ({"web__address": "192.0.2.1:80"}, "it listens at 192.0.2.1:80 only; set web.address to 0.0.0.0:80"),
        ({"broker__address": "192.0.2.1:83"}, "it listens at 192.0.2.1:83 only; set broker.address to 0.0.0.0:83"),
        ({"broker__tls_address": ""}, ""),
        ({"devices__address": "[::]:8086"}, "it listens at [::]:8086 only; set devices.address to 0.0.0.0:8086"),
    ],
)  # fmt: skip
def test_a_node_holds_the_address_only_if_its_ports_answer_there(flags: dict[str, str], reason: str) -> None:
    assert refusal_reason_of(opened(**flags)) == reason


async def reply_to(setter: UnitSetter, listener: socket.socket, sent: list[bytes] | None) -> Reply:
    """Return what the node makes of a unit that sends these pieces and ends. None: the unit hangs."""
    loop = asyncio.get_running_loop()
    replies: asyncio.Queue[Reply] = asyncio.Queue()
    setter.request(Request.ASK, ADDRESS, replies.put_nowait)
    with (await loop.sock_accept(listener))[0] as unit:
        assert await loop.sock_recv(unit, 100) == f"ask {ADDRESS}\n".encode()
        for piece in sent or ():
            await loop.sock_sendall(unit, piece)
            await asyncio.sleep(0)
        if sent is not None:
            unit.shutdown(socket.SHUT_WR)
        reply = await replies.get()
        setter.close()
    return reply


@pytest.mark.parametrize(
    ("sent", "result", "text"),
    [
        ([b"taken 02:", b"00\n"], Result.TAKEN, "02:00"),
        ([b"what \xff\n"], Result.FAILED, "\ufffd"),
        ([b"done"], Result.FAILED, "has ended"),
        ([b"x" * (address_unit.REPLY_BYTES_MAX + 1)], Result.FAILED, "no reply"),
        (None, Result.FAILED, "gave no answer"),
    ],
)
def test_every_request_gets_a_reply_and_the_next_one_connects_again(
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
    sent: list[bytes] | None,
    result: Result,
    text: str,
) -> None:
    path = str(tmp_path_factory.mktemp("unit") / "s")

    async def run(listener: socket.socket) -> None:
        setter = UnitSetter(opened(), path)
        monkeypatch.setattr(address_unit, "REPLY_WITHIN_S", 0.01 if sent is None else 60)
        reply = await reply_to(setter, listener, sent)
        assert reply.result is result
        assert text in reply.text
        monkeypatch.setattr(address_unit, "REPLY_WITHIN_S", 60)
        assert await reply_to(setter, listener, [b"done\n"]) == Reply(Result.DONE)

    with socket.create_server(path, family=socket.AF_UNIX) as listener:
        listener.setblocking(False)
        asyncio.run(run(listener))


def test_a_node_without_the_unit_says_so(tmp_path_factory: pytest.TempPathFactory) -> None:
    replies: list[Reply] = []

    async def run() -> None:
        setter = UnitSetter(opened(), str(tmp_path_factory.mktemp("unit") / "s"))
        setter.request(Request.CHECK, ADDRESS, replies.append)

    asyncio.run(run())
    [reply] = replies
    assert reply.result is Result.UNABLE
    assert "it needs the unit raftberry-address.socket" in reply.text


def test_the_certificate_follows_the_address_and_a_failed_write_ends_nothing(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    identity = Identity(MemberId(1), "pi-1", "", ClusterId(2), (), ())
    keyring = Keyring(tmp_path)

    def start() -> Trust:
        trust = Trust(opened(node__name="pi-1"), keyring, identity)
        trust.prepare([Member(identity.member_id, "pi-1", 1, "")])
        return trust

    def hosts() -> list[str]:
        assert keyring.certificate is not None
        return host_names(keyring.certificate)

    start().set_shared_address(ADDRESS)
    trust = start()
    assert ADDRESS in hosts()
    obstacle = keyring.path / f"{NODE_FILE}.tmp"
    obstacle.mkdir()
    trust.set_shared_address("")
    assert "does not follow the shared address" in caplog.text
    obstacle.rmdir()
    trust.renew()
    assert ADDRESS not in hosts()


def test_the_broker_of_a_cluster_without_a_ca_also_names_the_address(tmp_path: Path) -> None:
    identity = Identity(MemberId(1), "pi-1", "", ClusterId(2), (), ())
    settings = SimpleNamespace(address="")
    core = SimpleNamespace(me=identity, state=SimpleNamespace(settings=settings))
    keyring = Keyring(tmp_path)
    certificate = BrokerCertificate(keyring, list, cast(Any, core))
    first = certificate.context()
    settings.address = ADDRESS
    assert certificate.context() is not first
    issued = Keyring(keyring.path / OWN_KEYS).certificate
    assert issued is not None
    assert ADDRESS in host_names(issued)
