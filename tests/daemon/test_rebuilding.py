"""A node that waits for its rebuild while addresses change."""

from __future__ import annotations

import base64
import os
import random
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from appliance.config.load import Config, load
from appliance.daemon import rebuilding
from appliance.daemon.joining import Intent, complete
from appliance.daemon.own_addresses import move_advertised
from appliance.host.networks import OwnAddresses
from appliance.model import ClusterId, MachineId, Member, MemberId, hex_id
from appliance.security.keyring import Keyring
from appliance.storage.directory import DataDirectory
from appliance.storage.identity import Identity
from raftberry.internal.v1 import peer_pb2
from raftberry.v1 import join_pb2

OLD, NEW = "192.168.1.12", "192.168.178.22"
CLUSTER, ME, OTHER = ClusterId(9), MemberId(5), MemberId(6)


@pytest.fixture
def config(tmp_path: Path) -> Config:
    return load(
        path=Path(os.devnull), environment={}, flags={"storage.data": str(tmp_path), "node.name": "pi-2"}
    )


@pytest.fixture
def intent() -> Intent:
    members = (Member(ME, "pi-2", 2, f"{OLD}:7441"), Member(OTHER, "pi-1", 1, "old:7441"))
    return rebuilding.rebuild_intent(Identity(ME, "pi-2", "board", CLUSTER, (), members, 2), OLD)


@pytest.mark.parametrize("is_voter", [False, True])
def test_only_the_replica_of_a_single_voter_sets_its_data_aside(is_voter: bool) -> None:
    members = (Member(ME, "nas", 2, "nas:7441", is_voter), Member(OTHER, "pi-1", 1, "pi-1:7441"))
    made = rebuilding.rebuild_intent(Identity(ME, "nas", "board", CLUSTER, (), members, 2), OLD)
    assert made.keeps_data != is_voter


async def test_a_member_is_also_asked_at_its_hints(
    config: Config, intent: Intent, monkeypatch: pytest.MonkeyPatch
) -> None:
    silence = peer_pb2.ReplaceResponse(refusal="no answer")
    ask = AsyncMock(side_effect=[silence, silence, peer_pb2.ReplaceResponse(welcome=b"welcome")])
    monkeypatch.setattr(rebuilding, "ask_replacement", ask)
    rebuilder = rebuilding.Rebuilder(config, intent, random.Random(1))
    rebuilder.hints.note_given(OTHER, "typed:7441")
    rebuilder.hints.note_found(OTHER, "new:7441")
    rebuilder.hints.note_found(MemberId(99), "stranger:1")
    assert await rebuilder.run() == ""
    assert [call.args[0].address for call in ask.call_args_list] == ["old:7441", "typed:7441", "new:7441"]


def test_a_node_that_lost_its_address_during_the_wait_advertises_the_new_one(
    config: Config, intent: Intent
) -> None:
    DataDirectory.open(
        config.data, name="pi-2", machine_id=MachineId("board"), founders=(), draw_member_id=lambda: ME
    ).close()
    keyring = Keyring(config.data)
    keyring.found(CLUSTER)
    keyring.open_to_network(OLD)
    assert not move_advertised(config, keyring, OwnAddresses(all=(OLD,), local=(OLD,)))
    keyring.ensure(cluster_id=CLUSTER, member_id=ME, name="pi-2", hosts=[OLD])
    key, begin, chain = keyring.node_file.read_bytes().partition(b"-----BEGIN CERTIFICATE")
    welcome = join_pb2.JoinResponse(cluster_id=hex_id(CLUSTER), certificate_pem=begin + chain)
    welcome.members.add(member_id=hex_id(intent.member_id), name="pi-2", number=2)
    complete(
        config,
        replace(intent, key_pem=key.decode(), answer=base64.b64encode(welcome.SerializeToString()).decode()),
        MachineId("board"),
    )
    assert move_advertised(config, keyring, OwnAddresses(all=(NEW,), local=(NEW,)))
    assert keyring.advertised_host == NEW
