"""The state machine answers as the last releases did, at their feature levels, and goes on from their stores.

The real releases made the files in tests/data/releases, with record.py. A failure here means that nodes of two versions
would diverge during an upgrade. Never record again to mend it: give the change a new feature level.
"""

from __future__ import annotations

from collections import Counter
from itertools import takewhile

import pytest

from appliance import __version__, features
from appliance.errors import CorruptData
from appliance.model import Position
from appliance.replication.membership.feature_levels import REQUIREMENTS
from appliance.state import StateMachine, small_writes
from appliance.state.operations import decode_command
from raftberry.internal.v1.command_pb2 import Command
from tests.state.fakes import FakeReader, seeds
from tests.state.releases import additions_20
from tests.state.releases.histories import ADDED_SUBJECTS, subjects_of
from tests.state.releases.record import (
    RECORDED_FLEET_COUNT,
    YOUNG_COUNT,
    check_lines,
    upgrades,
)
from tests.state.releases.recordings import LEVELS, OLDER_LEVELS, levels_before, recorded
from tests.state.releases.replay import (
    STEPS,
    Replay,
    hash_of_subject_store,
    replay,
    replay_fleet,
    replay_subject,
    small_limits,
    subject_options,
)

pytestmark = pytest.mark.slow
NEW_OPERATIONS = additions_20.OPERATIONS | {
    f"{kind}: {need.subject}": need.is_used for kind, needs in REQUIREMENTS.items() for need in needs
}
each_level = pytest.mark.parametrize("level", LEVELS)


def restored(records: list[list[str]], index: int) -> StateMachine:
    tables = {(table, bytes.fromhex(key)): bytes.fromhex(value) for table, key, value in records}
    return StateMachine.restore(FakeReader(Position(index, 1), tables))


def formats(stores: list[dict]) -> set[tuple[str, str]]:
    """Return the tables of some stores, each with the first bytes of its records, which name their formats."""
    return {(table, value[:2]) for store in stores for table, _, value in store["records"]}


def unraised(level: int, kind: str, name: int | str) -> dict | None:
    """Return the release's store just before a history's raise to its level. None if the history begins there.

    Only the oldest level needs one: the entries before it are of a level whose rules are gone.
    """
    return recorded(level, "unraised")[kind][name] if level == features.OLDEST else None


def check_first_level(theirs: dict) -> None:
    """Compare the lines of a history up to its first raise."""
    steps = list(takewhile(lambda step: step in STEPS or not is_raise(step), theirs["history"]))
    assert Replay().run(steps) == theirs["lines"][: len(steps)]


def is_raise(step: str) -> bool:
    return decode_command(0, bytes.fromhex(step)).operations[0].HasField("raise_feature_level")


def test_the_feature_level_of_this_version_is_recorded() -> None:
    major, minor, *_ = __version__.split(".")

    assert getattr(features, f"V{major}_{minor}", features.OLDEST) in LEVELS, "see tests/data/README.md"


@each_level
@pytest.mark.parametrize("seed", [1, pytest.param(0, marks=pytest.mark.long)])
def test_entries_have_the_results_hashes_and_formats_of_the_release(level: int, seed: int) -> None:
    theirs = recorded(level)[seed]

    ours = replay(theirs["history"], unraised(level, "level", seed))

    check_first_level(theirs)
    check_lines(ours["lines"], theirs["lines"])
    assert formats(ours["stores"]) <= formats([store for one in recorded(level) for store in one["stores"]])


@each_level
@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.long)])
def test_a_store_of_the_release_goes_on_as_it_did_there(level: int, seed: int) -> None:
    theirs = recorded(level)[seed]

    for store in theirs["stores"]:
        check_lines(replay(theirs["history"], store)["lines"], theirs["lines"])


@pytest.mark.parametrize("level", [level for level in LEVELS if level >= features.V0_10])
@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.long)])
def test_a_cluster_that_begins_at_a_level_has_the_results_and_hashes_of_the_release(
    level: int, seed: int
) -> None:
    theirs = recorded(level, "new")[seed]

    assert is_raise(theirs["history"][0])
    for store in (None, *theirs["stores"]):
        check_lines(replay(theirs["history"], store)["lines"], theirs["lines"])


@pytest.mark.parametrize(
    ("level", "name"),
    [
        (level, f"{subject}-{seed}")
        for level in LEVELS
        for subject in subjects_of(level)
        for seed in range(1 + (subject in ADDED_SUBJECTS[level]))
    ],
)
def test_a_table_goes_through_a_dense_history_as_in_the_release(level: int, name: str) -> None:
    history, lines = recorded(level, "subjects")[name]

    check_lines(replay_subject(history, unraised(level, "subjects", name)), lines)


@each_level
def test_the_stores_of_the_subjects_open_with_the_hashes_of_the_release(level: int) -> None:
    for name, stores in recorded(level, "stores").items():
        assert list(map(hash_of_subject_store, stores)) == [store["hash"] for store in stores], name


def test_each_new_operation_takes_effect_in_the_recording_of_level_19() -> None:
    applied = [
        Command.FromString(bytes.fromhex(step)).operations[0]
        for history, lines in recorded(features.V0_9, "subjects").values()
        for step, line in zip(history, lines, strict=True)
        if step not in STEPS and " APPLIED " in line
    ]

    assert {one.WhichOneof("kind") for one in applied} >= {"transact", "write_gathered", "change_forwarding"}
    assert len({one.change_handovers.step for one in applied if one.HasField("change_handovers")}) == 6
    assert any(one.turn_alarms.windows for one in applied)


def test_each_new_record_is_in_the_stores_of_level_19() -> None:
    stores = [store for pair in recorded(features.V0_9, "stores").values() for store in pair]
    settings = {
        bytes.fromhex(key) for store in stores for table, key, _ in store["records"] if table == "settings"
    }
    states = [restored(store["records"], store["index"]) for store in stores]
    series = [state.find_series(*names) for state in states for names in state.series_names()]

    assert {key[:1] for key in settings} >= {b"o", b"w", b"x", b"y"}
    assert {key[9:10] for key in settings if key.startswith(b"o")} == {b"", b"c", b"l", b"t"}
    assert ("keys", "02") in formats(stores)
    assert any(one.is_emptied for one in series)
    assert any(one.imported for one in series)
    assert any(one.metric.endswith(".min") and one.roll_up for one in series), "a hole"
    assert any(one.cursor for state in states for one in state.alarms.instances.values())


def counted_additions(level: int) -> Counter[str]:
    """Return how often the subjects of a recording have each addition of level 20, in effect."""
    counts: Counter[str] = Counter()
    for history, lines in recorded(level, "subjects").values():
        with small_limits():
            state = StateMachine(subject_options())
            for step, line in zip(history, lines, strict=True):
                if step == "checkpoint":
                    counts.update(name for name, is_in in additions_20.RECORDS.items() if is_in(state))
                elif step not in STEPS:
                    (operation,) = Command.FromString(bytes.fromhex(step)).operations
                    state.apply(state.position.index + 1, 1, bytes.fromhex(step))
                    if " APPLIED " in line and state.feature_level == level:
                        counts.update(name for name, is_used in NEW_OPERATIONS.items() if is_used(operation))
    return counts


@each_level
def test_each_addition_of_level_20_is_in_the_recordings_from_that_level_on(level: int) -> None:
    is_new = level >= features.V0_10
    stores = [store for pair in recorded(level, "stores").values() for store in pair]
    keys = {(table, bytes.fromhex(key)[:1]) for store in stores for table, key, _ in store["records"]}
    new_keys = {("descriptions", b"i"), ("descriptions", b"j"), ("settings", b"q"), ("settings", b"t")}

    assert (keys >= new_keys, ("keys", "03") in formats(stores)) == (is_new, is_new)
    if is_new:
        assert counted_additions(level).keys() == {*NEW_OPERATIONS, *additions_20.RECORDS}


@each_level
@pytest.mark.parametrize("seed", seeds(3, RECORDED_FLEET_COUNT))
@pytest.mark.parametrize(
    "merged_min", [small_writes.MERGED_READINGS_MIN, pytest.param(2, marks=pytest.mark.long)]
)
def test_the_merged_writes_of_many_sensors_have_the_verdicts_hashes_and_events_of_the_release(
    monkeypatch: pytest.MonkeyPatch, level: int, seed: int, merged_min: int
) -> None:
    monkeypatch.setattr(small_writes, "MERGED_READINGS_MIN", merged_min)
    history, lines = recorded(level, "fleets")[seed]

    check_lines(replay_fleet(history, unraised(level, "fleets", seed)), lines)


@each_level
@pytest.mark.parametrize("seed", seeds(10, YOUNG_COUNT))
def test_entries_before_the_first_raise_have_the_results_and_hashes_of_the_release(
    level: int, seed: int
) -> None:
    theirs = recorded(level, "young")[seed]

    check_first_level(theirs)
    check_lines(replay(theirs["history"], unraised(level, "young", seed))["lines"], theirs["lines"])


@pytest.mark.parametrize(
    ("level", "older_level"), [(level, older) for level in LEVELS for older in levels_before(level)]
)
def test_the_records_of_an_older_release_go_on_as_they_did_in_the_previous_one(
    level: int, older_level: int
) -> None:
    answers = recorded(level, "upgrades")[str(older_level)]

    for job, lines in zip(upgrades(older_level, level), answers, strict=True):
        check_lines(replay(*job)["lines"], lines)


def test_a_store_of_the_first_release_without_its_heads_is_refused() -> None:
    records = recorded(OLDER_LEVELS[0], "sample")

    with pytest.raises(CorruptData, match="has no head"):
        restored([record for record in records if record[0] != "heads"], 9)
