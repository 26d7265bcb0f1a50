"""A salvage of an older release's log gives no reading the name of another series."""

from __future__ import annotations

from types import SimpleNamespace

import numpy as np
import pytest

from appliance import features
from appliance.cli.cluster.salvage import describe_losses
from appliance.model import REGULAR, Position
from appliance.names.policies import Policy, RollUp
from appliance.names.roll_ups import STDDEV_STATISTIC, roll_up_metric
from appliance.node.salvage.backup import Losses
from appliance.node.salvage.replay import Replay
from appliance.state import StateMachine, StateOptions
from appliance.state.operations import encode_command, raise_feature_level
from appliance.state.retention.policies import drop_readings, set_policy
from appliance.state.settings.operations import name_serving, set_broker
from appliance.state.write_operations import gather
from appliance.storage.overlay import Overlay
from appliance.times.nanoseconds import HOUR_NS
from appliance.tsdb.compaction.series_rewrite import PLACEHOLDER_SENSOR, placeholder
from appliance.tsdb.encoding.batch import KIND_BITS, Batch
from appliance.tsdb.encoding.batch_codec import encode_batch
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND
from appliance.tsdb.encoding.series_keys import key_of
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.settings_pb2 import BrokerSwitches, ServingNode
from tests.state.broker import changes as broker
from tests.state.fakes import NOW, FakeReader, write
from tests.state.releases import replay as release
from tests.state.releases.recordings import OLDER_LEVELS, recorded
from tests.state.single_numbers import one_number, one_operation

pytestmark = pytest.mark.slow


def replayed(commands: list[str]) -> Replay:
    entries = {index: (REGULAR + bytes.fromhex(one), index, 1) for index, one in enumerate(commands, 2)}
    replay = Replay(Overlay.empty(), None)
    replay.run(
        SimpleNamespace(
            indexes=entries.keys, entry=entries.get, unproven=(), is_end_known=True, last_index=max(entries)
        )
    )
    return replay


def log_of(*operations: Operation, level: int = 13) -> list[str]:
    """Return the commands of a log, by default of 0.3.0."""
    return [
        encode_command([one], time_unix_nano=NOW + number, elapsed_nano=0).hex()
        for number, one in enumerate([raise_feature_level(level), *operations])
    ]


def series_id(ref: int) -> int:
    return ref << KIND_BITS | FLOAT_KIND


def latest_times(replay: Replay) -> dict[str, int]:
    return {one.sensor: one.time for one in replay.state.latest("", "")}


# 0.3.0 dropped the first series whole, so that its next write made it anew, as ref 2. Today its roll-up keeps it.
SHIFTED = (
    set_policy(Policy("a", "*", HOUR_NS, (RollUp(HOUR_NS, 0),))),
    write([1], [1.0], "a"),
    drop_readings([("a", "m", 2)]),
    write([3], [1.0], "a"),
    write([4], [1.0], "b"),
)


def test_a_reading_after_a_drop_with_another_result_does_not_go_to_the_next_series() -> None:
    replay = replayed(log_of(*SHIFTED, one_operation(series_id(2), 5, 0)))

    assert latest_times(replay) == {"a": 3, "b": 4, PLACEHOLDER_SENSOR: 5}
    assert replay.uncertain_from_ns == NOW + 3


def test_a_guard_that_level_18_had_too_leaves_no_doubt() -> None:
    replay = replayed(log_of(*SHIFTED, one_operation(series_id(2), 5, 0), level=features.V0_8))

    assert latest_times(replay) == {"a": 3, "b": 5}
    assert replay.uncertain_from_ns is None


def test_a_series_past_the_limit_is_in_doubt_at_level_18(monkeypatch: pytest.MonkeyPatch) -> None:
    restore = StateMachine.restore
    monkeypatch.setattr(StateMachine, "restore", lambda reader: restore(reader, StateOptions(series_max=1)))
    deviations = roll_up_metric("m", HOUR_NS, STDDEV_STATISTIC)

    replay = replayed(log_of(write([1], [1.0]), write([1], [1.0], metric=deviations), level=features.V0_8))

    assert replay.uncertain_from_ns == NOW + 2


def test_the_broker_keeps_its_changes_after_an_entry_with_another_result() -> None:
    serving = (
        set_broker(BrokerSwitches(is_on=True)),
        name_serving(ServingNode(member_id=7, boot_count=1, epoch=1)),
    )
    change = Operation(
        change_broker={"epoch": 1, "sequence": 1, "writer": 5, "changes": broker.one_of_each()}
    )
    encode_batch(Batch(np.array([series_id(2)]), np.array([5]), np.array([0])), change.change_broker.readings)

    replay = replayed(log_of(*SHIFTED, *serving, change))

    assert latest_times(replay) == {"a": 3, "b": 4, PLACEHOLDER_SENSOR: 5}
    assert replay.state.broker.retained.size_bytes


def test_whole_drops_and_writes_of_a_wrong_type_leave_no_doubt() -> None:
    wrong_type = one_operation(series_id(2) ^ FLOAT_KIND | INTEGER_KIND, 6, 0)

    replay = replayed(log_of(*SHIFTED[1:], one_operation(series_id(2), 5, 0), wrong_type))

    assert latest_times(replay) == {"a": 5, "b": 4}
    assert replay.uncertain_from_ns is None


def test_the_report_does_not_claim_that_nothing_is_missing() -> None:
    _, line = describe_losses(Losses(uncertain_from_ns=NOW))

    assert line.startswith("may differ: what was written or deleted from ")


@pytest.mark.parametrize("level", OLDER_LEVELS)
def test_each_ref_of_a_recorded_history_has_its_name_of_the_release_or_a_placeholder(
    monkeypatch: pytest.MonkeyPatch, level: int
) -> None:
    restore, options = StateMachine.restore, release.small_options()
    monkeypatch.setattr(StateMachine, "restore", lambda reader: restore(reader, options))
    for theirs in recorded(level):
        commands = [step for step in theirs["history"] if step not in release.STEPS]
        for store in theirs["stores"]:
            replay = replayed(commands[: store["index"] - 1])
            records = {
                (table, bytes.fromhex(key)): bytes.fromhex(value) for table, key, value in store["records"]
            }
            released = restore(FakeReader(Position(store["index"], 1), records), options)

            replay.doubt_refs()
            keys = {
                released.series_id(key) >> KIND_BITS: key for key in released.series_keys(include_text=True)
            }
            for ref, found in zip(keys, replay._find_keys(list(keys)), strict=True):
                assert found in (keys[ref], key_of(*placeholder(ref)))


def test_gathered_writes_do_not_go_to_another_series_once_refs_are_in_doubt() -> None:
    gathered = gather([one_number(series_id(2), time, 0) for time in (5, 6)])
    assert latest_times(replayed(log_of(*SHIFTED, gathered))) == {"a": 3, "b": 4, PLACEHOLDER_SENSOR: 6}
