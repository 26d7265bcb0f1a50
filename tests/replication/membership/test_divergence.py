"""An only voter whose disk has gone back in time, and its replica."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from appliance.model import Role
from appliance.replication.scheduler import NEVER
from appliance.state.membership import RemoveMember
from raftberry.internal.v1 import command_pb2, peer_pb2
from tests.alarms.clusters import SECOND_MS, submit
from tests.replication.harness import Cluster, cluster, put
from tests.replication.membership.replicas import NAS, PI, core_of, make_replica
from tests.storage.memory import MemoryDisk

Reason = peer_pb2.Refusal.Reason


@pytest.fixture
def home() -> Iterator[Cluster]:
    with cluster(size=2) as made:
        make_replica(made)
        yield made


def boot(made: Cluster, *, image: MemoryDisk | None = None) -> None:
    """Cut the Pi's power, and start it without a link, from its own disk or an image."""
    made.machines[PI].disk = image or made.machines[PI].disk
    made.restart(PI)
    made.run_for(3 * SECOND_MS)


def write(made: Cluster, key: str, count: int = 1) -> None:
    for _ in range(count):
        submit(made, put(key))
        made.run_for(20)


def meet(made: Cluster) -> None:
    """Let both dial, hear the refusals, and connect if there are none."""
    for sender, receiver in ((PI, NAS), (NAS, PI)):
        if refusal := core_of(made, receiver).check_hello(core_of(made, sender).hello(receiver)):
            core_of(made, sender).on_refused(refusal)
    made.connect()
    made.run_for(SECOND_MS)


def assert_diverged(made: Cluster) -> None:
    pi, nas = core_of(made, PI), core_of(made, NAS)
    assert "n1 has started from an older disk image" in nas.out_of_service_reason
    assert made.machines[NAS].told.diverged == [nas.out_of_service_reason]
    assert nas.state.key("freezer") is not None
    assert nas.state.key("boiler") is None
    assert "n2 keeps the readings of that time" in pi.membership.peer_history.refused[NAS]
    write(made, "later")
    assert pi.state.key("later") is not None


def assert_follows(made: Cluster) -> None:
    write(made, "later")
    made.run_for(SECOND_MS)
    assert core_of(made, NAS).role is Role.LEARNER
    assert core_of(made, NAS).state.position == core_of(made, PI).state.position


@pytest.mark.parametrize("is_image_of_running_node", [False, True])
@pytest.mark.parametrize(("boot_count", "write_count"), [(1, 0), (1, 1), (1, 30), (6, 0), (6, 5)])
@pytest.mark.slow
def test_an_old_image_is_noticed_whatever_it_has_done_since(
    home: Cluster, boot_count: int, write_count: int, is_image_of_running_node: bool
) -> None:
    image = home.machines[PI].disk.copy()
    if not is_image_of_running_node:
        boot(home)
        meet(home)
    write(home, "freezer")
    home.disconnect(PI, NAS)
    home.run_for(20)
    home.restart(NAS)
    for count in range(boot_count):
        boot(home, image=None if count else image)
        write(home, "boiler", write_count)
    meet(home)
    assert_diverged(home)


@pytest.mark.slow
def test_the_memory_of_a_boot_is_stored_with_its_first_entries(home: Cluster) -> None:
    boot(home)
    home.machines[NAS].core.membership.peer_history._commit_due_ns = NEVER
    meet(home)
    assert home.restart(NAS).core.membership.peer_history.memory_of(PI).boot_count == 2


@pytest.mark.slow
def test_an_image_without_a_record_of_links_is_noticed() -> None:
    with cluster(size=2) as made:
        make_replica(made)
        image = made.machines[PI].disk.copy()
        image.peers = None
        write(made, "freezer")
        boot(made, image=image)
        write(made, "boiler", 20)
        meet(made)
        assert_diverged(made)


@pytest.mark.slow
def test_restarts_of_either_side_raise_no_alarm(home: Cluster) -> None:
    for restarted in (PI, NAS, PI, PI, NAS):
        home.restart(restarted)
        home.run_for(3 * SECOND_MS)
        write(home, "boiler", 2)
        boot(home)
        meet(home)
        assert_follows(home)


@pytest.mark.slow
def test_a_replica_hears_nothing_before_the_link_is_recorded(home: Cluster) -> None:
    boot(home)
    home.machines[PI].workers.is_stalled = True
    meet(home)
    boot(home)
    meet(home)
    assert_follows(home)


def test_a_second_process_of_a_connected_voter_is_refused_and_the_replica_stays(home: Cluster) -> None:
    hello = core_of(home, PI).hello(NAS)
    hello.hello.boot_nonce += 1
    refusal = core_of(home, NAS).check_hello(hello)
    assert refusal is not None
    assert refusal.reason == Reason.REASON_TWO_HOLDERS
    assert_follows(home)


def test_a_replica_that_was_removed_while_off_has_not_diverged(home: Cluster) -> None:
    home.disconnect(PI, NAS)
    core_of(home, PI).change_members(RemoveMember(NAS), 1 << 62, lambda _: None)
    home.run_for(SECOND_MS)
    meet(home)
    assert core_of(home, NAS).role is Role.REMOVED


def test_an_image_from_before_the_replica_joined_is_noticed(home: Cluster) -> None:
    hello = core_of(home, NAS).hello(PI)
    hello.from_member = 9
    hello.hello.configuration_version += 1
    hello.hello.members.add(member_id=9, name="nas", peer_address="nas:1")
    refusal = core_of(home, PI).check_hello(hello)
    assert refusal is not None
    assert refusal.reason == Reason.REASON_DIVERGED
    assert list(core_of(home, PI).contacts.peers) == [NAS]


@pytest.mark.parametrize("field", ["cluster_id", "to_member"])
def test_another_machine_at_the_voters_address_is_no_judge(home: Cluster, field: str) -> None:
    hello = core_of(home, NAS).hello(PI)
    hello.from_member = 9
    setattr(hello.hello, field, 77)
    refusal = core_of(home, PI).check_hello(hello)
    assert refusal is not None
    assert refusal.reason == Reason.REASON_OTHER_CLUSTER


def test_verify_keeps_a_replica_that_differs_from_the_only_voter(home: Cluster) -> None:
    submit(home, command_pb2.Operation(verify_state=command_pb2.VerifyState()))
    home.run_for(SECOND_MS)
    nas = core_of(home, NAS)
    nas.verification.on_hash(PI, peer_pb2.StateHash(index=nas.state.position.index, hash=bytes(32)))
    assert "differs from that of n1" in home.machines[NAS].told.diverged[0]
