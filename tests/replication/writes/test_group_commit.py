"""Senders that are not in a hurry share commits, on three nodes with a clock that the test moves."""

from __future__ import annotations

from collections.abc import Iterator
from copy import copy

import pytest
from msgspec.structs import replace

from appliance.replication.writes.group_commit import REQUEST_WAIT_NS_MAX, GroupCommit, Urgency
from appliance.replication.writes.senders import Connection
from appliance.state.alarms.operations import set_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.operations import delete_key, delete_series
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from raftberry.internal.v1 import command_pb2
from tests.replication.harness import Cluster, FakeClock, Machine, cluster, put
from tests.state.fakes import write

pytestmark = pytest.mark.slow

WAIT_MS = REQUEST_WAIT_NS_MAX // MILLISECOND_NS
AT_ONCE_MS = 10
OWNERS_ACTION = delete_series("old", "*")


class House:
    def __init__(self, made: Cluster) -> None:
        self.made = made
        self.took_ms: dict[str, list[int]] = {}
        # The election, and the quiet time that allows a burst of commits.
        made.elect(12_000)

    def submit(
        self, node: Machine, name: str, operation: command_pb2.Operation, *, deadline_ms: int = 10_000
    ) -> None:
        clock = self.made.clock
        began_ns = clock.now_ns

        def done(outcome: object) -> None:
            assert not isinstance(outcome, Exception)
            self.took_ms.setdefault(name, []).append((clock.now_ns - began_ns) // MILLISECOND_NS)

        connection = None if name in ("owner", "program") else Connection(name, 1)
        node.core.submit(copy(operation), began_ns + deadline_ms * MILLISECOND_NS, done, connection)

    def read(self, node: Machine, sensor: str, value: float = 1.0, *, deadline_ms: int = 10_000) -> None:
        self.submit(
            node, sensor, write([self.made.clock.wall_ns()], [value], sensor), deadline_ms=deadline_ms
        )

    def become_busy(self) -> None:
        for _ in range(12):
            self.submit(self.made.leader, "owner", OWNERS_ACTION)
            self.made.run_for(AT_ONCE_MS)


@pytest.fixture
def house() -> Iterator[House]:
    with cluster() as made:
        yield House(made)


@pytest.fixture(params=["leader", "follower"])
def node(request: pytest.FixtureRequest, house: House) -> Machine:
    return house.made.leader if request.param == "leader" else house.made.followers[0]


def test_a_quiet_cluster_answers_a_few_senders_at_once(house: House, node: Machine) -> None:
    for number in range(8):
        house.read(node, f"s{number}")
        house.made.run_for(AT_ONCE_MS)
        assert len(house.took_ms) == number + 1


def test_a_cluster_is_quiet_a_second_after_its_last_commit(house: House, node: Machine) -> None:
    house.become_busy()
    house.made.run_for(1_000)
    house.read(node, "s")
    house.made.run_for(AT_ONCE_MS)
    assert "s" in house.took_ms


def test_senders_on_all_nodes_share_four_commits_a_second(house: House) -> None:
    made = house.made
    house.become_busy()
    before = made.leader.core.log.last_index
    for number in range(100):
        house.read(list(made.machines.values())[number % 3], f"s{number}")
        made.run_for(50)
    made.run_for(WAIT_MS)
    assert made.leader.core.log.last_index - before == 20
    assert max(house.took_ms[f"s{number}"][0] for number in range(100)) <= WAIT_MS + AT_ONCE_MS


@pytest.mark.parametrize(("deadline_ms", "wait_ms"), [(400, 100), (4 * WAIT_MS, WAIT_MS), (10_000, WAIT_MS)])
def test_a_write_waits_a_quarter_of_its_deadline_at_most(
    house: House, node: Machine, deadline_ms: int, wait_ms: int
) -> None:
    house.become_busy()
    house.read(node, "patient")
    house.read(node, "s", deadline_ms=deadline_ms)
    house.made.run_for(500)
    assert wait_ms <= house.took_ms["s"][0] <= wait_ms + AT_ONCE_MS


def test_an_owners_action_takes_the_waiting_writes_along(house: House, node: Machine) -> None:
    house.become_busy()
    for number in range(5):
        house.read(house.made.leader, f"s{number}")
    house.made.run_for(50)
    assert "s0" not in house.took_ms
    house.submit(node, "owner", OWNERS_ACTION)
    house.made.run_for(AT_ONCE_MS)
    assert len(house.took_ms) == 6


def test_a_write_after_a_shared_commit_does_not_wait_for_its_senders(house: House) -> None:
    house.become_busy()
    for number in range(5):
        house.read(house.made.leader, f"s{number}")
    house.made.run_for(WAIT_MS + AT_ONCE_MS)
    house.submit(house.made.leader, "owner", OWNERS_ACTION)
    house.made.settle()
    assert len(house.took_ms["owner"]) == 13


def test_a_frequent_sender_does_not_wait(house: House, node: Machine) -> None:
    for _ in range(30):
        house.read(node, "s")
        house.made.run_for(100)
    assert max(house.took_ms["s"]) <= AT_ONCE_MS


@pytest.mark.parametrize(("value", "waits"), [(-20.0, True), (5.0, False)])
def test_a_reading_that_changes_an_alarm_does_not_wait(
    house: House, node: Machine, value: float, waits: bool
) -> None:
    house.submit(node, "owner", set_alarm(Rule("warm", "freezer", "m", Condition.ABOVE, -10.0, -12.0)))
    house.become_busy()
    house.read(node, "freezer", value)
    house.made.run_for(AT_ONCE_MS)
    assert ("freezer" not in house.took_ms) == waits


@pytest.mark.parametrize(("count", "is_spent"), [(100, True), (501, False)])
def test_many_readings_that_change_an_alarm_do_not_wait(house: House, count: int, is_spent: bool) -> None:
    node = house.made.leader
    house.submit(node, "owner", set_alarm(Rule("warm", "freezer", "m", Condition.ABOVE, -10.0, -12.0)))
    node.core.reconfigure(replace(node.core.options, write_budget_bytes=1_000_000 * is_spent))
    node.core.housekeeping.budget.observe(10**9, 1)
    house.become_busy()
    house.submit(node, "freezer", write(list(range(count)), [5.0] * count, "freezer"))
    house.made.run_for(AT_ONCE_MS)
    assert "freezer" in house.took_ms


def test_nothing_waits_on_a_node_that_has_switched_sharing_off(house: House, node: Machine) -> None:
    node.core.reconfigure(replace(node.core.options, shares_commits=False))
    house.become_busy()
    house.read(node, "s")
    house.made.run_for(AT_ONCE_MS)
    assert "s" in house.took_ms


def test_a_spent_budget_delays_a_frequent_sender_but_not_the_owner(house: House, node: Machine) -> None:
    node.core.reconfigure(replace(node.core.options, write_budget_bytes=1_000_000, shares_commits=False))
    node.core.housekeeping.budget.observe(10**9, 1)
    house.become_busy()
    assert max(house.took_ms["owner"]) <= AT_ONCE_MS
    for count in (1, 2):
        house.read(node, "s")
        house.made.run_for(900)
        assert len(house.took_ms.get("s", ())) == count - 1
        house.made.run_for(100 + AT_ONCE_MS)
        assert len(house.took_ms["s"]) == count


@pytest.mark.parametrize("pace_ns", [0, SECOND_NS])
def test_a_frequent_sender_that_just_misses_a_commit_waits_only_for_the_budget(pace_ns: int) -> None:
    sharing = GroupCommit(FakeClock(), lambda: True, lambda: pace_ns)
    assert sharing.wait_ns(Urgency.FREQUENT, is_committing=False) == 0
    assert sharing.wait_ns(Urgency.FREQUENT, is_committing=True) == pace_ns
    assert sharing.wait_ns(Urgency.URGENT, is_committing=True) == 0


@pytest.mark.parametrize(
    "operation",
    [put(), delete_key(b"k"), *(write(list(range(count)), [1.0] * count) for count in (1, 100, 501))],
)
@pytest.mark.parametrize("is_spent", [False, True])
def test_keys_and_readings_without_a_connection_wait_only_for_the_budget(
    house: House, node: Machine, operation: command_pb2.Operation, is_spent: bool
) -> None:
    house.submit(node, "owner", set_alarm(Rule("warm", "freezer", "m", Condition.ABOVE, -10.0, -12.0)))
    node.core.reconfigure(replace(node.core.options, write_budget_bytes=1_000_000 * is_spent))
    node.core.housekeeping.budget.observe(10**9, 1)
    house.become_busy()
    house.submit(node, "program", operation)
    house.made.run_for(1_000 + AT_ONCE_MS)
    assert (house.took_ms["program"][0] > 900) == is_spent


@pytest.mark.parametrize("is_put", [True, False])
@pytest.mark.parametrize(("key", "is_delayed"), [("lock", False), ("valve", True)])
def test_of_all_transactions_only_a_locks_own_skip_the_budget(
    house: House, node: Machine, key: str, is_delayed: bool, is_put: bool
) -> None:
    node.core.reconfigure(replace(node.core.options, write_budget_bytes=1_000_000))
    node.core.housekeeping.budget.observe(10**9, 1)
    house.become_busy()
    change = {"puts": [{"key": key, "ttl_seconds": 5}]} if is_put else {"deletes": [key]}
    transact = {"conditions": [{"key": "lock", "is_of_creation": True}], **change}
    house.submit(node, "program", command_pb2.Operation(transact=transact))
    house.made.run_for(1_000 + AT_ONCE_MS)
    assert (house.took_ms["program"][0] > AT_ONCE_MS) == is_delayed


def test_a_waiting_write_is_stored_by_the_next_leader(house: House) -> None:
    made = house.made
    house.become_busy()
    old, (follower, other) = made.leader, made.followers
    house.read(follower, "s")
    made.run_for(50)
    for machine in (follower, other):
        made.disconnect(old.member.member_id, machine.member.member_id)
    made.run_for(3 * SECOND_NS // MILLISECOND_NS)
    assert "s" in house.took_ms
    assert follower.core.state.reading_count == 1


@pytest.mark.parametrize(
    ("idle_ms", "value", "waits"), [(0, -20.0, True), (0, 5.0, False), (100, -20.0, False)]
)
def test_neither_an_alarm_nor_an_idle_cluster_waits_for_the_sensors_of_the_last_commit(
    house, node, idle_ms, value, waits
):
    house.submit(node, "owner", set_alarm(Rule("warm", "freezer", "m", Condition.ABOVE, -10.0, -12.0)))
    house.made.run_for(200)
    for number in range(3):
        house.read(node, f"s{number}")
    house.made.settle()
    assert "s2" in house.took_ms
    house.made.run_for(idle_ms)
    house.read(node, "freezer", value)
    house.made.settle()
    assert ("freezer" not in house.took_ms) == waits


@pytest.mark.parametrize("operation", [put(), delete_key(b"k")])
def test_a_key_does_not_wait_for_slow_sensors_on_a_fast_disk(house, node, operation):
    house.made.run_for(200)
    for number in range(3):
        house.read(node, f"s{number}")
    house.made.settle()
    house.submit(node, "program", operation)
    house.made.run_for(100)
    assert house.took_ms["program"][0] <= AT_ONCE_MS
