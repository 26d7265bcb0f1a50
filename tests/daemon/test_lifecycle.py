"""The remedy of a quarantined node, and the correction of a mistyped join."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest
from msgspec import Struct
from msgspec.structs import replace

from appliance.config.load import load
from appliance.daemon import standing_by
from appliance.daemon.assembly import Serving
from appliance.daemon.joining import Intent, Joiner, read_intent, write_intent
from appliance.daemon.lifecycle import Lifecycle
from appliance.errors import ConditionFailed, InvalidArgument
from appliance.host.notify import Notifier
from appliance.model import ClusterId, Member, MemberId, Role
from appliance.node.access.tokens import Secret, format_invite
from appliance.peers.founding import FounderResponse
from appliance.security.keyring import Keyring
from appliance.storage.directory import discarded_name
from appliance.storage.identity import Identity


class Directory(Struct, dict=True):
    identity: Identity


class Served(Struct, dict=True):
    """The parts of Serving that `remedy` uses."""

    size: int

    def __post_init__(self) -> None:
        members = tuple(Member(MemberId(n), f"pi-{n}", n, f"pi-{n}:7441") for n in range(1, self.size + 1))
        self.directory = Directory(Identity(MemberId(1), "pi-1", "m", ClusterId(1), (), members))


def lifecycle(tmp_path: Path, size: int, *, rebuild_after: str = "30s", refusal: str = "") -> Lifecycle:
    flags: dict[str, Any] = {
        "storage.data": str(tmp_path),
        "node.name": "pi-1",
        "cluster.rebuild_after": rebuild_after,
    }
    config = load(path=None, environment={}, flags=flags)
    made = Lifecycle(config, random.Random(1), cast(Notifier, None), lambda: config)
    made.serving, made.rebuild_refusal = cast(Serving, Served(size)), refusal
    return made


@pytest.mark.parametrize(
    ("made", "words"),
    [
        ({"size": 3}, "its peers rebuild it automatically, from 30 s on"),
        ({"size": 1}, "nobody else has this data: `sudo raftberry backup --data "),
        (
            {"size": 3, "rebuild_after": "0s"},
            "it waits for you (cluster.rebuild_after is 0): on another member",
        ),
        (
            {"size": 3, "refusal": "who are you?"},
            "its peers do not rebuild it (who are you?): on another member",
        ),
    ],
)
def test_the_alarm_says_what_happens_next_and_whether_it_needs_an_operator(
    tmp_path: Path, made: dict[str, Any], words: str
) -> None:
    text = lifecycle(tmp_path, **made).remedy()
    assert text.startswith(words)
    assert ("sudo raftberry members remove pi-1" in text) == ("on another member" in words)


def test_the_only_voter_waits_for_no_rebuild_and_names_its_copy(tmp_path: Path) -> None:
    made = lifecycle(tmp_path, 2)
    directory: Any = cast(Served, made.serving).directory
    first, second = directory.identity.members
    directory.identity = replace(directory.identity, members=(first, replace(second, is_voter=False)))
    # There is no loop here, so the scheduling of a rebuild would raise.
    made.rebuild_later("damage")
    assert "`sudo raftberry recover` on the replica" in made.remedy()
    assert "`sudo raftberry backup --local FILE`" in made.remedy()


@pytest.mark.parametrize("is_replica", [True, False])
async def test_no_automatic_rebuild_sets_a_second_store_aside(tmp_path: Path, is_replica: bool) -> None:
    made = lifecycle(tmp_path, 3 - is_replica, rebuild_after="1ms")
    served: Any = made.serving
    served.trust = SimpleNamespace(keyring=SimpleNamespace(advertised_host="pi-1.local"))
    first, *others = served.directory.identity.members
    members = (replace(first, is_voter=not is_replica), *others)
    served.directory.identity = replace(served.directory.identity, members=members)
    folder = tmp_path / discarded_name(MemberId(1))
    folder.mkdir()
    made.rebuild_later("damage")
    # Timers run in the order of their times, so the rebuild's is first.
    await asyncio.sleep(0.01)
    assert (read_intent(tmp_path) is None) == is_replica
    assert (f"`sudo raftberry backup --data {folder} FILE`" in made.remedy()) == is_replica
    assert (f"`sudo rm -r {folder}`" in made.remedy()) == is_replica
    folder.rmdir()
    await asyncio.wait_for(made.stopped.wait(), 60)
    intent = read_intent(tmp_path)
    assert intent is not None
    assert intent.keeps_data == is_replica


async def test_what_an_interrupted_restore_left_is_named_until_it_is_gone(tmp_path: Path) -> None:
    made, folder = lifecycle(tmp_path, 1), tmp_path / "restore.building"
    folder.mkdir()
    made.find_reported_files()
    assert [f"`sudo rm -r {folder}`" in one.text for one in made.problems()] == [True]
    folder.rmdir()
    assert made.problems() == []


INVITE = format_invite(Secret(bytes(16), bytes(32)))
MISTYPED = Intent(
    "pi-9.local",
    7440,
    INVITE,
    member_id=7,
    advertised_host="pi-2.local",
    key_pem="key",
    request_der="request",
    peers=[],
)


def join(made: Lifecycle, host: str) -> None:
    asyncio.run(made.start_join(host, INVITE, "pi-2.local", is_discarding=False))


def test_the_last_typed_host_counts_until_a_cluster_accepts(tmp_path: Path) -> None:
    made = lifecycle(tmp_path, size=1)
    write_intent(tmp_path, MISTYPED)
    joiner = made.start_joiner(MISTYPED)
    join(made, "pi-9.local")
    assert not made.stopped.is_set()
    join(made, "pi-1.local:7450")
    assert read_intent(tmp_path) == replace(MISTYPED, host="pi-1.local", port=7450)
    assert made.stopped.is_set()
    assert asyncio.run(joiner.run()) == ""


@pytest.mark.parametrize(
    ("present", "words"),
    [
        (replace(MISTYPED, answer="yes"), "has been taken in by the cluster of pi-9.local:7440: nothing was"),
        (
            replace(MISTYPED, old_member_id=5, answer="yes"),
            "asks its peers to rebuild it: nothing was changed",
        ),
    ],
)
def test_an_accepted_join_or_rebuild_is_not_replaced(tmp_path: Path, present: Intent, words: str) -> None:
    made = lifecycle(tmp_path, size=1)
    write_intent(tmp_path, present)
    with pytest.raises(ConditionFailed, match=words):
        join(made, "pi-1.local")
    assert read_intent(tmp_path) == present


def test_a_cancelled_join_says_that_a_cluster_may_list_the_node(tmp_path: Path) -> None:
    write_intent(tmp_path, MISTYPED)
    assert "with the id 0000000000000007" in lifecycle(tmp_path, size=1).cancel_join()
    assert read_intent(tmp_path) is None


@pytest.mark.parametrize("has_connected", [False, True])
@pytest.mark.parametrize("is_corrected", [False, True])
def test_a_cancelled_join_needs_no_check_if_it_never_reached_a_cluster(
    tmp_path: Path, has_connected: bool, is_corrected: bool
) -> None:
    made = lifecycle(tmp_path, size=1)
    made.serving = None
    asyncio.run(made.start_join("pi-9.local", INVITE, "pi-2.local", is_discarding=True))
    intent = read_intent(tmp_path)
    assert intent is not None
    if has_connected:
        # Another invite makes the intent forget the CA.
        write_intent(tmp_path, replace(intent, authority_pem="CA", invite="an earlier one"))
    if is_corrected:
        join(made, "pi-8.local")
    assert bool(made.cancel_join()) == has_connected


@pytest.mark.parametrize("is_refused", [False, True], ids=["cancelled", "refused"])
def test_a_moved_card_keeps_its_request_for_a_rebuild_through_a_join_that_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_refused: bool
) -> None:
    made = lifecycle(tmp_path, size=3)
    made.serving = None
    rebuild = replace(MISTYPED, old_member_id=5, is_moved=True)
    write_intent(tmp_path, rebuild)
    for host in ("pi-8.local", "pi-1.local"):
        asyncio.run(made.start_join(host, INVITE, "pi-2.local", is_discarding=True))
    joining = read_intent(tmp_path)
    assert joining is not None
    assert not joining.is_rebuild
    if is_refused:
        monkeypatch.setattr(Joiner, "_step", AsyncMock(side_effect=ConditionFailed("the invite is used")))
        assert asyncio.run(made.start_joiner(joining).run())
    else:
        made.cancel_join()
    assert read_intent(tmp_path) == rebuild


def test_a_rebuild_is_not_reported_as_a_join(tmp_path: Path) -> None:
    made = lifecycle(tmp_path, size=1)
    write_intent(tmp_path, MISTYPED)
    assert made.join_progress().state == "preparing to join"
    write_intent(tmp_path, replace(MISTYPED, old_member_id=5))
    assert not made.join_progress().is_active


@pytest.mark.parametrize("host", ["pi-1.local:7440", "pi 1", "http://pi-1", "[::1]", "pi..local"])
def test_an_invalid_host_does_not_open_the_node(tmp_path: Path, host: str) -> None:
    opened = lifecycle(tmp_path, 1)
    opened.parts = cast(Any, object())
    opened.serving = cast(Any, SimpleNamespace(trust=SimpleNamespace(keyring=Keyring(tmp_path))))
    with pytest.raises(InvalidArgument, match="nothing was changed"):
        asyncio.run(opened.open_to_network(host))
    assert Keyring(tmp_path).advertised_host == ""


async def test_a_port_that_is_taken_ends_the_wait_for_a_join_with_its_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = lifecycle(tmp_path, size=1)
    monkeypatch.setattr(standing_by, "stand_by", AsyncMock(side_effect=OSError("the port is taken")))
    with pytest.raises(OSError, match="the port is taken"):
        await standing_by.stand_by_during(made, made.config, asyncio.Event().wait(), Role.JOINING, "joining")


@pytest.mark.parametrize(
    ("version", "is_listed", "joins"), [(3, False, True), (3, True, False), (1, False, False)]
)
async def test_a_node_that_missed_its_removal_joins_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: int, is_listed: bool, joins: bool
) -> None:
    made: Any = lifecycle(tmp_path, 3)
    own = made.serving.directory.identity = replace(made.serving.directory.identity, members_version=2)
    made.parts = SimpleNamespace(core=SimpleNamespace(out_of_service_reason="", state=None))
    members = own.members if is_listed else own.members[1:]
    cluster = FounderResponse("pi-2", MemberId(2), (), own.cluster_id, members=members, version=version)
    monkeypatch.setattr("appliance.daemon.lifecycle.cluster_at", AsyncMock(return_value=cluster))
    monkeypatch.setattr("appliance.daemon.lifecycle.shows_use", lambda _: True)
    await made.start_join("pi-2.local", "", "pi-1.local", is_discarding=True)
    assert (read_intent(tmp_path) is not None) == joins


def test_an_accepted_join_does_not_go_back_to_preparing(tmp_path: Path) -> None:
    write_intent(tmp_path, replace(MISTYPED, answer="AA=="))
    assert lifecycle(tmp_path, size=1).join_progress().state == "accepted: replacing this node's data"
