"""What a leader knows of one follower. PySyncObj keeps nextIndex, matchIndex and the time of the last response."""

from __future__ import annotations

from collections import deque

from msgspec import Struct, field

from appliance.model import Position
from raftberry.internal.v1 import peer_pb2


class Window(Struct):
    """The unacknowledged frames of one follower, which flow.py bounds."""

    sent: deque[tuple[Position, int]] = field(default_factory=deque)
    """The last entry and the size of each frame, oldest first."""

    bytes: int = 0
    is_refused: bool = False
    """Whether entries could not be sent, and must be offered again."""

    is_paused: bool = False
    """Whether the follower is hidden from PySyncObj."""


class LinkUse(Struct):
    """The use of the link to one follower in the period that slow_link.py judges. Some bytes count twice."""

    late_ns: int = 0
    """The time for which its echo on the live lane was overdue."""

    sent_bytes: int = 0
    """Entries and chunks of snapshots."""

    received_bytes: int = 0
    """Forwarded writes, and parts of frames."""

    pinged_bytes: int = 0
    ping_count: int = 0
    """The padding and the pings of its latest link probe."""


class Progress(Struct):
    """The record of one other member, voter or learner. It is dropped when the member leaves the configuration (H5)."""

    acknowledged_index: int = 0
    """The highest index that it has acknowledged in this term. matchIndex is capped at the leader's disk (H1)."""

    ack_order: int = 0
    """The position of that ack among those of all followers. Of two with the same index, the lower was quicker."""

    was_resent_at_once: bool = False
    """Whether one of its rejections in this term was answered with entries at once."""

    commit_index: int | None = None
    """The commit index in its last answer on the present link."""

    is_probing: bool = True
    """Whether its nextIndex is a guess, because it has answered no AppendEntries on this link in this term."""

    has_watchers: bool = False
    """Whether its last ack on the present link said that clients watch for changes."""

    delay_ms: int | None = None
    """How long it delays work, by its last answer on the present link."""

    echoed_round: int = 0
    """The latest ReadIndex round that it has echoed in this term, on either lane."""

    live_echoed_round: int = 0
    """The latest round that it has echoed on the live lane. Rounds are numbered across terms."""

    is_sent_snapshot: bool = False
    """Whether it is being sent a snapshot. Its rejections then say nothing new."""

    awaits_old_entries: bool = False
    """Whether entries are being read from the disk for it (old_entries.py)."""

    window: Window = field(default_factory=Window)
    link: LinkUse = field(default_factory=LinkUse)

    def note_live_answer(self, answer: peer_pb2.AppendEntriesReply | peer_pb2.HeartbeatReply) -> None:
        self.commit_index = answer.commit_index
        self.live_echoed_round = max(answer.round, self.live_echoed_round)
        self.delay_ms = answer.delay_ms

    def forget_link(self) -> None:
        """Forget what the follower has said of itself, since it may restart before the next link."""
        self.commit_index = self.delay_ms = None
        self.is_probing = True
        self.has_watchers = False

    def forget_term(self) -> None:
        """Forget the answers to this node's last leadership. Another leader may replace the acknowledged entries."""
        self.forget_link()
        self.acknowledged_index = 0
        self.was_resent_at_once = False
