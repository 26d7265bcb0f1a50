"""Reads the readings of a backup, to import them into a running cluster that lacks some of them.

Invariant: readings are taken as they are stored, without corrections. So are roll-ups, which are the only copy of the
time whose readings were dropped. The readings in the backup's spool follow, unless its state has merged them. The
backup is unpacked into a temporary folder, so memory does not grow with it.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from itertools import islice
from pathlib import Path

import numpy as np

from appliance.errors import CorruptData, WrittenByNewer
from appliance.ingest.spool.records import RECORD_READINGS_MAX, row_of
from appliance.model import FLOAT_TYPE, INTEGER_TYPE, TEXT_TYPE, Position
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.recovery.spooled import RestoredSpool, spooled_records
from appliance.state import StateMachine
from appliance.storage.lmdb_store import LmdbStore
from appliance.storage.store import StoreReader
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.sorted_runs import temporary_folder
from appliance.tsdb.corrections import Correction
from appliance.tsdb.query.spec import QuerySpec
from raftberry.internal.v1.spool_pb2 import SpoolRecord


def read_backup(path: Path, collected: Collected) -> tuple[int, list[Correction]]:
    """Read the readings and roll-ups into `collected`. Return their number and corrections. Raises FileRefused."""
    try:
        with _unpacked(path) as (reader, spool):
            state = StateMachine.restore(reader)
            waiting = (record for record in spool if record.number > state.broker.cursors.of(record.writer))
            corrections = [
                correction
                for series in state.corrections.present.by_names.values()
                for correction in series.corrections
            ]
            return _collect(state, reader, collected) + _collect_spooled(waiting, collected), corrections
    except (CorruptData, WrittenByNewer) as error:
        raise FileRefused(str(error)) from error


@contextmanager
def _unpacked(path: Path) -> Iterator[tuple[StoreReader, Iterator[SpoolRecord]]]:
    with (
        path.open("rb") as file,
        tempfile.TemporaryDirectory(prefix="raftberry-import-", dir=temporary_folder()) as folder,
        closing(LmdbStore.create(Path(folder))) as empty,
    ):
        backup = BackupReader(file)
        installer = empty.begin_install(Position(backup.header.index, backup.header.term))
        spool = RestoredSpool(Path(folder), backup.header.cluster_id, backup.header.cluster_id)
        try:
            installer.add(backup.records(spool.add))
            spool.flush()
        except BaseException:
            installer.abort()
            raise
        with (
            closing(installer.finish()) as store,
            store.snapshot() as reader,
            spooled_records(Path(folder)) as records,
        ):
            yield reader, records


def _collect(state: StateMachine, reader: StoreReader, collected: Collected) -> int:
    spec = QuerySpec("", "", start=collected.start_unix_nano, include_text=True).raw()
    count = 0
    for chunk in state.prepare_query(spec, reader).run(None):
        is_text = chunk.value_type is TEXT_TYPE
        number = collected.series_index(chunk.sensor, chunk.metric, is_text=is_text)
        collected.series[number].needs_integers |= chunk.value_type is INTEGER_TYPE
        numbers = np.full(len(chunk.times), number, np.uint32)
        if is_text:
            collected.add_texts(numbers, chunk.times, chunk.values.tolist())
        else:
            collected.add_numbers(numbers, chunk.times, np.array(chunk.values))
        count += len(chunk.times)
    return count


def _collect_spooled(records: Iterable[SpoolRecord], collected: Collected) -> int:
    rows = filter(None, (row_of(reading) for record in records for reading in record.readings))
    count = 0
    while some := list(islice(rows, RECORD_READINGS_MAX)):
        texts: list[tuple[int, int, str]] = []
        integers: list[tuple[int, int, float]] = []
        floats: list[tuple[int, int, float]] = []
        for series, time_ns, value in some:
            number = collected.series_index(*series, is_text=isinstance(value, bytes))
            if isinstance(value, bytes):
                texts.append((number, time_ns, value.decode()))
            elif isinstance(value, int) and value <= np.iinfo(np.int64).max:
                integers.append((number, time_ns, value))
            else:
                floats.append((number, time_ns, value))
        collected.add_rows(texts, TEXT_TYPE)
        collected.add_rows(integers, INTEGER_TYPE)
        collected.add_rows(floats, FLOAT_TYPE)
        count += len(some)
    return count
