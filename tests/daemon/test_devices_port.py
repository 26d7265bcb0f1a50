"""The port without encryption: its paths, its access rules, and when it is closed."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import httpx
import pytest

from appliance.config.load import Config, load
from appliance.daemon.port_security import Trust
from appliance.errors import ConfigurationError
from appliance.ingest.influx.handler import SharedIngest
from appliance.model import ClusterId, MemberId
from appliance.node.access.access import Access
from appliance.security.keyring import Keyring
from appliance.storage.identity import Identity
from appliance.times.clock import system_clock
from appliance.web.devices_port import open_devices
from tests.ingest.line_port import line_port
from tests.memory_node import MemoryNode
from tests.process.support.nodes import free_port


def open_at(address, node):
    access = Access(lambda: node.state.access, system_clock, is_token_required=False)
    return open_devices(address, node, access, SharedIngest(), is_any_host_allowed=False)


@asynccontextmanager
async def port() -> AsyncIterator[tuple[MemoryNode, httpx.AsyncClient]]:
    address = f"127.0.0.1:{free_port()}"
    async with (
        line_port() as lines,
        open_at(address, lines.node),
        httpx.AsyncClient(base_url=f"http://{address}", trust_env=False) as http,
    ):
        yield lines.node, http


async def test_the_port_accepts_readings_and_returns_none() -> None:
    async with port() as (node, http):
        assert (await http.post("/write?precision=s", content="balcony x=1 1700000000")).status_code == 204
        assert await node.readings("balcony", "x") == {1_700_000_000 * 10**9: 1}
        assert (await http.get("/ping")).status_code == 204
        for path in ("/", "/metrics", "/healthz", "/api/v1/series", "/api/v1/readings", "/api/v1/session"):
            assert (await http.get(path)).status_code == 404


async def test_pages_of_other_sites_cannot_write() -> None:
    async with port() as (node, http):
        evil = {"origin": "http://evil.example"}
        assert (await http.post("/write", content="a x=1", headers=evil)).status_code == 403
        rebound = {"host": "evil.example", "origin": "http://evil.example"}
        assert (await http.post("/write", content="a x=1", headers=rebound)).status_code == 421
    assert node.operations == []


async def test_an_address_that_cannot_be_opened_names_its_option() -> None:
    async with port() as (node, http):
        taken = http.base_url.netloc.decode()
        with pytest.raises(ConfigurationError, match=f"devices.address {taken} cannot be opened"):
            async with open_at(taken, node):
                raise AssertionError


def configuration(folder: Path, **flags: object) -> Config:
    named = {"storage.data": str(folder), "devices.address": "0.0.0.0:8086", **flags}
    return load(path=Path("/dev/null"), environment={}, flags=named)


@pytest.mark.parametrize(
    ("flags", "is_open"),
    [
        ({}, False),
        ({"security.require_tokens": True}, True),
        ({"security.insecure": True}, True),
        ({"devices.address": "127.0.0.1:8086"}, True),
        ({"client.address": "0.0.0.0:7440"}, True),
    ],
)
def test_the_port_is_closed_to_other_machines_without_tokens(
    tmp_path: Path, flags: dict[str, object], *, is_open: bool
) -> None:
    config = configuration(tmp_path, **flags).listening("")
    identity = Identity(MemberId(1), "a", "", ClusterId(2), (), ())
    trust = Trust(config, Keyring(tmp_path), identity)
    assert trust.devices_address == (config.devices.address if is_open else "")
    alarms = [one.text for one in trust.status().problems if one.code == "devices_port_closed"]
    assert bool(alarms) is not is_open


def test_the_port_is_off_by_default(tmp_path: Path) -> None:
    config = load(path=Path("/dev/null"), environment={}, flags={"storage.data": str(tmp_path)}).listening("")
    trust = Trust(config, Keyring(tmp_path), Identity(MemberId(1), "a", "", ClusterId(2), (), ()))
    assert trust.devices_address == ""


def test_the_port_cannot_share_an_address(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match=r"devices.address: 127.0.0.1:7442 is already web.address"):
        configuration(tmp_path, **{"devices.address": "127.0.0.1:7442"})
