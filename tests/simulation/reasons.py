"""The only reasons for which a checker lets a broken rule pass, or a fault is not made.

Invariant: each value is the passage of docs/start/promises.md or docs/reference/exceptions.md that allows it, and
test_reasons.py finds it there. A reason excuses one reading or message, never the rest of a run.
"""

from __future__ import annotations

from collections import Counter
from enum import Enum


class Reason(Enum):
    # An acknowledged reading is absent.
    DELETE = "by a delete"
    POLICY = "by a policy once it is really that old"
    DROP_OLDEST = "by `drop_oldest` on a full store"
    SAME_TIME = "**A series keeps one reading for each time.**"
    OLD_IMAGE = "**Only a node that saw the later writes can notice an old disk image.**"
    NOT_ON_REPLICA = "**A write does not wait for a replica.**"
    LONE_DISK_LOST = "but not the loss of that disk before a majority returns"

    # A message is lost or repeated.
    UNACKNOWLEDGED = "**What was not acknowledged can be lost.**"
    NOT_QUEUED_ALONE = "may miss these messages, because its queue is only in that node's memory."
    REPEATED_ALONE = "A message with QoS 2 may count twice."
    UNNUMBERED_RETRY = "A write with neither a sequence number nor a time may count twice if it is sent again"
    NOTIFIED_TWICE = "**A notification can come twice**"
    REMINDER_REPLACED = "An unsent reminder is replaced by the next one."

    # A time changes, or an older value is the latest.
    ARRIVAL_CORRECTED = "is corrected if that node's clock was over a minute off"
    NEXT_FREE_TIME = "the MQTT reading takes the next free nanosecond"
    PUT_BEFORE_SUCCESSOR = "is put before its successor's readings"
    CAME_LATE = "an old value that came late may be the latest until the device sends again."
    DATED_AHEAD = "A value that a clock dated ahead may be the latest until that time has passed"
    TIME_SERVER = "**A policy believes a date that you or a time server confirm.**"

    # A disk is damaged or forgets.
    DAMAGED = "**A node that doubts its data does not vote**"
    MAJORITY_LOST = (
        "**If a majority of the disks is permanently lost, so are the readings that only they had.**"
    )
    DIES_IN_ADMISSION = "or if the only voter's board dies while it adds or rebuilds another member"
    FALSE_FLUSH = "**An SD card that confirms a write and then forgets it counts as a lost disk.**"
    LAST_WRITES_OF_WITNESS = "except for its last one or two writes"
    LAST_WRITES_OF_REPLICA = "unless the image lacks only the last two writes before the replica lost power"
    TERM_FORGOTTEN = "If the SD card forgot an election too, only `raftberry verify` may notice."

    def excuses(self, is_the_case: bool, counts: Counter[str]) -> bool:
        """Return `is_the_case`, and count it. So the figures of a run show how much each reason has let pass."""
        counts[f"excused_{self.name.lower()}"] += is_the_case
        return is_the_case
