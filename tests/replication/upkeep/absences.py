"""A member that misses entries, beside a log whose length is automatic."""

from __future__ import annotations

from msgspec.structs import replace

from tests.alarms.clusters import isolate
from tests.replication.snapshots.returns import OPTIONS, Return

AUTOMATIC = replace(OPTIONS, is_journal_automatic=True)


def miss_again(back: Return, count: int) -> None:
    """Let the member get the store of 100 kB, and then miss so many writes of 2 kB."""
    back.finish()
    back.machine.core.events.counts["installed"] = 0
    isolate(back.made, back.machine)
    back.write(count)
