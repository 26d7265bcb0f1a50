"""Tells the alarm targets of those problems of a node's status that put readings at risk, and of their end.

The node that has a problem sends the message by itself, since a problem may keep it from the log. So a problem that
outlasts a restart is told again. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from appliance.node.alarms.direct_notes import DirectNotes
from appliance.node.parts import NodeParts
from appliance.node.status.status import Problem
from appliance.state.alarms.rules import Target
from appliance.times.nanoseconds import SECOND_NS

POLL_EVERY_NS: Final = 10 * SECOND_NS
"""Listing all problems takes as long as a status, which an idle node should not pay every second."""

END_AFTER_NS: Final = 60 * SECOND_NS
"""The time for which a problem must be gone before its end is told, so that one which flaps is told once."""


@dataclass(frozen=True, slots=True)
class NotifyRule:
    """How one kind of problem is told."""

    ended: str
    """The message at its end. It follows "Node NAME: ", as the problem's own text does."""

    after_ns: int = 0
    """The time for which it must last."""

    by_leader: bool = False
    """True for a problem of the whole cluster, which several nodes may show. Only the leader tells it."""

    to_all: bool = False
    """True if it also goes to the targets that have --no-node-problems."""


NOTIFY_RULES: Final[Mapping[str, NotifyRule]] = {
    # A disk may be missing for a moment. The backup is tried again after ten minutes.
    "backup": NotifyRule("its backups are in order again", after_ns=660 * SECOND_NS, to_all=True),
    "address_conflict": NotifyRule("no other machine answers for the shared address any more"),
    "retention_held": NotifyRule("retention is no longer held", by_leader=True),
    "data_in_memory": NotifyRule("its data directory is on a disk"),
    # A rebuild sets data aside without the owner. One who has typed a join gets time to finish.
    "discarded_data": NotifyRule("its old data is no longer on its disk", after_ns=3_600 * SECOND_NS),
    "disk_low": NotifyRule("its disk is no longer low on space"),
    "quota_reached": NotifyRule("its store is no longer near its quota"),
    "spool_damaged": NotifyRule("its spool no longer reports damage"),
    "spool_failed": NotifyRule("its spool works again"),
    "spool_full": NotifyRule("its spool has space again"),
}
"""The problems that targets are told of, by their code."""


@dataclass(slots=True)
class _Occurrence:
    """A problem that exists, or whose end is still to be told."""

    notes: DirectNotes
    first_seen_ns: int
    last_seen_ns: int
    told: dict[str, Target] = field(default_factory=dict)
    """The targets as they were when it was last told. One that is added or changed later is told then."""

    has_ended: bool = False


class ProblemNotifier:
    def __init__(
        self, node: NodeParts, new_notes: Callable[[], DirectNotes], is_leading: Callable[[], bool]
    ) -> None:
        self._node = node
        self._new_notes = new_notes
        self._is_leading = is_leading
        self._polled_ns = node.clock.monotonic_ns()
        self._occurrences: dict[str, _Occurrence] = {}
        self.list_problems: Callable[[], Iterable[Problem]] = tuple
        """Set by the runtime, which knows the parts that have problems and is made after the core."""

    def cycle(self) -> None:
        """Retry the messages that wait, and look for changes if that is due."""
        for occurrence in self._occurrences.values():
            occurrence.notes.cycle()
        now_ns = self._node.clock.monotonic_ns()
        if now_ns - self._polled_ns < POLL_EVERY_NS or not self._node.state.alarms.targets:
            return
        self._polled_ns = now_ns
        present = self._present()
        for code, texts in present.items():
            self._notify(code, "; ".join(texts), now_ns)
        for code in sorted(self._occurrences.keys() - present.keys()):
            self._end(code, now_ns)

    def _present(self) -> dict[str, list[str]]:
        """Return the texts of the problems that this node has to tell, by code."""
        texts: dict[str, list[str]] = {}
        for problem in self.list_problems():
            if problem.text and problem.code in NOTIFY_RULES and self._is_sender(problem.code):
                texts.setdefault(problem.code, []).append(problem.text)
        return texts

    def _is_sender(self, code: str) -> bool:
        return not NOTIFY_RULES[code].by_leader or self._is_leading()

    def _notify(self, code: str, text: str, now_ns: int) -> None:
        occurrence = self._occurrences.get(code)
        if occurrence is None or occurrence.has_ended:
            notes = occurrence.notes if occurrence else self._new_notes()
            occurrence = self._occurrences[code] = _Occurrence(notes, now_ns, now_ns)
        occurrence.last_seen_ns = now_ns
        if now_ns - occurrence.first_seen_ns >= NOTIFY_RULES[code].after_ns:
            targets = dict(self._node.state.alarms.targets)
            informed = [name for name, target in occurrence.told.items() if targets.get(name) == target]
            occurrence.notes.tell(
                self._message(text), is_problem=True, except_for=informed, to_all=NOTIFY_RULES[code].to_all
            )
            occurrence.told = targets

    def _end(self, code: str, now_ns: int) -> None:
        occurrence = self._occurrences[code]
        if occurrence.has_ended:
            return
        if not occurrence.told:
            # It passed before it was told. The next one must last for the whole time again.
            occurrence.has_ended = True
        elif now_ns - occurrence.last_seen_ns >= END_AFTER_NS:
            occurrence.has_ended = True
            # A node that no longer leads cannot know of the end. Its successor tells what still holds.
            if self._is_sender(code):
                occurrence.notes.end(self._message(NOTIFY_RULES[code].ended))

    def _message(self, text: str) -> str:
        return f"Node {self._node.me.name}: {text}."
