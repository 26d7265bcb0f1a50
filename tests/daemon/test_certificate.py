"""The names in a node's certificate, and the public address of the CA's certificate."""

from __future__ import annotations

from pathlib import Path

import pytest

from appliance.config.load import load
from appliance.daemon.port_security import Trust, host_names
from appliance.errors import DataDirectoryRefused
from appliance.model import ClusterId, Member, MemberId
from appliance.security.keyring import Keyring
from appliance.security.profile import host_names as names_in
from appliance.storage.identity import Identity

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
    )
    assert keyring.authority is not None
    authority = keyring.authority.pem
    Trust(config, keyring, IDENTITY).renew()
    assert keyring.certificate is not None
    added = set(names_in(keyring.certificate)) - set(old)
    assert added == {"raftberry-cluster", "raftberry-cluster.local"}
    assert keyring.authority.pem == authority


@pytest.mark.parametrize("content", [b"", bytes(300)], ids=["empty", "zeros"])
@pytest.mark.parametrize(
    ("name", "way_out"), [("authority.pem", "copy it from another member"), ("OPEN", "write this machine's")]
)
def test_a_damaged_file_of_a_member_is_named_with_the_way_out(
    tmp_path: Path, name: str, way_out: str, content: bytes
) -> None:
    flags = {"storage.data": str(tmp_path), "node.name": "pi-1"}
    config = load(path=Path("/dev/null"), environment={}, flags=flags).listening("pi-1.local")
    members = [Member(MemberId(one), f"pi-{one}", 1, f"pi-{one}.local:7441") for one in (1, 2)]
    keyring = Keyring(tmp_path)
    keyring.found(IDENTITY.cluster_id)
    keyring.open_to_network("pi-1.local")
    Trust(config, keyring, IDENTITY).prepare(members)
    file = keyring.path / name
    sound = file.read_bytes()
    file.write_bytes(content)
    with pytest.raises(DataDirectoryRefused, match=f"{file} is corrupt.*{way_out}"):
        Trust(config, Keyring(tmp_path), IDENTITY).prepare(members)
    file.write_bytes(sound)
    keyring.node_file.unlink()
    Trust(config, Keyring(tmp_path), IDENTITY).prepare(members)
    assert Keyring(tmp_path).has_material
