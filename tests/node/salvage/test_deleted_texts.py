"""A salvaged backup lacks the texts that were deleted, also if the node had not purged them yet."""

from __future__ import annotations

from pathlib import Path

from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.format.texts import decode_texts
from raftberry.internal.v1.command_pb2 import DeleteReadings, Operation
from tests.node.salvage.house import STORE, House, salvage
from tests.state.texts import write_texts


def test_a_store_that_is_written_anew_lacks_the_deleted_texts(tmp_path: Path) -> None:
    house = House(tmp_path / "data")
    house.write({"cellar": 2_100})
    house.commit(write_texts(house, [(1, "the first guest"), (2, "the owner"), (3, "the plumber")], "gate"))
    house.checkpoint()
    delete = DeleteReadings(
        sensor="gate", metric="m", is_text=True, first_unix_nano=TIME_MIN, last_unix_nano=1
    )
    house.commit(Operation(delete_readings=delete))
    house.checkpoint()
    house.trim()
    with house.directory.store.snapshot() as reader:
        _, name = next(reader.scan("series"))
    house.directory.close()
    file = house.path / STORE
    file.write_bytes(file.read_bytes().replace(name, bytes(len(name))))
    salvaged = salvage(house.path)
    assert salvaged.losses.has_dropped_records
    records = [decode_texts(*pair) for pair in salvaged.store.snapshot().scan("texts")]
    assert [record.texts for record in records] == [[b"the owner", b"the plumber"]]
