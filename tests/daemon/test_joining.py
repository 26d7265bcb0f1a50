"""The intent of a join on disk, between the steps."""

from __future__ import annotations

import asyncio
import json
import random
from pathlib import Path

import pytest
from msgspec.structs import replace

from appliance.config.load import load
from appliance.daemon import joining
from appliance.daemon.joining import Intent, Joiner, forget_intent, read_intent, write_intent
from appliance.errors import DataDirectoryRefused, NotFound
from appliance.model import ClusterId
from appliance.node.access.tokens import Secret, format_invite
from appliance.security.keyring import Authority

INTENT = Intent(
    host="pi-1.local",
    port=7440,
    invite="rbi1_invite",
    member_id=7,
    advertised_host="pi-2.local",
    key_pem="key",
    request_der="request",
    old_member_id=5,
    cluster_id=9,
    peers=[(6, "pi-1", "pi-1.local:7441")],
)

INVITE, OTHER_INVITE = (format_invite(Secret(bytes([number]) * 16, bytes(32))) for number in (1, 2))
JOINING = replace(INTENT, invite=INVITE, old_member_id=0, cluster_id=0, peers=[], authority_pem="pem")


def test_an_intent_has_golden_bytes_and_is_read_back(tmp_path: Path) -> None:
    """A node may be upgraded between two steps, so fields keep their names, and any added one has a default."""
    stored = (
        '{"advertised_host": "pi-2.local", "answer": "", "authority_pem": "", "cluster_id": 9, "host": "pi-1.local", '
        '"invite": "rbi1_invite", "key_pem": "key", "member_id": 7, "old_member_id": 5, '
        '"peers": [[6, "pi-1", "pi-1.local:7441"]], "port": 7440, "request_der": "request"}'
    )
    write_intent(tmp_path, INTENT)
    path = tmp_path / "security" / "JOIN"
    assert json.loads(path.read_text()).items() >= json.loads(stored).items()
    path.write_text(stored)
    found = read_intent(tmp_path)
    assert found is not None
    assert [tuple(peer) for peer in found.peers] == list(INTENT.peers)
    assert (found.host, found.member_id, found.is_rebuild) == ("pi-1.local", 7, True)
    assert "key" not in repr(found)
    forget_intent(tmp_path)
    assert read_intent(tmp_path) is None


def test_the_joined_name_survives_a_power_cut(tmp_path: Path) -> None:
    write_intent(tmp_path, replace(INTENT, name="pi-2"))
    found = read_intent(tmp_path)
    assert found is not None
    assert found.name == "pi-2"


def test_a_damaged_intent_is_refused(tmp_path: Path) -> None:
    write_intent(tmp_path, INTENT)
    for content in ("{", "[]", '{"host": "x"}'):
        (tmp_path / "security" / "JOIN").write_text(content)
        with pytest.raises(DataDirectoryRefused, match="remove it, then join again"):
            read_intent(tmp_path)


def test_a_corrected_intent_keeps_the_member_id_and_the_key() -> None:
    moved = JOINING.corrected(host="pi-9", port=7450, invite=INVITE, advertised_host="")
    assert moved == replace(JOINING, host="pi-9", port=7450)
    assert moved.endpoint == "pi-9:7450"
    other = JOINING.corrected(host="pi-9", port=7450, invite=OTHER_INVITE, advertised_host="me")
    assert other == replace(moved, invite=OTHER_INVITE, advertised_host="me", authority_pem="")


@pytest.mark.parametrize("answer", [b"pem", NotFound("no such invite")])
def test_a_late_answer_to_a_replaced_intent_changes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answer: bytes | NotFound
) -> None:
    config = load(path=None, environment={}, flags={"storage.data": str(tmp_path), "node.name": "pi-2"})
    mistyped = replace(JOINING, authority_pem="")
    right = mistyped.corrected(host="pi-9", port=7440, invite=INVITE, advertised_host="")
    write_intent(tmp_path, mistyped)
    joiner = Joiner(config, mistyped, random.Random(1))

    def fetch_authority(endpoint: str, _: bytes) -> bytes:
        assert endpoint == "pi-1.local:7440"
        joiner.abandon()
        write_intent(tmp_path, right)
        if isinstance(answer, NotFound):
            raise answer
        return answer

    monkeypatch.setattr(joining, "fetch_authority", fetch_authority)
    assert asyncio.run(joiner.run()) == ""
    assert read_intent(tmp_path) == right


@pytest.mark.parametrize("is_own_first", [True, False])
def test_only_the_invites_ca_is_trusted_whatever_a_stored_intent_holds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_own_first: bool
) -> None:
    """Up to 0.5.0, the intent got the whole text that the other node had sent."""
    config = load(path=None, environment={}, flags={"storage.data": str(tmp_path), "node.name": "pi-2"})
    own, other = Authority.create(ClusterId(1)), Authority.create(ClusterId(2))
    text = own.pem + other.pem if is_own_first else other.pem + own.pem
    invite = format_invite(Secret(own.fingerprint, bytes(32)))
    intent = replace(JOINING, invite=invite, authority_pem=text.decode(), request_der="")
    write_intent(tmp_path, intent)
    trusted = []

    def join(_endpoint: str, authority_pem: bytes, _request: object) -> None:
        trusted.append(authority_pem)
        raise NotFound("no such invite")

    monkeypatch.setattr(joining, "fetch_authority", lambda *_: own.pem)
    monkeypatch.setattr(joining.exchange, "join", join)
    asyncio.run(Joiner(config, intent, random.Random(1)).run())
    assert trusted == [own.pem]
