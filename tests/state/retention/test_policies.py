"""Policies, what they drop, and how far series are rolled up."""

from __future__ import annotations

import random
from collections.abc import Callable
from fnmatch import fnmatchcase

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance import errors, features
from appliance.names import glob_index
from appliance.names.globs import matcher
from appliance.names.policies import UNCACHED_STEPS_MAX, Policy, RollUp
from appliance.names.roll_ups import ROLL_UP_STATISTICS, roll_up_metric, rolled_from
from appliance.state import StateOptions
from appliance.state.retention.policies import (
    PolicyTable,
    delete_policy,
    drop_readings,
    encode_policy,
    mark_roll_ups,
    policy_of,
    set_policy,
)
from appliance.tsdb.series.stats import NOTHING_WRITTEN
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster, columns, small_blocks, write

MINUTE = 60 * 10**9
DAY = 1_440 * MINUTE
POLICY = Policy("greenhouse", "*", 90 * DAY, (RollUp(MINUTE, 730 * DAY),))


globs = st.text("ab*?[]!", min_size=1, max_size=5)
names = st.text("ab]!", min_size=1, max_size=5)


def noise(count: int) -> list[float]:
    """Return values that do not compress, so that they fill blocks."""
    return random.Random(count).choices([value / 7 for value in range(9_000)], k=count)


def rolled(node: Cluster, mark_index: int, rolled_to: int, means: dict[int, float]) -> command_pb2.Operation:
    made = (
        [columns(list(means), list(means.values()), "greenhouse", roll_up_metric("t", MINUTE, "mean"))]
        if means
        else []
    )
    return command_pb2.Operation(
        roll_up=command_pb2.RollUpReadings(
            sensor="greenhouse",
            metric="t",
            width_nano=MINUTE,
            mark_index=mark_index,
            rolled_to_unix_nano=rolled_to,
            columns=made,
        )
    )


def waiting_from(node: Cluster) -> int:
    series = node.state.find_series("greenhouse", "t")
    assert series is not None
    ((_, time),) = node.state.retention.unrolled(series, POLICY)
    return time


def test_policies_have_golden_bytes_and_come_back_after_a_crash() -> None:
    golden = (
        "01 0a0a 677265656e686f757365 1201 2a 18 808098aeb187e80d 2210 08 80b09dc2df01 10 808098dae5f48470"
    )
    encoded = encode_policy(POLICY)
    assert encoded.hex() == golden.replace(" ", "")
    assert policy_of(command_pb2.Policy.FromString(encoded[1:])) == POLICY
    node = Cluster()
    node.apply(set_policy(POLICY), set_policy(Policy("*", "*", DAY)))
    node.checkpoint()
    node.apply(delete_policy("*", "*"), set_policy(Policy("x", "*", DAY)))
    node.restart()
    node.reopen()
    assert set(node.state.retention.policies.policies) == {("greenhouse", "*"), ("x", "*")}


def test_the_narrowest_pattern_decides_and_a_roll_up_follows_its_source() -> None:
    node = Cluster()
    node.apply(*map(set_policy, (Policy("*", "*", DAY), POLICY, Policy("green*", "*", 2 * DAY))))
    find = node.state.retention.policies.find
    assert find("greenhouse", "t") == POLICY
    assert find("green", "t") == Policy("green*", "*", 2 * DAY)
    assert find("cellar", "t") == Policy("*", "*", DAY)
    assert find("greenhouse", "t@1m.mean") == POLICY
    assert rolled_from("t@1m.mean") == ("t", MINUTE)
    assert rolled_from("t@noon") == ("t@noon", None)
    assert POLICY.keep_ns_of(MINUTE) == 730 * DAY
    node.apply(delete_policy("greenhouse", "*"))
    assert node.state.retention.policies.find("greenhouse", "t") == Policy("green*", "*", 2 * DAY)


@given(
    st.lists(st.tuples(globs, globs), max_size=12, unique=True),
    st.lists(st.tuples(names, names), min_size=1, max_size=8),
)
def test_below_level_19_the_longest_pattern_that_matches_decides(
    patterns: list[tuple[str, str]], sought: list[tuple[str, str]]
) -> None:
    table = PolicyTable()
    table.index.by_containment = False
    for pattern in patterns:
        table.set(Policy(*pattern, DAY))
    ranked = sorted(patterns, key=lambda one: (-len(one[0] + one[1]), one))
    for sensor, metric in sought:
        expected = next(
            (one for one in ranked if fnmatchcase(sensor, one[0]) and fnmatchcase(metric, one[1])), None
        )
        found = table.find(sensor, metric)
        assert (found and (found.sensor, found.metric)) == expected


def test_only_policies_with_a_matching_prefix_are_tried() -> None:
    table = PolicyTable()
    for number in range(100, 200):
        table.set(Policy(f"s{number}/*", "t*", DAY))
    table.set(Policy("*", "*", DAY))
    assert len(list(table.index._index._candidates("s150/x", "t"))) == 2


@pytest.mark.parametrize("beyond", [-1, 0, 1])
def test_only_the_result_of_a_long_search_is_kept(beyond: int) -> None:
    table = PolicyTable()
    for number in range(UNCACHED_STEPS_MAX - 1 + beyond):
        table.set(Policy(f"*[{number:x}]", "*", DAY))
    assert table.find("s-3", "t") == table.find("s-3", "t") == Policy("*[3]", "*", DAY)
    assert len(table.index._by_names) == (beyond > 0)
    table.delete("*[3]", "*")
    assert table.find("s-3", "t") is None


def test_each_policy_is_compiled_once_however_many_follow(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    compiled: list[str] = []

    def counting(pattern: str) -> Callable[[str], object]:
        compiled.append(pattern)
        return matcher(pattern)

    monkeypatch.setattr(glob_index, "matcher", counting)
    table = PolicyTable()
    policies = [Policy(f"s{number}*", "*", DAY) for number in range(20)]
    for policy in policies:
        table.set(policy)
        assert table.find(f"{policy.sensor[:-1]}x", "t") == policy
    assert len(compiled) == 2 * len(policies)
    assert table.find("s1xyz", "t") == policies[1]
    table.set(Policy("s1xyz", "*", 2 * DAY))
    assert table.find("s1xyz", "t") == Policy("s1xyz", "*", 2 * DAY)
    table.set(Policy("s1xyz", "*", 3 * DAY))
    assert table.find("s1xyz", "t") == Policy("s1xyz", "*", 3 * DAY)
    table.delete("s1xyz", "*")
    assert table.find("s1xyz", "t") == policies[1]
    compiled.clear()
    loaded = PolicyTable()
    for key, value in table.records():
        loaded.load(key, value)
    assert len(compiled) == 2 * len(policies)
    assert loaded.find("s19y", "t") == policies[19]


@pytest.mark.parametrize(
    ("policy", "words"),
    [
        (Policy("", "*", DAY), "a policy names a glob"),
        (Policy("*", "*"), "neither ends readings nor rolls them up"),
        (Policy("*", "*", 1), "a minute to 292 years"),
        (Policy("*", "*", DAY, (RollUp(1, 0),)), "a second to 366 days"),
        (Policy("*", "*", MINUTE, (RollUp(2 * MINUTE, 0),)), "a window of 2m is wider than the time"),
        (Policy("*", "*", DAY, tuple(RollUp(MINUTE * n, 0) for n in range(1, 6))), "at most 4"),
    ],
)
def test_a_policy_that_makes_no_sense_is_refused(policy: Policy, words: str) -> None:
    assert words in str(Cluster().refusal(set_policy(policy)))


def test_dropped_readings_are_gone_at_once_and_leave_the_store_after_the_next_checkpoint() -> None:
    node = Cluster(small_blocks(256))
    values = noise(2_000)
    for begin in range(0, 2_000, 100):
        node.apply(write(list(range(begin, begin + 100)), values[begin : begin + 100]))
    node.checkpoint()
    assert node.store.count("blocks") > 5
    size = next(node.state.series("s", "m")).size_bytes
    node.apply(drop_readings([("s", "m", 1_500), ("s", "no such", 5)]))
    assert list(node.readings()) == list(range(1_500, 2_000))
    assert next(node.state.series("s", "m")).first_time == 1_500
    node.reopen()
    while node.compact_some():
        pass
    assert next(node.state.series("s", "m")).size_bytes < size / 2
    sizes = sum(len(value) for (table, _), value in node.store.tables.items() if table in ("blocks", "late"))
    assert next(node.state.series("s", "m")).size_bytes == sizes


def test_readings_written_after_a_drop_stay_however_old_they_are() -> None:
    node = Cluster(small_blocks(128))
    node.apply(write(list(range(500)), noise(500)))
    node.checkpoint()
    assert node.store.count("blocks") > 0
    node.apply(drop_readings([("s", "m", 400)]))
    node.apply(write([7, 8], [2.0, 2.0]))
    assert list(node.readings()) == [7, 8, *range(400, 500)]
    node.reopen()
    assert list(node.readings()) == [7, 8, *range(400, 500)]


def test_a_series_whose_last_reading_is_dropped_is_deleted() -> None:
    node = Cluster()
    node.apply(write([1, 2], [1.0, 2.0]), write([9], [1.0], "other"))
    node.apply(drop_readings([("s", "m", 3), ("other", "m", 9)]))
    assert [info.sensor for info in node.state.series("", "")] == ["other"]


def test_a_drop_that_comes_while_a_checkpoint_is_on_its_way_is_complete() -> None:
    node = Cluster(small_blocks(128))
    node.apply(write(list(range(1_000)), noise(1_000)))
    work = node.state.capture_checkpoint()
    node.apply(drop_readings([("s", "m", 900)]), write([5], [1.0]))
    expected = [5, *range(900, 1_000)]
    assert list(node.readings()) == expected
    for batch in work.batches(node.store.reader):
        node.store.commit(batch)
    assert list(node.readings()) == expected
    node.state.checkpoint_done(work)
    assert list(node.readings()) == expected
    node.checkpoint()
    assert list(node.readings()) == expected
    node.restart()
    assert list(node.readings()) == expected


def test_windows_are_due_from_the_first_reading_and_again_after_late_readings() -> None:
    node = Cluster()
    node.apply(set_policy(POLICY))
    node.apply(write([70 * 10**9, 130 * 10**9], [1.0, 2.0], "greenhouse", "t"))
    assert waiting_from(node) == MINUTE
    mark = node.apply(mark_roll_ups([("greenhouse", "t")])).index
    node.apply(write([65 * 10**9], [3.0], "greenhouse", "t"))
    node.commit(rolled(node, mark, 3 * MINUTE, {MINUTE: 1.0, 2 * MINUTE: 2.0}))
    assert waiting_from(node) == MINUTE, "the late reading came after the mark"
    assert list(node.readings("greenhouse", "t@1m.mean")) == [MINUTE, 2 * MINUTE]
    again = node.apply(mark_roll_ups([("greenhouse", "t")])).index
    node.refusal(rolled(node, mark, 3 * MINUTE, {}))
    node.apply(rolled(node, again, 2 * MINUTE, {MINUTE: 2.0}))
    assert waiting_from(node) == 2 * MINUTE
    node.checkpoint()
    node.restart()
    assert waiting_from(node) == 2 * MINUTE
    last = node.apply(mark_roll_ups([("greenhouse", "t")])).index
    node.apply(rolled(node, last, 3 * MINUTE, {2 * MINUTE: 2.0}))
    assert waiting_from(node) == NOTHING_WRITTEN


def test_a_reading_is_not_dropped_before_its_window_is_rolled_up() -> None:
    node = Cluster()
    node.apply(set_policy(POLICY))
    node.apply(write([n * MINUTE for n in range(10)], [1.0] * 10, "greenhouse", "t"))
    mark = node.apply(mark_roll_ups([("greenhouse", "t")])).index
    node.apply(rolled(node, mark, 5 * MINUTE, {0: 1.0}))
    node.apply(drop_readings([("greenhouse", "t", 8 * MINUTE)]))
    assert min(node.readings("greenhouse", "t")) == 5 * MINUTE


@pytest.mark.parametrize(("level", "minute"), [(features.FIRST, 6), (features.LEVEL, 3)])
def test_late_readings_make_a_dropped_window_due_only_if_the_leader_keeps_its_roll_up(
    level: int, minute: int
) -> None:
    """After the first raise, the leader compares such a window with its stored roll-up."""
    node = Cluster(level=level)
    node.apply(set_policy(POLICY))
    node.apply(write([n * MINUTE for n in range(10)], [1.0] * 10, "greenhouse", "t"))
    mark = node.apply(mark_roll_ups([("greenhouse", "t")])).index
    node.apply(rolled(node, mark, 9 * MINUTE, {0: 1.0}))
    node.apply(drop_readings([("greenhouse", "t", 5 * MINUTE + 1)]))
    node.apply(write([3 * MINUTE], [9.0], "greenhouse", "t"))
    assert waiting_from(node) == minute * MINUTE


def test_roll_ups_that_find_no_capacity_are_refused_whole() -> None:
    node = Cluster(StateOptions(series_max=1))
    node.commit(set_policy(POLICY), write([1], [1.0], "greenhouse", "t"))
    node.commit(*(write([0], [1.0], "other", f"t@1m.{statistic}") for statistic in ROLL_UP_STATISTICS))
    mark = node.apply(mark_roll_ups([("greenhouse", "t")])).index
    assert isinstance(node.refusal(rolled(node, mark, MINUTE, {0: 1.0})), errors.Overloaded)
    assert waiting_from(node) == 0


def test_a_restored_state_finds_its_policies() -> None:
    node = Cluster()
    node.apply(set_policy(POLICY))
    node.checkpoint()
    assert node.restored().retention.policies.find("greenhouse", "x") == POLICY


def test_a_series_that_a_late_reading_brings_back_knows_up_to_when_it_was_dropped():
    node = Cluster()
    node.commit(set_policy(Policy("s", "m", 400 * DAY, (RollUp(MINUTE, 0),))), write([1], [1.0]))
    rolled = {
        "width_nano": MINUTE,
        "rolled_to_unix_nano": MINUTE,
        "columns": [columns([0], [1.0], "s", "m@1m.count")],
    }
    mark_index = node.commit(mark_roll_ups([("s", "m")])).index
    node.commit(
        command_pb2.Operation(roll_up={"sensor": "s", "metric": "m"} | rolled | {"mark_index": mark_index})
    )
    node.checkpoint()
    node.commit(drop_readings([("s", "m", 5 * MINUTE)]))
    node.reopen()
    node.commit(write([2], [1.0]), mark_roll_ups([("s", "m")]))
    assert node.state.find_series("s", "m").dropped_before == 5 * MINUTE


def test_a_round_of_roll_ups_that_writes_no_window_is_stored_too():
    node = Cluster()
    node.commit(set_policy(Policy("s", "m", 400 * DAY, (RollUp(MINUTE, 0),))), write([1], [1.0]))
    rolled = {"width_nano": MINUTE, "mark_index": node.commit(mark_roll_ups([("s", "m")])).index}
    node.checkpoint()
    node.commit(
        command_pb2.Operation(
            roll_up={"sensor": "s", "metric": "m"} | rolled | {"rolled_to_unix_nano": MINUTE}
        )
    )
    node.reopen()
    assert node.state.retention.droppable_before(node.the_series()) > MINUTE
