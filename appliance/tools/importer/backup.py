"""Reads the readings of a backup, for a cluster that goes on and lacks some of them.

Invariant: readings are taken as they are stored, without corrections. So are roll-ups, which are the only copy of
the time whose readings were dropped. The backup is unpacked into a temporary store, so memory does not grow with it.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import numpy as np

from appliance.errors import CorruptData, WrittenByNewer
from appliance.model import INTEGER_TYPE, TEXT_TYPE, Position
from appliance.node.recovery.backup_file import MAGIC, BackupReader
from appliance.state import StateMachine
from appliance.storage.lmdb_store import LmdbStore
from appliance.storage.store import StoreReader
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.sorted_runs import SPOOL_FOLDER
from appliance.tsdb.query.spec import QuerySpec


def is_backup(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(MAGIC)) == MAGIC


def read_backup(path: Path, collected: Collected) -> int:
    """Read the readings and roll-ups into `collected`, and return their number. Raises FileRefused."""
    try:
        with _unpacked(path) as reader:
            return _collect(reader, collected)
    except (CorruptData, WrittenByNewer) as error:
        raise FileRefused(str(error)) from error


@contextmanager
def _unpacked(path: Path) -> Iterator[StoreReader]:
    parent = SPOOL_FOLDER if os.access(SPOOL_FOLDER, os.W_OK) else None
    with (
        path.open("rb") as file,
        tempfile.TemporaryDirectory(prefix="raftberry-import-", dir=parent) as folder,
        closing(LmdbStore.create(Path(folder))) as empty,
    ):
        backup = BackupReader(file)
        installer = empty.begin_install(Position(backup.header.index, backup.header.term))
        try:
            installer.add(backup.records())
        except BaseException:
            installer.abort()
            raise
        with closing(installer.finish()) as store, store.snapshot() as reader:
            yield reader


def _collect(reader: StoreReader, collected: Collected) -> int:
    state = StateMachine.restore(reader)
    spec = QuerySpec("", "", start=collected.start_unix_nano, include_text=True).raw()
    count = 0
    for chunk in state.prepare_query(spec, reader).run(None):
        is_text = chunk.value_type is TEXT_TYPE
        number = collected.number_of(chunk.sensor, chunk.metric, is_text=is_text)
        collected.series[number].needs_integers |= chunk.value_type is INTEGER_TYPE
        numbers = np.full(len(chunk.times), number, np.uint32)
        if is_text:
            collected.add_texts(numbers, chunk.times, chunk.values.tolist())
        else:
            collected.add_numbers(numbers, chunk.times, np.array(chunk.values))
        count += len(chunk.times)
    return count
