"""After a salvage, each reading that a receiver lacks lies in a mark, or the position is gone and all is sent."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from appliance.errors import NotFound
from appliance.limits import PAGE_BYTES
from appliance.state.forward.listing import add_marks, confirm_marks, list_marks
from appliance.state.forward.records import MARKS_KIND
from appliance.storage.remains.journal import JournalRemains
from appliance.storage.remains.store import StoreRemains
from raftberry.v1.forward_marks_pb2 import (
    AddMarksRequest,
    ConfirmMarksRequest,
    ForwardPosition,
    ListMarksRequest,
)
from raftberry.v1.forward_report_pb2 import ForwardConfirmation
from tests.node.salvage.house import START_NS, STORE, House, salvage

pytestmark = pytest.mark.slow

POSITION = ForwardPosition(name="big")


def listing(state):
    return list(list_marks(state.marks, ListMarksRequest(position=POSITION), state.position.index))


def marked_times(state, readings):
    marks = [mark for response in listing(state) for mark in response.marks]
    return {
        time
        for time, (sensor, _) in readings.items()
        if any(one.sensor == sensor and one.first_unix_nano <= time <= one.last_unix_nano for one in marks)
    }


def deliver(house, *, but=()):
    """Confirm for both generations of marks that the receiver has all readings, but for those of some sensors."""
    for _ in range(2):
        responses = listing(house.state)
        refs = sorted({mark.series for one in responses for mark in one.marks if mark.sensor in but})
        confirmation = ForwardConfirmation(
            revision=responses[0].revision,
            series=refs,
            from_unix_nano=[START_NS] * len(refs),
            reading_counts=[len(house.readings)] * len(refs),
        )
        request = ConfirmMarksRequest(position=POSITION, confirmation=confirmation)
        house.commit(confirm_marks(house.state.marks, request))


@pytest.fixture
def house(tmp_path: Path) -> House:
    """Return a house with closed and open marks in its store, and later writes and confirmations in its log."""
    house = House(tmp_path / "data")
    house.commit(add_marks(AddMarksRequest(position=POSITION, is_new=True)))
    house.write({"cellar": 2_100, "meter": 20, "door": 20, "sent": 5})
    deliver(house, but=("cellar", "door"))
    house.write({"cellar": 10, "meter": 10, "hall": 10})
    house.checkpoint()
    house.trim()
    house.write({"attic": 3})
    house.write({"shed": 3, "porch": 3, "meter": 3})
    deliver(house, but=("cellar", "door", "meter", "hall", "shed"))
    house.write({"cellar": 3, "garden": 3})
    house.directory.close()
    return house


def test_a_sound_directory_keeps_its_marks_exactly(house):
    lacked = marked_times(house.state, house.readings)
    sensors = {house.readings[time][0] for time in lacked}
    assert sensors == {"cellar", "door", "meter", "hall", "shed", "garden"}
    assert marked_times(salvage(house.path).state, house.readings) == lacked


def test_whichever_entry_is_lost_a_lacked_reading_stays_marked(house, monkeypatch):
    """A lost entry that created a series shifts the refs by which later confirmations name what is lacked."""
    lacked = marked_times(house.state, house.readings)
    last = house.state.position.index
    indexes = JournalRemains.indexes
    for lost in range(last - 4, last):
        monkeypatch.setattr(
            JournalRemains, "indexes", lambda self, lost=lost: (one for one in indexes(self) if one != lost)
        )
        salvaged = salvage(house.path)
        found = salvaged.readings()
        assert salvaged.losses.gaps
        assert lacked & found.keys() <= marked_times(salvaged.state, found), last - lost


def test_whichever_page_is_lost_a_lacked_reading_stays_marked_or_the_position_is_gone(house, tmp_path):
    lacked = marked_times(house.state, house.readings)
    content = (house.path / STORE).read_bytes()
    data = Path(shutil.copytree(house.path, tmp_path / "damaged"))
    has_kept_despite_loss = False
    for offset in range(0, len(content), PAGE_BYTES):
        if not any(content[offset : offset + PAGE_BYTES]):
            continue
        (data / STORE).write_bytes(content[:offset] + bytes(PAGE_BYTES) + content[offset + PAGE_BYTES :])
        salvaged = salvage(data)
        found = salvaged.readings()
        try:
            marked = marked_times(salvaged.state, found)
        except NotFound:
            continue
        assert lacked & found.keys() <= marked, offset
        has_kept_despite_loss |= len(found) < len(house.readings)
    assert has_kept_despite_loss


def test_a_position_that_has_lost_one_of_its_records_is_gone(house):
    with StoreRemains.of_data_directory(house.path, scratch=None) as store:
        records = [record for key, record in store.scan("settings") if key.startswith(MARKS_KIND)]
    assert len(records) == 3
    content = (house.path / STORE).read_bytes()
    for record in records:
        (house.path / STORE).write_bytes(content.replace(record, bytes(len(record))))
        with pytest.raises(NotFound):
            listing(salvage(house.path).state)
