"""The names in a node's certificate, and the public address of the CA's certificate."""

from __future__ import annotations

from pathlib import Path

import httpx
import pytest

from appliance.config.load import load
from appliance.daemon.port_security import Trust, host_names
from appliance.daemon.web_port import NodeProcessInfo, open_web
from appliance.model import ClusterId, MemberId
from appliance.node.access.access import Access
from appliance.security.keyring import Keyring
from appliance.security.profile import host_names as names_in
from appliance.storage.identity import Identity
from appliance.times.clock import system_clock
from tests.ingest.fake_node import FakeNode
from tests.process.support.nodes import free_port
from tests.web.fakes import FakeNode as WebNode
from tests.web.fakes import make_observing

IDENTITY = Identity(MemberId(1), "pi-1", "", ClusterId(2), (), ())


def test_a_certificate_without_the_shared_name_is_renewed(tmp_path: Path) -> None:
    flags = {"storage.data": str(tmp_path), "node.name": "pi-1", "client.address": "0.0.0.0:7440"}
    config = load(path=Path("/dev/null"), environment={}, flags=flags).listening("")
    old = [name for name in host_names(config) if not name.startswith("raftberry-cluster")]
    keyring = Keyring(tmp_path)
    keyring.found(IDENTITY.cluster_id)
    keyring.ensure(
        cluster_id=IDENTITY.cluster_id,
        member_id=IDENTITY.member_id,
        name="pi-1",
        hosts=old,
        wall_ns=system_clock.wall_ns(),
    )
    assert keyring.authority is not None
    authority = keyring.authority.pem
    Trust(config, keyring, IDENTITY).renew()
    assert keyring.certificate is not None
    added = set(names_in(keyring.certificate)) - set(old)
    assert added == {"raftberry-cluster", "raftberry-cluster.local"}
    assert keyring.authority.pem == authority


@pytest.mark.parametrize(("pem", "status"), [(b"-----BEGIN CERTIFICATE-----\n", 200), (b"", 404)])
async def test_the_ca_certificate_is_public(pem: bytes, status: int) -> None:
    address = f"127.0.0.1:{free_port()}"
    config = load(path=Path("/dev/null"), environment={}, flags={"web.address": address})
    node = FakeNode()
    access = Access(lambda: node.state.access, system_clock, is_token_required=True)
    process_info = NodeProcessInfo(config, {}, dict, lambda: pem)
    async with (
        open_web(config, node, process_info, access, make_observing(WebNode())),  # type: ignore[arg-type]
        httpx.AsyncClient(base_url=f"http://{address}", trust_env=False) as http,
    ):
        answer = await http.get("/ca.pem")
        assert (await http.get("/api/v1/series")).status_code == 401
    assert answer.status_code == status
    assert answer.content == pem or "not encrypted" in answer.text
