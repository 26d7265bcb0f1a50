"""The state machine answers as each release did, at that release's feature level, and goes on from its stores.

The real releases made the files in tests/data/releases, with record.py. A failure here means that nodes of two versions
would diverge during an upgrade. Never record again to mend it: give the change a new feature level.
"""

from __future__ import annotations

import json
import lzma
from functools import cache
from pathlib import Path

import pytest

from appliance.state import small_writes
from tests.state.fakes import RELEASED_LEVELS, seeds
from tests.state.releases.record import (
    FLEETS_FROM_LEVEL,
    RECORDED_FLEET_COUNT,
    SUBJECTS_FROM_LEVEL,
    check_lines,
)
from tests.state.releases.replay import replay, replay_fleet, replay_subject
from tests.state.releases.subjects import SUBJECTS

FOLDER = Path(__file__).resolve().parents[2] / "data" / "releases"

pytestmark = pytest.mark.slow
each_release = pytest.mark.parametrize("level", RELEASED_LEVELS)


@cache
def recorded(level: int, kind: str = "level"):
    return json.loads(lzma.decompress((FOLDER / f"{kind}-{level}.json.xz").read_bytes()))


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


@pytest.mark.parametrize("level", [level for level in RELEASED_LEVELS if level >= SUBJECTS_FROM_LEVEL])
@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.long)])
@pytest.mark.parametrize("subject", SUBJECTS)
def test_a_table_goes_through_a_dense_history_as_in_the_release(subject: str, level: int, seed: int) -> None:
    history, lines = recorded(level, "subjects")[f"{subject}-{seed}"]

    check_lines(replay_subject(history), lines)


@pytest.mark.parametrize("level", [level for level in RELEASED_LEVELS if level >= FLEETS_FROM_LEVEL])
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
