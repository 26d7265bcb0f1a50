"""Globs find the same series with the index of names as without, and look at few others."""

from __future__ import annotations

import random
from fnmatch import fnmatchcase

import pytest

from appliance.tsdb.encoding.series_keys import key_of
from appliance.tsdb.options import TsdbOptions
from appliance.tsdb.series import name_index, table
from appliance.tsdb.series.table import SeriesTable
from tests.state.fakes import seeds


def captured(series: SeriesTable, sensor: str, metric: str) -> list[tuple[str, str]]:
    found = series.begin_matching(sensor, metric, lambda one: one.names)
    found.capture_all()
    return list(found.results())


@pytest.mark.parametrize("seed", seeds(2, 5))
def test_globs_find_what_matches_while_series_come_and_go(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(name_index, "RUN_ROWS", 16)
    monkeypatch.setattr(name_index, "UNREAD_ROWS_MAX", 3)
    monkeypatch.setattr(table, "ROWS_PACKED_MIN", 5)
    rng = random.Random(seed)
    series = SeriesTable(TsdbOptions())
    names: set[tuple[str, str]] = set()

    def name() -> str:
        return "".join(rng.choices("abü", k=rng.randint(1, 3)))

    for _ in range(150):
        new = sorted({(name(), name()) for _ in range(rng.randrange(8))} - names)
        series.create([key_of(*each) for each in new])
        names.update(new)
        sensor, metric = (rng.choice([name(), f"{name()}*", f"{name()}?", f"*{name()}", "*"]) for _ in "sm")
        expected = sorted(one for one in names if fnmatchcase(one[0], sensor) and fnmatchcase(one[1], metric))
        assert sorted(one.names for one in series.unsorted(sensor, metric)) == expected
        assert captured(series, sensor, metric) == expected
        if rng.random() < 0.15:
            keys = series.keys_matching(sensor, metric)
            assert len(keys) == len(expected)
            series.delete_keys(keys)
            names.difference_update(expected)
            series.pack()


@pytest.mark.parametrize(
    ("sensor", "metric", "count"), [("s0017", "*", 2), ("s001*", "", 20), ("*", "m17.*", 2)]
)
def test_a_name_or_a_prefix_looks_only_at_its_series(sensor: str, metric: str, count: int) -> None:
    series = SeriesTable(TsdbOptions())
    series.create(
        [key_of(f"s{number:04}", f"m{number}.{field}") for number in range(5_000) for field in "ab"]
    )
    assert len(captured(series, sensor, metric)) == count
    assert len(series._name_index.candidates(sensor, metric)) == count


def test_a_capture_shows_its_beginning_while_the_index_is_built() -> None:
    series = SeriesTable(TsdbOptions())
    series.create([key_of(f"s{number}", "m") for number in range(10_000)])
    found = series.begin_matching("s999*", "m", lambda one: one.sensor)
    assert not found.capture_some()
    series.delete_keys(series.keys_matching("s9*", "*"))
    series.create([key_of("s999x", "m")])
    series.pack()
    found.capture_all()
    assert list(found.results()) == ["s999", *(f"s999{digit}" for digit in range(10))]
