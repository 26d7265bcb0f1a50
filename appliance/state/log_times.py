"""The times of the log: that of an entry, that of the newest entry, and the highest that the log has ever had.

The cluster's time continues from the newest. The highest is later only if a clock was ahead and has been corrected.
The timestamps between the two are then *abandoned*: they lie in the future, but their readings are older than any
new one.

Invariant: from the first raise of the feature level on, these two depend on the applied entries alone.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec import Struct

from appliance.limits import CLOCK_AGREEMENT_NS, CLOCK_EARLIEST_UNIX_NANO


class Now(NamedTuple):
    """The time of an entry: the state's elapsed time, and the time of the leader's clock."""

    elapsed_ns: int
    unix_ns: int


class LogTimes(Struct):
    last_ns: int = 0
    highest_ns: int = 0

    def note_entry(self, time_ns: int) -> None:
        """Record the time of an applied entry, unless it comes from a leader whose clock was not set."""
        if time_ns >= CLOCK_EARLIEST_UNIX_NANO:
            self.last_ns = time_ns
            self.note_timestamp(time_ns)

    def note_timestamp(self, time_ns: int) -> None:
        """Raise the highest time to a timestamp that some node has given to readings."""
        self.highest_ns = max(self.highest_ns, time_ns)

    def abandoned(self) -> range:
        """Return the future timestamps that a clock may have assigned while it was ahead. Empty if no clock was."""
        if self.highest_ns <= self.last_ns + CLOCK_AGREEMENT_NS:
            return range(0)
        return range(self.last_ns + 1, self.highest_ns + CLOCK_AGREEMENT_NS + 1)
