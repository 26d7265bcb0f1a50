"""A salvage keeps the floats of a series that was widened after the last checkpoint."""

from __future__ import annotations

from pathlib import Path

import pytest

from appliance.limits import PAGE_BYTES
from appliance.storage.remains.journal import JournalRemains
from tests.node.salvage.house import START_NS, STORE, House, salvage
from tests.tsdb.series.sites import sent

pytestmark = pytest.mark.slow


def test_whichever_entry_is_lost_the_others_keep_their_readings(tmp_path: Path, monkeypatch) -> None:
    house = House(tmp_path / "data")
    history = {START_NS - at: at * at % 977 for at in range(1, 20_000)}
    house.commit(sent(house, history))
    house.checkpoint()
    house.trim()
    logged = {}
    for at, (metric, value) in enumerate(
        [("m", 215), ("new", 7), ("new", 8), ("m", 21.5), ("new", 0.5), ("m", 22.5)]
    ):
        house.commit(sent(house, {START_NS + at: value}, metric))
        logged[house.state.position.index] = {START_NS + at: value}
    house.directory.close()
    indexes = JournalRemains.indexes
    for lost in (0, *logged):
        monkeypatch.setattr(
            JournalRemains, "indexes", lambda self, lost=lost: (one for one in indexes(self) if one != lost)
        )
        found = {time: value for time, (_, value) in salvage(house.path).readings().items()}
        kept = {time: value for index in logged.keys() - {lost} for time, value in logged[index].items()}
        assert {time: found[time] for time in found.keys() - history.keys()} == kept
        assert history.items() <= found.items()


@pytest.mark.parametrize("later_count", [0, 1, 9_000])
def test_whichever_page_is_lost_no_integer_is_read_as_a_float(tmp_path: Path, later_count: int) -> None:
    house = House(tmp_path / "data")
    written: dict[int, float] = {}
    for count, unit in ((9_000, 1), (600, 1), (3, 1), (1, 0.25), (later_count, 0.25)):
        if count:
            times = range(START_NS + len(written), START_NS + len(written) + count)
            readings = {time: time * time % 977 * unit for time in times}
            written |= readings
            house.commit(sent(house, readings))
            house.checkpoint()
            house.trim()
    house.directory.close()
    content = (house.path / STORE).read_bytes()
    for offset in range(0, len(content), PAGE_BYTES):
        if any(content[offset : offset + PAGE_BYTES]):
            damaged = content[:offset] + bytes(PAGE_BYTES) + content[offset + PAGE_BYTES :]
            (house.path / STORE).write_bytes(damaged)
            found = {time: value for time, (_, value) in salvage(house.path).readings().items()}
            assert not dict(found.items() - written.items()), offset
