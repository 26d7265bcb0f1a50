"""The ledger: the readings that the cluster owes, and the only reasons for which one may be absent.

Invariant: an acknowledged reading is absent only for a reason in reasons.py, and a stored time never changes. The log
gives only the order in which requests took effect. What the leader decided to drop is never read: the ledger queries
the state, and judges each missing reading by the simulator's true time and the true use of the disks.
"""

from __future__ import annotations

import copy
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatchcase
from itertools import product
from typing import Final

import numpy as np

from appliance.limits import CLOCK_AGREEMENT_NS
from appliance.model import Verdict
from appliance.names.policies import Policy, RollUp
from appliance.names.roll_ups import is_roll_up, roll_up_metric, rolled_from
from appliance.state import Applied, StateMachine
from appliance.tsdb.encoding.batch_codec import decode_batch
from appliance.tsdb.encoding.series_keys import SeriesKey, is_text_key, key_of, names_of, text_key
from raftberry.internal.v1 import command_pb2
from tests.simulation.checkers.base import Checker
from tests.simulation.checkers.series_numbers import Value
from tests.simulation.checkers.state import Content, content_of
from tests.simulation.failure import CheckFailed, require
from tests.simulation.keeping.corrections import OwnersCorrections
from tests.simulation.keeping.disks import Disks
from tests.simulation.keeping.meters import Meters
from tests.simulation.keeping.requests import (
    AddCorrection,
    DeleteCorrection,
    DeletePolicy,
    DeleteSeries,
    DeleteSpan,
    Request,
    SetPolicy,
    Store,
)
from tests.simulation.node import Process
from tests.simulation.reasons import Reason
from tests.simulation.schedule import SECOND_NS, Schedule

UNDER_WAY_NS: Final = 20 * SECOND_NS
"""A drop that a leader has proposed may take effect this much later, through elections and restarts."""

READ_EVERY: Final = 101
"""The most entries between two queries of all readings. A query costs more than all other checks."""

_QUIET_KINDS: Final = frozenset(
    {"write", "write_batch", "write_one", "change_broker", "mark_roll_ups", "roll_up"}
)
"""The operations after which the query can wait. If one of them loses a reading, the next query finds that."""


_SAMPLE_NAMES: Final = tuple(product(("cellar", "roof", "other"), ("temperature", "note", "other")))
"""Names that tell the owner's patterns apart: one contains another if it matches all of these that the other does."""


def _matches(policy: Policy, names: tuple[str, str]) -> bool:
    return fnmatchcase(names[0], policy.sensor) and fnmatchcase(names[1], policy.metric)


def _reach(policy: Policy) -> set[tuple[str, str]]:
    return {names for names in _SAMPLE_NAMES if _matches(policy, names)}


def _longest(keeps_ns: Iterable[int]) -> int:
    return max(keeps_ns, key=lambda keep_ns: keep_ns or math.inf)


class Ledger(Checker):
    def __init__(
        self,
        schedule: Schedule,
        requests: Mapping[tuple[str, int], Request],
        disks: Disks,
        meters: Meters | None,
        counts: Counter[str],
    ) -> None:
        """Begin empty. requests: the owner's, by producer and sequence."""
        self._schedule = schedule
        self._requests = requests
        self._disks = disks
        self._meters = meters
        self._counts = counts
        self.index = 1
        self.owed: Content = defaultdict(dict)
        self.dropped: tuple[tuple[SeriesKey, int], ...] = ()
        """The series and the time of each reading that retention has taken."""

        self._policies: dict[tuple[str, str], Policy] = {}
        self.has_had_policy = False
        self._corrections = OwnersCorrections()
        self._deleted_from: frozenset[SeriesKey] = frozenset()
        """The series that the delete of a span may have taken without their roll-ups."""

        self._expired_until_ns: dict[tuple[SeriesKey, int], int] = {}
        """The readings that had expired when their policy changed, and until when a drop of them may be under way."""

    def fork(self) -> Ledger:
        """Return the ledger of a disk image that is taken now."""
        other = copy.copy(self)
        other.owed = defaultdict(dict, {key: dict(readings) for key, readings in self.owed.items()})
        other._policies = dict(self._policies)
        other._corrections = copy.deepcopy(self._corrections)
        other._expired_until_ns = dict(self._expired_until_ns)
        return other

    def allow(self, reason: Reason, count: int) -> None:
        self._counts[f"absent_by_{reason.name.lower()}"] += count

    # what is owed ----------------------------------------------------------------------------------------

    def applied(self, process: Process, applied: Applied) -> None:
        if applied.index <= self.index:
            return
        self.index = applied.index
        if applied.command is None:
            return
        is_quiet = applied.index % READ_EVERY != 0
        for operation, result in zip(applied.command.operations, applied.results, strict=True):
            is_quiet &= operation.WhichOneof("kind") in _QUIET_KINDS
            if result.verdict is Verdict.APPLIED:
                self._take(operation, applied.index, process.core.state)
        if not is_quiet:
            self.check(process)

    def _take(self, operation: command_pb2.Operation, index: int, state: StateMachine) -> None:
        if operation.WhichOneof("kind") in _QUIET_KINDS:
            self._disks.note_arrival(index, operation.ByteSize())
        if operation.change_broker.HasField("readings"):
            self._take_messages(operation)
        match self._requests.get((operation.producer_id, operation.sequence)):
            case Store(readings):
                for reading in readings:
                    self._store(reading.key, reading.time, reading.value)
            case DeleteSeries(sensor, metric):
                for key in (key_of(sensor, metric), text_key(key_of(sensor, metric))):
                    self.allow(Reason.DELETE, len(self.owed.pop(key, ())))
                self._corrections.series_deleted((sensor, metric), state)
            case DeleteSpan(sensor, metric, is_text, span):
                key = text_key(key_of(sensor, metric)) if is_text else key_of(sensor, metric)
                self._deleted_from |= {key}
                self._forget(key, [time for time in self.owed[key] if time in span], Reason.DELETE)
            case SetPolicy(policy):
                self._note_expired()
                self.has_had_policy = True
                self._policies[policy.sensor, policy.metric] = policy
            case DeletePolicy(sensor, metric):
                self._note_expired()
                del self._policies[sensor, metric]
            case AddCorrection(correction):
                self._corrections.add(correction)
            case DeleteCorrection(correction_id):
                self._corrections.delete(correction_id)

    def _take_messages(self, operation: command_pb2.Operation) -> None:
        """Owe the readings of MQTT messages. The broker's checker requires that each acknowledged one gets here."""
        assert self._meters is not None
        batch = decode_batch(operation.change_broker.readings).batch
        for time_ns, value in zip(batch.times.tolist(), batch.bits.view(np.float64).tolist(), strict=True):
            key = self._meters.key_of(int(value))
            is_merged = operation.change_broker.HasField("spool")
            self._meters.check_time(int(value), time_ns, self.owed[key], is_merged=is_merged)
            self._store(key, time_ns, value)

    def _store(self, key: SeriesKey, time_ns: int, value: Value) -> None:
        self.allow(Reason.SAME_TIME, self.owed[key].get(time_ns, value) != value)
        self.owed[key][time_ns] = value

    def _forget(self, key: SeriesKey, times: list[int], reason: Reason) -> None:
        self.allow(reason, len(times))
        if reason is not Reason.DELETE:
            self.dropped += tuple((key, time_ns) for time_ns in times)
        for time_ns in times:
            del self.owed[key][time_ns]

    # what is there ---------------------------------------------------------------------------------------

    def check(self, process: Process) -> None:
        """Compare the readings of a node that has applied the same entries."""
        core = process.core
        assert core.state.position.index == self.index
        self._counts["checked_ledger"] += 1
        content = content_of(core.state, core.store.snapshot())
        where = f"{process.machine.name} at entry {self.index}"
        for key in sorted({*content, *self.owed}):
            held, owed = content[key], self.owed[key]
            if held == owed or is_roll_up(names_of(key)[1]):
                continue
            if strange := sorted(held.items() - owed.items()):
                raise CheckFailed(
                    "time_changed", f"{where}: nobody wrote {strange[0]} to {key!r}, or it was deleted"
                )
            missing = sorted(owed.keys() - held.keys())
            self._check_rolled_up(key, missing, content, where)
            self._forget(key, list(self._expired(key, missing)), Reason.POLICY)
            if missing := [time_ns for time_ns in missing if time_ns in owed]:
                self._drop_oldest(key, missing, where)
        self._check_sources(core.state, content, where)
        if self._corrections.last_id:
            self._counts["checked_corrections"] += len(self._corrections.by_id)
            shown = content_of(core.state, core.store.snapshot(), is_raw=False)
            self._corrections.check(core.state, self.owed, shown, where)

    def _check_sources(self, state: StateMachine, content: Content, where: str) -> None:
        """Check that each emptied series has roll-ups, and that none whose readings retention took has vanished."""
        rolled = (names_of(key) for key, held in content.items() if held and is_roll_up(names_of(key)[1]))
        sources = {key_of(sensor, rolled_from(metric)[0]) for sensor, metric in rolled}
        for key in {*self.owed, *sources}:
            series = state.series_by_key(key)
            if series is not None and series.is_emptied:
                self._counts["checked_emptied"] += 1
                has_roll_ups = bool(state.corrections.roll_ups_of([series.names]))
                require(has_roll_ups, "series_left", f"{where}: {key!r} is emptied without a roll-up")
            is_vanished = series is None and key in sources and key not in self._deleted_from
            require(not is_vanished, "series_lost", f"{where}: {key!r} is gone, but its roll-ups are there")

    def _drop_oldest(self, key: SeriesKey, missing: list[int], where: str) -> None:
        """Accept that `drop_oldest` took these readings, or fail: no other reason is left."""
        owed = self.owed[key]
        age_days = (self._schedule.true_ns() - missing[-1]) / (86_400 * SECOND_NS)
        lost = (
            f"{where}: {len(missing)} of {len(owed)} readings of {key!r} are gone, the newest {age_days:.1f} days old, "
            f"under {self._policy_of(key)}"
        )
        require(missing == sorted(owed)[: len(missing)], "reading_lost", f"{lost}; older ones are there")
        require(self._disks.may_drop(), "reading_lost", f"{lost}; no store with drop_oldest is full")
        size_bytes = sum(len(value) if isinstance(value, str) else 8 for value in map(owed.get, missing))
        if excess := self._disks.note_drop(size_bytes):
            raise CheckFailed("dropped_too_much", f"{lost}; {excess}")
        self._forget(key, missing, Reason.DROP_OLDEST)

    # policies --------------------------------------------------------------------------------------------

    def _policy_of(self, key: SeriesKey) -> Policy | None:
        """Return what is kept of a series: all that the narrowest matching policies keep."""
        matching = [policy for policy in self._policies.values() if _matches(policy, names_of(key))]
        if not matching:
            return None
        narrowest = [one for one in matching if not any(_reach(other) < _reach(one) for other in matching)]
        roll_ups = [roll_up for policy in narrowest for roll_up in policy.roll_ups]
        return Policy(
            *names_of(key),
            _longest(policy.keep_ns for policy in narrowest),
            tuple(
                RollUp(width, _longest(one.keep_ns for one in roll_ups if one.width == width))
                for width in dict.fromkeys(one.width for one in roll_ups)
            ),
        )

    def _kept_from_ns(self, key: SeriesKey) -> int:
        """Return the time before which the present policy lets readings go. Clocks within a minute count as right."""
        policy = self._policy_of(key)
        if policy is None or not policy.keep_ns:
            return 0
        return self._schedule.true_ns() + CLOCK_AGREEMENT_NS - policy.keep_ns

    def _expired(self, key: SeriesKey, times: list[int]) -> Iterator[int]:
        kept_from_ns = self._kept_from_ns(key)
        for time_ns in times:
            if time_ns < kept_from_ns or self._schedule.now_ns < self._expired_until_ns.get(
                (key, time_ns), 0
            ):
                yield time_ns

    def _note_expired(self) -> None:
        until_ns = self._schedule.now_ns + UNDER_WAY_NS
        for key, readings in self.owed.items():
            kept_from_ns = self._kept_from_ns(key)
            self._expired_until_ns.update(
                {(key, time_ns): until_ns for time_ns in readings if time_ns < kept_from_ns}
            )

    def _check_rolled_up(self, key: SeriesKey, missing: list[int], content: Content, where: str) -> None:
        """Check that the windows of these readings have the roll-ups that their policy keeps for ever."""
        policy = self._policy_of(key)
        # A full store drops old roll-ups, too.
        if (
            policy is None
            or is_text_key(key)
            or Reason.DROP_OLDEST.excuses(self._disks.may_drop(), self._counts)
        ):
            return
        sensor, metric = names_of(key)
        for width in (one.width for one in policy.roll_ups if not one.keep_ns):
            assert isinstance(width, int)
            counts = content[key_of(sensor, roll_up_metric(metric, width, "count"))]
            bare = [time_ns for time_ns in missing if time_ns // width * width not in counts]
            require(
                not bare, "roll_up_lost", f"{where}: {len(bare)} readings of {key!r} went without a roll-up"
            )
            self._counts["checked_roll_ups"] += len(missing)
