"""The times at which a majority last confirmed a leader, in the latest term and in earlier ones.

This node may not know of every confirmation. Invariant: the times never go back, and a new leader's confirmation
does not count for earlier leaders.
"""

from __future__ import annotations


class Confirmations:
    def __init__(self) -> None:
        self._term = 0
        self._latest_ns: int | None = None
        self._earlier_ns: int | None = None

    def note(self, term: int, confirmed_ns: int) -> None:
        if term > self._term:
            self._earlier_ns = self._latest_ns
            self._term = term
        elif term < self._term:
            return
        self._latest_ns = max(confirmed_ns, self._latest_ns or confirmed_ns)

    def before(self, term: int) -> int | None:
        """Return when a majority last confirmed a leader of an earlier term, or None if that is not known."""
        return self._latest_ns if self._term < term else self._earlier_ns
