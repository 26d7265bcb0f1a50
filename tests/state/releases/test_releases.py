"""The state machine answers as the previous release did, at that release's feature level, and goes on from its stores.

The real releases made the files in tests/data/releases, with record.py. A failure here means that nodes of two versions
would diverge during an upgrade. Never record again to mend it: give the change a new feature level.
"""

from __future__ import annotations

import pytest

from appliance import features
from appliance.errors import CorruptData
from appliance.model import Position
from appliance.state import StateMachine, small_writes
from tests.state.fakes import FakeReader, seeds
from tests.state.releases.record import (
    RECORDED_FLEET_COUNT,
    YOUNG_COUNT,
    check_lines,
    upgrades,
)
from tests.state.releases.recordings import OLDER_LEVELS, recorded
from tests.state.releases.replay import replay, replay_fleet, replay_subject
from tests.state.releases.subjects import SUBJECTS

pytestmark = pytest.mark.slow
each_release = pytest.mark.parametrize("level", [features.OLDEST])


def formats(stores: list[dict]) -> set[tuple[str, str]]:
    """Return the tables of some stores, each with the first bytes of its records, which name their formats."""
    return {(table, value[:2]) for store in stores for table, _, value in store["records"]}


@each_release
@pytest.mark.parametrize("seed", [1, pytest.param(0, marks=pytest.mark.long)])
def test_entries_have_the_results_hashes_and_formats_of_the_release(level: int, seed: int) -> None:
    theirs = recorded(level)[seed]

    ours = replay(theirs["history"])

    assert ours["lines"] == theirs["lines"]
    assert formats(ours["stores"]) <= formats([store for one in recorded(level) for store in one["stores"]])


@each_release
@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.long)])
def test_a_store_of_the_release_goes_on_as_it_did_there(level: int, seed: int) -> None:
    theirs = recorded(level)[seed]

    for store in theirs["stores"]:
        check_lines(replay(theirs["history"], store)["lines"], theirs["lines"])


@each_release
@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.long)])
@pytest.mark.parametrize("subject", SUBJECTS)
def test_a_table_goes_through_a_dense_history_as_in_the_release(subject: str, level: int, seed: int) -> None:
    history, lines = recorded(level, "subjects")[f"{subject}-{seed}"]

    check_lines(replay_subject(history), lines)


@each_release
@pytest.mark.parametrize("seed", seeds(3, RECORDED_FLEET_COUNT))
@pytest.mark.parametrize(
    "merged_min", [small_writes.MERGED_READINGS_MIN, pytest.param(2, marks=pytest.mark.long)]
)
def test_the_merged_writes_of_many_sensors_have_the_verdicts_hashes_and_events_of_the_release(
    monkeypatch: pytest.MonkeyPatch, level: int, seed: int, merged_min: int
) -> None:
    monkeypatch.setattr(small_writes, "MERGED_READINGS_MIN", merged_min)
    history, lines = recorded(level, "fleets")[seed]

    check_lines(replay_fleet(history), lines)


@each_release
@pytest.mark.parametrize("seed", seeds(10, YOUNG_COUNT))
def test_entries_before_the_first_raise_have_the_results_and_hashes_of_the_release(
    level: int, seed: int
) -> None:
    theirs = recorded(level, "young")[seed]

    for store in (None, *theirs["stores"]):
        check_lines(replay(theirs["history"], store)["lines"], theirs["lines"])


@each_release
@pytest.mark.parametrize("older_level", OLDER_LEVELS)
def test_the_records_of_an_older_release_go_on_as_they_did_in_the_previous_one(
    level: int, older_level: int
) -> None:
    answers = recorded(level, "upgrades")[str(older_level)]

    for job, lines in zip(upgrades(older_level, level), answers, strict=True):
        check_lines(replay(*job)["lines"], lines)


def test_a_store_of_the_first_release_without_its_heads_is_refused() -> None:
    records = recorded(OLDER_LEVELS[0], "sample")
    tables = {
        (table, bytes.fromhex(key)): bytes.fromhex(value) for table, key, value in records if table != "heads"
    }

    with pytest.raises(CorruptData, match="has no head"):
        StateMachine.restore(FakeReader(Position(9, 1), tables))
