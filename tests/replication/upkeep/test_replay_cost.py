"""A start applies few entries again, and the node is not ready before."""

from __future__ import annotations

import numpy as np
import pytest

from appliance.config.sections import StorageOptions
from appliance.limits import MIB
from appliance.model import ValueType
from appliance.node.status.metrics import write_refusal
from appliance.replication.options import NodeOptions
from appliance.replication.upkeep import checkpoints, replay_cost
from appliance.replication.upkeep.replay_cost import OPERATION_US, REPLAY_US, replay_cost_us
from appliance.state import Applied, StateMachine
from appliance.state.alarms.rules import Rule
from appliance.state.operations import encode_columns, write_readings
from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from raftberry.internal.v1.broker_pb2 import BrokerChange
from raftberry.internal.v1.command_pb2 import ChangeBroker, Operation
from tests.replication.harness import Cluster, cluster, put
from tests.state.test_small_writes import HIGH, SENSORS, fleet, message


def write(made: Cluster, count: int) -> None:
    for _ in range(count):
        made.leader.core.submit(put(), made.clock.now_ns + 10**10, lambda _: None)
        made.run_for(20)


def readings(series_count: int, reading_count: int = 1) -> Operation:
    times, values = np.arange(1, reading_count + 1), np.full(reading_count, 1.5)
    return write_readings(
        [
            encode_columns(f"s{number}", "m", times, values, value_type=ValueType.FLOAT)
            for number in range(series_count)
        ]
    )


def makes_checkpoint(
    monkeypatch: pytest.MonkeyPatch, operation: Operation, cost_us: int, option_bytes: int = 32 * MIB
) -> bool:
    """Return whether a checkpoint follows an operation whose replay has this cost."""
    monkeypatch.setattr(checkpoints, "replay_cost_us", lambda *_, **__: 0)
    with cluster(size=1, options=NodeOptions(checkpoint_bytes_min=option_bytes)) as made:
        core = made.elect().core
        before_count = core.events.counts["checkpointed"]
        monkeypatch.setattr(checkpoints, "replay_cost_us", lambda *_, **__: cost_us)
        core.submit(operation, made.clock.now_ns + 10**10, lambda _: None)
        made.run_for(1_000)
        return core.events.counts["checkpointed"] > before_count


def test_the_costs_of_small_entries_add_up_to_a_checkpoint(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replay_cost, "ENTRY_US", REPLAY_US // 20)
    with cluster(size=1) as made:
        core = made.elect().core
        write(made, 50)
        assert core.events.counts["checkpointed"] == 2


@pytest.mark.parametrize("excess_us", [-1, 0, 1])
@pytest.mark.parametrize(
    ("option_bytes", "limit_us"),
    [(MIB, REPLAY_US), (StorageOptions().checkpoint_bytes, REPLAY_US), (96 * MIB, 3 * REPLAY_US)],
)
def test_a_checkpoint_is_due_at_a_replay_time_that_a_larger_option_raises(
    monkeypatch: pytest.MonkeyPatch, option_bytes: int, limit_us: int, excess_us: int
) -> None:
    assert makes_checkpoint(monkeypatch, put(), limit_us + excess_us, option_bytes) == (excess_us >= 0)


@pytest.mark.parametrize("excess_us", [-1, 0, 1])
@pytest.mark.parametrize(
    ("series_count", "reading_count", "limit_us"),
    [(1, 1_000, 1_000), (50, 1, 2_000), (200, 1, 4_000)],
    ids=["new readings do not count", "many series", "ceiling"],
)
def test_a_checkpoint_that_rewrites_many_series_is_due_later(
    monkeypatch: pytest.MonkeyPatch, series_count: int, reading_count: int, limit_us: int, excess_us: int
) -> None:
    monkeypatch.setattr(replay_cost, "REPLAY_US", 1_000)
    operation = readings(series_count, reading_count)
    assert makes_checkpoint(monkeypatch, operation, limit_us + excess_us) == (excess_us >= 0)


def test_each_kind_of_write_has_its_own_cost() -> None:
    assert StateMachine()._writers.keys() <= OPERATION_US.keys()


def test_the_changes_of_the_broker_and_readings_under_alarms_count() -> None:
    def cost_us(change_count: int, *, has_alarms: bool) -> int:
        changes = ChangeBroker(changes=[BrokerChange(dequeue=1)] * change_count)
        applied = Applied(2, 1, operations=[Operation(change_broker=changes)], reading_count=500)
        return replay_cost_us(applied, b"", has_alarms=has_alarms)

    plain_us = cost_us(0, has_alarms=False)
    assert cost_us(100, has_alarms=False) > 5 * plain_us
    assert cost_us(0, has_alarms=True) > 5 * plain_us


def cost_of_each_message_us(count: int, rule: Rule | None, *, is_late: bool = False) -> int:
    """Return the share of one message in the estimate for an entry of `count`."""
    home = fleet(*filter(None, [rule]))
    messages = [
        message(home, SENSORS[number % len(SENSORS)], 2 + number // len(SENSORS)) for number in range(count)
    ]
    applied = home.commit(*messages, elapsed_ns=DAY_NS if is_late else SECOND_NS)
    return (replay_cost_us(applied, b"", has_alarms=rule is not None) - replay_cost.ENTRY_US) // count


@pytest.mark.parametrize("rule", [None, HIGH], ids=["without alarms", "with alarms"])
def test_only_writes_that_were_merged_cost_less_than_a_lone_one(rule: Rule | None) -> None:
    lone_us = cost_of_each_message_us(1, rule)
    assert cost_of_each_message_us(3, rule) == lone_us
    assert cost_of_each_message_us(40, rule) < lone_us // 4
    assert cost_of_each_message_us(40, rule, is_late=True) == lone_us


@pytest.mark.slow
def test_a_node_is_not_ready_until_it_has_applied_the_log_that_it_found() -> None:
    with cluster() as made:
        made.elect()
        write(made, 5)
        restarted = made.restart(made.followers[0].core.me.member_id)
        assert "still applies its log" in write_refusal(restarted.core)
        made.connect()
        made.run_for(2_000)
        assert write_refusal(restarted.core) == ""


@pytest.mark.slow
def test_entries_that_are_truncated_do_not_keep_a_node_from_being_ready() -> None:
    with cluster() as made:
        old = made.elect()
        number = old.core.me.member_id
        for follower in made.followers:
            made.disconnect(number, follower.core.me.member_id)
        write(made, 1)
        # A leader makes one entry at a time.
        for _ in range(5):
            old.core.engine.propose(old.core.log.read(old.core.log.last_index, 1)[0][0])
        old.core.scheduler.wake_all()
        made.run_for(20)
        restarted = made.restart(number)
        found_index = restarted.core.log.last_index
        made.run_for(5_000)
        made.connect()
        made.run_for(2_000)
        assert restarted.core.log.last_index < found_index
        assert write_refusal(restarted.core) == ""
