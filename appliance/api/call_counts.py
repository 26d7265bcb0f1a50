"""The number of ended calls by method and status code, for the metrics.

Invariant: there is at most one key per served method and status code. A stream is one call, counted when it ends.
Loop thread.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable

from appliance.rpc import Call

Tally = Counter[tuple[str, str]]
"""Number of calls by (`Service/Method` without the package, code)."""


def counter_of(tally: Tally, methods: Iterable[str]) -> Callable[[Call], None]:
    """Return a function that counts a call when it ends. methods: their full names, `/package.Service/Method`."""
    names = {method: method.rpartition(".")[2] for method in methods}

    def count(call: Call) -> None:
        if (name := names.get(call.method)) is not None:
            # `name` would take two calls more.
            tally[name, call.code()._name_] += 1

    return count
