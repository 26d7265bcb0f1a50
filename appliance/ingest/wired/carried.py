"""The file that carries a node's wired readings into the cluster that it joins.

A join deletes the node's journal and store. Before that, `save` writes their wired readings to a file beside them. The
new member stores them in its cluster, and deletes the file last. Both steps can be repeated after a power cut, because
a reading with the same series and time counts once. tsdb/format/README.md shows the file. Never called on the loop,
except for `holds_only_wired`.
"""

from __future__ import annotations

import logging
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final

from google.protobuf.message import DecodeError

from appliance.errors import CorruptData
from appliance.host.wired.finding import is_wired
from appliance.limits import MIB
from appliance.model import hex_id
from appliance.state import StateMachine
from appliance.storage.directory import DataDirectory
from appliance.storage.files import file_errors, replace_with, temporary_of
from appliance.storage.recovery import recover
from appliance.tsdb.query.spec import QuerySpec
from raftberry.v1 import reading_pb2

log = logging.getLogger(__name__)

MAGIC: Final = b"RBWIRED\x01"
CARRIED_READINGS_MAX: Final = 2_048
"""The most readings in one record of the file. It is part of the format: `records` refuses more."""

RECORD_BYTES_MAX: Final = MIB
"""The most that is read or unpacked for one record, so that a damaged length cannot exhaust the memory."""

SERIES_CHECKED_MAX: Final = 4_096
"""The most series that a node checks for wired names. A machine with more has not got them from its pins."""

_LENGTH: Final = struct.Struct("<I")
_NAME: Final = "wired-{}.readings"


def holds_only_wired(state: StateMachine) -> bool:
    """Return whether all series, if there are any, are those of wired sensors."""
    if state.text_series_count or state.series_count > SERIES_CHECKED_MAX:
        return False
    return all(is_wired(sensor, metric) for sensor, metric in state.series_names())


def path_of(data: Path, member_id: int) -> Path:
    """Return the path of the file of wired readings for the join that gives this node `member_id`."""
    return data / _NAME.format(hex_id(member_id))


def files_in(data: Path) -> list[Path]:
    return sorted(data.glob(_NAME.format("*")))


def save(directory: DataDirectory, file: Path) -> None:
    """Write the wired readings of a cluster of one to the file, whole or not at all. Raises StorageFailed.

    If the data is damaged, the file gets the readings before the damage.
    """
    count = 0
    with file_errors(f"writing {file}"), temporary_of(file).open("wb") as out:
        out.write(MAGIC)
        try:
            for readings in _stored(directory):
                out.write(encode(readings))
                count += len(readings.value)
        except CorruptData as error:
            log.error("only %d wired readings are carried over, the rest is corrupt: %s", count, error)
        replace_with(file, out)
    log.info("saved wired readings for the new cluster count=%d", count)


def encode(readings: reading_pb2.Readings) -> bytes:
    packed = zlib.compress(readings.SerializeToString(), 1)
    return _LENGTH.pack(len(packed)) + packed


def records(file: BinaryIO) -> Iterator[reading_pb2.Readings]:
    """Yield the readings in a file that `save` wrote, one record at a time. Raises CorruptData."""
    if file.read(len(MAGIC)) != MAGIC:
        raise CorruptData("its beginning", "not that of a file of wired readings")
    while head := file.read(_LENGTH.size):
        unpacker = zlib.decompressobj()
        try:
            packed = file.read(min(_LENGTH.unpack(head)[0], RECORD_BYTES_MAX))
            readings = reading_pb2.Readings.FromString(unpacker.decompress(packed, RECORD_BYTES_MAX))
        except (struct.error, zlib.error, DecodeError) as error:
            raise CorruptData("a record", f"corrupt ({error})") from error
        count = len(readings.value)
        if not unpacker.eof or len(readings.time_unix_nano) != count or count > CARRIED_READINGS_MAX:
            raise CorruptData("a record", "not complete")
        yield readings


def _stored(directory: DataDirectory) -> Iterator[reading_pb2.Readings]:
    """Yield all numeric readings of a data directory, after replaying its journal on its store.

    In a cluster of one, every entry of the journal is committed.
    """
    _, plan = recover(directory.journal, directory.store)
    with directory.store.snapshot() as reader:
        state = StateMachine.restore(reader)
    index = plan.first_index_to_replay
    while entries := directory.journal.read(index, count_max=1_024, bytes_max=MIB):
        for entry, entry_index, term in entries:
            state.apply_entry(entry_index, term, entry)
        index = entries[-1][1] + 1
    # A node joins only if all its series are wired. But it may have acknowledged another's reading while it stopped.
    spec = QuerySpec("*", "*").raw()
    with directory.store.snapshot() as reader:
        for chunk in state.prepare_query(spec, reader).run():
            for start in range(0, len(chunk.times), CARRIED_READINGS_MAX):
                part = slice(start, start + CARRIED_READINGS_MAX)
                yield reading_pb2.Readings(
                    sensor=chunk.sensor,
                    metric=chunk.metric,
                    time_unix_nano=chunk.times[part].tolist(),
                    value=chunk.values[part].tolist(),
                )
