"""Lets a restored or recovered cluster go on far ahead of the one that it replaces.

Programs hold log indexes as bookmarks of their watches, and revisions as conditions on keys. If the new cluster used
the lost ones again, a watch would skip readings, and a condition would hold for another value. After the jump, an old
bookmark lies before the log and is refused, and an old revision is never given out. Runs before the node does.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from appliance.model import Position
from appliance.node.recovery.force_new_cluster import examine
from appliance.node.recovery.stored_backup import state_with_log
from appliance.state.layouts import STATE_KEY, decode_meta, encode_meta
from appliance.storage.batch import LOG_START
from appliance.storage.directory import DataDirectory
from appliance.storage.recovery import recover
from appliance.storage.store import Record, StoreBatch
from appliance.times.nanoseconds import DAY_NS, SECOND_NS

JUMP_MIN: Final = 1 << 28
"""Eight years of a commit each second. It holds without a clock."""

JUMP_PER_S: Final = 100
"""For each second of the data's age. A later restore of one backup thus lands beyond the life of an earlier one."""

AGE_NS_MAX: Final = 20 * 365 * DAY_NS
"""A greater age comes from a clock that is wrong, and counts as none."""

INDEX_MAX: Final = 1 << 38
"""Beyond this, the clock adds nothing. The SDK's bookmarks have 40 bits for the index."""


def jump_of(index: int, *, age_ns: int, earlier_index: int) -> int:
    """Return how far to go on from the data's last index. `earlier_index` is where the directory's last jump led."""
    if index == LOG_START.index:
        # A store before its first checkpoint has no state, and is valid only at this index.
        return 0
    by_clock = age_ns // (SECOND_NS // JUMP_PER_S) if 0 < age_ns < AGE_NS_MAX else 0
    return JUMP_MIN + max(0, min(by_clock, INDEX_MAX - index), earlier_index - index)


def with_revision_ahead(records: Iterable[Record], jump: int) -> Iterator[Record]:
    """Pass a store's records through, with the counter of revisions raised. The keys keep theirs."""
    for table, key, value in records:
        if (table, key) == ("meta", STATE_KEY):
            meta = decode_meta(value)
            yield table, key, encode_meta(replace(meta, revision=meta.revision + jump))
        else:
            yield table, key, value


def jump_ahead(directory: DataDirectory, now_ns: int) -> None:
    """Make a recovery's pending jump, if any: apply the whole log, and go on with an empty one far ahead.

    Each start calls this too, because `recover` may have been cut off. Raises StorageFailed and CorruptData.
    """
    if not directory.identity.is_jump_pending:
        return
    voters = [one.member_id for one in examine(directory).configuration.members if one.is_voter]
    if voters != [directory.identity.member_id]:
        # The recovery has not removed the others yet. The node commits nothing until another run has.
        return
    store = directory.store
    with store.snapshot() as checkpoint:
        state = state_with_log(checkpoint, directory.journal, store.page_bytes())
    for batch in state.capture_checkpoint().batches(store.snapshot):
        store.commit(batch)
    index, term = state.position.index, state.position.term
    jump = jump_of(index, age_ns=now_ns - state.times.last_ns, earlier_index=directory.identity.jumped_to)
    with store.snapshot() as checkpoint:
        meta = checkpoint.get("meta", STATE_KEY)
    assert meta is not None, "each checkpoint writes it"
    store.commit(
        StoreBatch(Position(index + jump, term), with_revision_ahead([("meta", STATE_KEY, meta)], jump))
    )
    # The store is ahead of the log, as after the install of a snapshot.
    recover(directory.journal, store)
    # After a cut just before this, the log jumps twice, which does no harm.
    directory.remember_jump(index + jump)
