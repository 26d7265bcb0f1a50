"""The times at which a majority last confirmed a leader, in the latest term and in earlier ones.

This node may not know of every confirmation. Invariant: the times never go back, and a new leader's confirmation
does not count for earlier leaders.
"""

from __future__ import annotations

from typing import Final

TERMS_KEPT: Final = 8
"""The terms that are remembered. A node may hear later leaders before it applies the first entry of a term."""


class Confirmations:
    def __init__(self) -> None:
        self._by_term: dict[int, int] = {}

    def note(self, term: int, confirmed_ns: int) -> None:
        self._by_term[term] = max(confirmed_ns, self._by_term.get(term, confirmed_ns))
        if len(self._by_term) > TERMS_KEPT:
            del self._by_term[min(self._by_term)]

    def before(self, term: int) -> int | None:
        """Return when a majority last confirmed a leader of an earlier term, or None if that is not known."""
        return max((time for earlier, time in self._by_term.items() if earlier < term), default=None)
