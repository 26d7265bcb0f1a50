"""Finds out whether a backup can be restored, without a disk to restore it to.

Invariant: it refuses what a restore refuses, because the same records pass the same steps into a state machine. Memory
grows with that state, and not with the readings. Nothing is written.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from appliance.model import Position
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.recovery.old_data import raise_state
from appliance.node.recovery.restoring import records_for_new_cluster
from appliance.state import StateMachine
from appliance.state.layouts import STATE_KEY, decode_meta
from appliance.storage.overlay import Overlay
from appliance.storage.store import Record
from appliance.tsdb.format.ids import encode_id

_READINGS: Final = frozenset({"latest", "blocks", "late", "segments", "sheets", "tombstones", "summaries"})
"""The tables that only queries and compactions read."""

_REF_BYTES: Final = len(encode_id(0))


def check_backup(backup: BackupReader, count_read: Callable[[int], None] = lambda _: None) -> Counter[str]:
    """Read a backup to its end, and return the number of records in each table. Raises CorruptData, WrittenByNewer."""
    counts: Counter[str] = Counter()

    def counted(records: Iterable[Record]) -> Iterator[Record]:
        for record in records:
            counts[record[0]] += 1
            yield record

    header = backup.header
    records = records_for_new_cluster(counted(backup.records(count_read=count_read)), 0, lambda _: None)
    store = Overlay(None, Position(header.index, header.term), _records_of_state(records), {})
    raise_state(StateMachine.restore(store), header.time_unix_nano)
    return counts


def _records_of_state(records: Iterable[Record]) -> dict[tuple[str, bytes], bytes]:
    """Return the values that loading a state reads, by table and key. The records come in the order of a store."""
    kept: dict[tuple[str, bytes], bytes] = {}
    last_texts: dict[bytes, Record] = {}
    has_stats = False
    for table, key, value in records:
        if (table, key) == ("meta", STATE_KEY):
            has_stats = decode_meta(value).has_stats
        if table == "texts":
            # The state has only the last text of each series.
            last_texts[key[:_REF_BYTES]] = table, key, value
        # The oldest stores lack the table `facts`, and have its statistics in `heads`.
        elif table not in _READINGS and not (table == "heads" and has_stats):
            kept[table, key] = value
    kept.update(((table, key), value) for table, key, value in last_texts.values())
    return kept
