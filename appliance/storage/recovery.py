"""Brings journal and store together at start, before the first message is sent.

Invariant: afterwards the log begins at or below the checkpoint and holds its (index, term), and
nothing between the checkpoint and the commit index is missing. The journal is written before the
store, except in a snapshot install. So a store ahead of the log means that an install crashed
before the journal's reset, and a store behind the log's start is damage.
`plan_recovery` is pure; `recover` applies it. Called once, at the node's start.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from appliance.errors import CorruptData
from appliance.model import HardState, Position
from appliance.storage.batch import JournalOperation, Reset, SetHardState
from appliance.storage.journal import Journal, RecoveredJournal
from appliance.storage.records import REBUILD_HINT
from appliance.storage.store import Store


class RecoveryPlan(Struct, frozen=True):
    """The journal operations that a start must commit, and the log's state after them.

    The state is the store's, at checkpoint; entries from checkpoint.index + 1 up to
    hard_state.commit_index are replayed onto it.
    """

    operations: tuple[JournalOperation, ...]
    anchor: Position
    last: Position
    checkpoint: Position
    hard_state: HardState

    @property
    def first_index_to_replay(self) -> int:
        return self.checkpoint.index + 1


def recover(journal: Journal, store: Store) -> tuple[RecoveredJournal, RecoveryPlan]:
    """Verify the journal, reconcile it with the store's checkpoint, and commit the changes that this needs.

    Return the journal's content as it was found, and the plan that was applied.
    """
    recovered, plan = read_plan(journal, store.checkpoint())
    if plan.operations:
        journal.commit(plan.operations)
    return recovered, plan


def read_plan(journal: Journal, checkpoint: Position) -> tuple[RecoveredJournal, RecoveryPlan]:
    """Verify the journal, and plan how to reconcile it with the store's checkpoint. It writes nothing."""
    # Older entries may be gigabytes. The checkpoint's own shows that log and store have one history.
    recovered = journal.recover(checkpoint.index)
    term = _term_at(journal, recovered, checkpoint)
    return recovered, plan_recovery(recovered, checkpoint, term_at_checkpoint=term)


def plan_recovery(
    recovered: RecoveredJournal, checkpoint: Position, *, term_at_checkpoint: int | None
) -> RecoveryPlan:
    """Plan the operations that make the journal consistent with the checkpoint.

    term_at_checkpoint: the log's term at the checkpoint's index, or None if it has no entry there. If that differs from
    the checkpoint's term, the log is reset to the checkpoint.

    Hard state survives. The term rises to the highest that log and checkpoint prove, which voids the vote; the commit
    hint is limited to the range from the checkpoint to the log's end.
    """
    if checkpoint.index < recovered.anchor.index:
        raise CorruptData(
            "store",
            f"checkpoint is at index {checkpoint.index}, but the journal begins after "
            f"{recovered.anchor.index}: entries between are gone, the store is older than its "
            f"journal; {REBUILD_HINT}",
        )
    operations: list[JournalOperation] = []
    anchor = recovered.anchor
    last = recovered.last
    hard_state = recovered.hard_state
    if term_at_checkpoint != checkpoint.term:
        anchor = last = checkpoint
        operations.append(Reset(checkpoint.index, checkpoint.term))
    term = max(hard_state.term, checkpoint.term, recovered.last.term)
    hard_state = replace(
        hard_state,
        term=term,
        vote=hard_state.vote if term == hard_state.term else None,
        commit_index=max(checkpoint.index, min(hard_state.commit_index, last.index)),
        high_index=max(hard_state.high_index, checkpoint.index),
    )
    if hard_state != recovered.hard_state:
        operations.append(SetHardState(hard_state))
    return RecoveryPlan(tuple(operations), anchor, last, checkpoint, hard_state)


def _term_at(journal: Journal, recovered: RecoveredJournal, checkpoint: Position) -> int | None:
    if checkpoint.index == recovered.anchor.index:
        return recovered.anchor.term
    entries = journal.read(checkpoint.index, count_max=1, bytes_max=0)
    return entries[0][2] if entries else None
