"""Receiving a snapshot (Raft paper, section 7).

Invariant: the state and the log change only when the whole snapshot is durable in a store of its own. A transfer that
failed, or that the log has overtaken, leaves no trace and is never acknowledged as installed. A disk without space
for a second store beside the first does not end the node: it discards what arrived and answers nothing for RETRY_NS,
so that the disk is not filled again and again. What has arrived outlasts a lost link, but not a new term or GIVE_UP_NS
without data. Loop thread only; the installer works on the committer.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final

from msgspec import Struct, field

from appliance.consensus.snapshot_chunks import RecordDecoder, checksum
from appliance.errors import CorruptData, StorageFailed
from appliance.limits import MIB
from appliance.model import MemberId, Position
from appliance.replication.old_levels import is_old
from appliance.replication.scheduler import Event, Scheduler
from appliance.replication.snapshots.sender import TransferProgress
from appliance.replication.snapshots.timeouts import GIVE_UP_NS
from appliance.replication.workers import Workers
from appliance.state import StateMachine
from appliance.state.layouts import FEATURES_KEY, decode_features
from appliance.storage.store import Installer, Record, Store
from appliance.times.clock import Clock
from raftberry.internal.v1 import peer_pb2

Reply = Callable[[MemberId, peer_pb2.SnapshotReply], None]

RETRY_NS: Final = 300_000_000_000
"""The time for which no snapshot is accepted after one that could not be written to the disk."""

COMMIT_BYTES: Final = 4 * MIB
"""The memory for records that wait for one commit, which costs two flushes. No single chunk need be durable, because a
restart begins the transfer anew. A checkpoint takes more memory, and none runs during a transfer."""

RECORD_OVERHEAD_BYTES: Final = 200
"""The memory of a waiting record beyond its key and value."""


class _Incoming(Struct):
    member: MemberId
    transfer_id: int
    position: Position
    installer: _LazyInstaller
    term: int
    moved_ns: int
    decoder: RecordDecoder = field(default_factory=RecordDecoder)
    offset: int = 0


class SnapshotReceiver:
    """Receives one snapshot at a time.

    `is_needed` says whether this node needs a snapshot at a position. `restore` reads the state from a new store, on
    the committer. `installed` is called with that store, its state and its position. `reply` must delay the answer
    "installed" until the log's current content is durable.
    """

    def __init__(
        self,
        workers: Workers,
        store: Callable[[], Store],
        term: Callable[[], int],
        is_needed: Callable[[Position], bool],
        restore: Callable[[Store], StateMachine],
        installed: Callable[[Store, StateMachine, Position], None],
        reply: Reply,
        clock: Clock,
        scheduler: Scheduler,
    ) -> None:
        self._workers = workers
        self._store = store
        self._term = term
        self._is_needed = is_needed
        self._restore = restore
        self._installed = installed
        self._reply = reply
        self._clock = clock
        self._scheduler = scheduler
        self._job = scheduler.add(self._abandon_if_orphaned, on=[Event.LEADERSHIP])
        self._incoming: _Incoming | None = None
        self.is_finishing = False
        """True while the node switches to the new store. The log must not change meanwhile."""

        self._failure = ""
        self._failed_ns = 0
        self.old_level_problem = ""

    def note_old_level(self) -> None:
        """Record that the leader has sent entries or a snapshot of an old feature level, which this node ignores."""
        self.old_level_problem = (
            "this node needs a snapshot of feature level 19 or later, and its leader sends older data: nothing was "
            "changed; connect and upgrade the other members, and it catches up automatically"
        )

    @property
    def failure_reason(self) -> str:
        """The status text if a snapshot could not be written lately, so that this node cannot catch up. Else empty."""
        if not self._failure or self._clock.monotonic_ns() - self._failed_ns > 2 * RETRY_NS:
            return ""
        return (
            f"this node needs a snapshot, which could not be written: {self._failure}; nothing was changed; a second "
            "copy of the store needs room beside the first: it is tried again every five minutes"
        )

    @property
    def is_receiving(self) -> bool:
        return self._incoming is not None

    def progress(self) -> TransferProgress | None:
        """Return how far the incoming snapshot has got. Only its sender knows its size."""
        if (incoming := self._incoming) is None:
            return None
        return TransferProgress(incoming.transfer_id, incoming.position, incoming.offset, total_bytes=0)

    def abandon_if_overtaken(self) -> None:
        """Discard the incoming snapshot if the log has caught up without it. It would hold back checkpoints."""
        if (
            self._incoming is not None
            and not self.is_finishing
            and not self._is_needed(self._incoming.position)
        ):
            self.abandon()

    def on_chunk(self, member: MemberId, chunk: peer_pb2.SnapshotChunk) -> None:
        """Verify a chunk, pass its records to the new store, and reply. The last chunk installs the snapshot."""
        position = Position(chunk.snapshot_index, chunk.snapshot_term)
        if self.is_finishing:
            return
        if not self._is_needed(position):
            self.abandon()
            self._answer(member, chunk.transfer_id, offset=chunk.offset + len(chunk.data), installed=True)
            return
        if self._failure and self._clock.monotonic_ns() - self._failed_ns < RETRY_NS:
            return
        incoming = self._incoming
        if incoming is None or incoming.transfer_id != chunk.transfer_id or incoming.member != member:
            if chunk.offset != 0:
                self._answer(member, chunk.transfer_id, failed=True)
                return
            self.abandon()
            incoming = self._incoming = self._begin(member, chunk.transfer_id, position)
        if chunk.offset != incoming.offset:
            # Only a probe is answered, or each chunk after a gap would have the same ones sent again.
            if chunk.offset > incoming.offset and not chunk.data:
                self._answer(member, chunk.transfer_id, offset=incoming.offset, has_gap=True)
            return
        try:
            records = self._take(incoming, chunk)
        except CorruptData:
            self.abandon()
            self._answer(member, chunk.transfer_id, failed=True)
            return
        if any(map(_is_old_level, records)):
            self.note_old_level()
            self._fail("it is of an old feature level")
        elif chunk.last:
            self._finish(incoming, records)
        else:
            transfer_id = chunk.transfer_id
            offset = incoming.offset
            self._workers.write(
                "install",
                lambda: incoming.installer.add(records),
                lambda failure: self._added(incoming, transfer_id, offset, failure),
            )

    def abandon(self) -> None:
        """Discard the part of the snapshot that has arrived."""
        incoming = self._incoming
        self._incoming = None
        if incoming is not None:
            self._workers.write("install", incoming.installer.abort, lambda _: None)
            self._scheduler.emit(Event.STORAGE)

    def _abandon_if_orphaned(self) -> None:
        """Discard an incoming snapshot that its sender will not continue."""
        incoming = self._incoming
        if incoming is None or self.is_finishing:
            return
        if incoming.term != self._term() or self._clock.monotonic_ns() - incoming.moved_ns >= GIVE_UP_NS:
            self.abandon()
        else:
            self._job.wake_at(incoming.moved_ns + GIVE_UP_NS)

    def _begin(self, member: MemberId, transfer_id: int, position: Position) -> _Incoming:
        now_ns = self._clock.monotonic_ns()
        self._job.wake_at(now_ns + GIVE_UP_NS)
        installer = _LazyInstaller(self._store(), position)
        return _Incoming(member, transfer_id, position, installer, self._term(), now_ns)

    def _take(self, incoming: _Incoming, chunk: peer_pb2.SnapshotChunk) -> list[Record]:
        """Check a chunk's checksum, and return the records that it completes. Raises CorruptData."""
        if checksum(chunk.data) != chunk.checksum:
            raise CorruptData("snapshot", f"chunk at {chunk.offset} has a wrong checksum; transfer ended")
        if chunk.data:
            incoming.offset += len(chunk.data)
            incoming.moved_ns = self._clock.monotonic_ns()
        records = incoming.decoder.feed(chunk.data)
        if chunk.last and not incoming.decoder.is_complete:
            raise CorruptData("snapshot", "it ends within a record; transfer ended")
        return records

    def _added(self, incoming: _Incoming, transfer_id: int, offset: int, failure: str) -> None:
        if not failure:
            self._answer(incoming.member, transfer_id, offset=offset)
        elif incoming is self._incoming:
            self._fail(failure)

    def _finish(self, incoming: _Incoming, records: list[Record]) -> None:
        self.is_finishing = True

        def finish() -> tuple[Store, StateMachine] | str:
            failure = incoming.installer.add(records, is_last=True)
            if failure:
                return failure
            store = incoming.installer.finish()
            return store, self._restore(store)

        self._workers.write("install", finish, lambda result: self._finished(incoming, result))

    def _finished(self, incoming: _Incoming, result: tuple[Store, StateMachine] | str) -> None:
        # Consensus has paused meanwhile, and the state may be another one.
        self._scheduler.wake_all()
        if isinstance(result, str):
            self.is_finishing = False
            self._fail(result)
            return
        self._incoming = None
        self._failure = ""
        self.old_level_problem = ""
        self._installed(*result, incoming.position)
        self.is_finishing = False
        self._answer(incoming.member, incoming.transfer_id, offset=incoming.offset, installed=True)

    def _fail(self, failure: str) -> None:
        self._failure = failure
        self._failed_ns = self._clock.monotonic_ns()
        self.abandon()

    def _answer(
        self,
        member: MemberId,
        transfer_id: int,
        *,
        offset: int = 0,
        installed: bool = False,
        failed: bool = False,
        has_gap: bool = False,
    ) -> None:
        self._reply(
            member,
            peer_pb2.SnapshotReply(
                transfer_id=transfer_id, offset=offset, installed=installed, failed=failed, has_gap=has_gap
            ),
        )


def _is_old_level(record: Record) -> bool:
    table, key, value = record
    return key == FEATURES_KEY and table == "meta" and is_old(decode_features(value))


class _LazyInstaller:
    """An installer that commits in batches, and opens the new store at its first use, on the committer thread."""

    def __init__(self, store: Store, position: Position) -> None:
        self._store = store
        self._position = position
        self._installer: Installer | None = None
        self._waiting: deque[Record] = deque()
        self._waiting_bytes = 0
        self._failure = ""

    def _begun(self) -> Installer:
        if self._installer is None:
            self._installer = self._store.begin_install(self._position)
        return self._installer

    def add(self, records: list[Record], *, is_last: bool = False) -> str:
        """Collect records, and write them to the new store when a batch is full or they are the last.

        Return the error text of this or an earlier failed write, or an empty text.
        """
        if self._failure:
            return self._failure
        self._waiting += records
        self._waiting_bytes += sum(RECORD_OVERHEAD_BYTES + len(key) + len(value) for _, key, value in records)
        try:
            # A disk that cannot even take an empty store fails the first chunk.
            installer = self._begun()
            if is_last or self._waiting_bytes >= COMMIT_BYTES:
                installer.add(self._take_waiting())
        except StorageFailed as error:
            self._failure = str(error)
        return self._failure

    def _take_waiting(self) -> Iterator[Record]:
        """Yield the waiting records and free each, so that they and their dirty pages do not add up."""
        self._waiting_bytes = 0
        while self._waiting:
            yield self._waiting.popleft()

    def finish(self) -> Store:
        return self._begun().finish()

    def abort(self) -> None:
        if self._installer is not None:
            self._installer.abort()
