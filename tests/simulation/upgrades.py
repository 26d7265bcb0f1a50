"""An upgrade node by node under faults, from a version with feature level 3.

The earlier version has the state machine of tests/legacy/objects: it applies, stores and sends snapshots in its own
way. The rest of its node is today's. `script/check upgrade` runs whole versions, on real processes.

That version has no alarms. So a world with alarms begins with today's state machine at the level before the newest.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any

from appliance import features
from appliance.state import StateMachine, StateOptions
from appliance.state.alarms.table import AlarmTable
from appliance.storage.store import StoreReader
from raftberry.internal.v1 import command_pb2
from tests.legacy.objects.machine import StateMachine as ObjectMachine
from tests.simulation.node import Machine
from tests.simulation.schedule import SECOND_NS, Schedule

EARLIER_LEVEL = features.ROLL_UPS_OUTLIVE
UPGRADE_NS = 16 * SECOND_NS
"""The usual time until all machines are upgraded. Faults go on after it, at the new level."""


class EarlierStateMachine(ObjectMachine):
    """The earlier state machine, which tells today's node that it has no numbers, segments or alarms."""

    is_memory_full = False
    memory_fill = 0.0

    @cached_property
    def alarms(self) -> AlarmTable:
        return StateMachine().alarms

    def begin_checkpoint(self) -> Any:
        work: Any = super().begin_checkpoint()
        work.is_encoded = True  # Its first transaction is its last.
        return work

    def with_refs(self, operation: command_pb2.Operation) -> command_pb2.Operation:
        return operation

    def find_keys(self, numbers: Sequence[int], reader: StoreReader) -> None:
        raise AssertionError("a write by number reached the earlier version")

    def compact_some(self, read: object, *, bytes_max: int | None) -> None:
        return None


class EitherStateMachine:
    """The stand-in for StateMachine in the node's core."""

    @staticmethod
    def restore(reader: StoreReader, options: StateOptions) -> Any:
        is_earlier = options.feature_level_max == EARLIER_LEVEL
        return (EarlierStateMachine if is_earlier else StateMachine).restore(reader, options)


class Upgrades:
    def __init__(
        self,
        machines: list[Machine],
        schedule: Schedule,
        rng: random.Random,
        restart: Callable[[Machine], None],
        counts: Counter[str],
        *,
        has_alarms: bool = False,
    ) -> None:
        self._earlier_level = features.LEVEL - 1 if has_alarms else EARLIER_LEVEL
        self._machines = machines
        self._schedule = schedule
        self._rng = rng
        self._restart = restart
        self._counts = counts

    def begin(self) -> None:
        """Give all machines the earlier version. Call it before they start."""
        for machine in self._machines:
            self._install(machine, self._earlier_level)
        self._last = self._rng.choice(self._machines)
        """The machine that is upgraded last. While it is a member, the cluster's level cannot rise."""

        self._step_later()

    def end(self) -> None:
        """Upgrade the machines that are left."""
        for machine in filter(_is_earlier, self._machines):
            self._install(machine, features.LEVEL)

    def _step_later(self) -> None:
        self._schedule.after(self._rng.randint(0, 3 * UPGRADE_NS // 2 // len(self._machines)), self._step)

    def _step(self) -> None:
        if not any(map(_is_earlier, self._machines)):
            return
        others = [machine for machine in self._machines if machine is not self._last]
        upgraded = [machine for machine in others if not _is_earlier(machine)]
        if upgraded and self._is_level_held() and self._rng.random() < 0.25:
            self._counts["downgrades"] += 1
            self._install(self._rng.choice(upgraded), self._earlier_level)
        else:
            self._counts["upgrades"] += 1
            self._install(self._rng.choice([*filter(_is_earlier, others)] or [self._last]), features.LEVEL)
        self._step_later()

    def _is_level_held(self) -> bool:
        return _is_earlier(self._last) and all(
            machine.process is not None and self._last.member_id in machine.process.core.members
            for machine in self._machines
        )

    def _install(self, machine: Machine, level: int) -> None:
        machine.cluster = replace(
            machine.cluster, state=replace(machine.cluster.state, feature_level_max=level)
        )
        if machine.is_up:
            machine.crash()
            self._restart(machine)


def _is_earlier(machine: Machine) -> bool:
    return machine.cluster.state.feature_level_max < features.LEVEL
