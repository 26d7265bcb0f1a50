"""A receiver of `auto-forward`, with the real forwarder, whose process ends with each leader.

Invariant: in the end the receiver has each reading that the ledger owes, with its value. If retention has dropped one
that the receiver never got, the forwarder has counted a loss.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import patch

from appliance.errors import ConditionFailed, NoLeader, NotApplied
from appliance.state import StateMachine
from appliance.state.forward.listing import add_marks
from appliance.state.forward.receivers import StoredReceiver, set_receiver
from appliance.storage.store import Store
from appliance.tsdb.encoding.series_keys import SeriesKey, is_text_key, names_of
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.v1.forward_marks_pb2 import AddMarksRequest, ForwardPosition
from tests.forward.model import ModelProcess, StateCalls
from tests.simulation.failure import require
from tests.simulation.keeping.ledger import Ledger
from tests.simulation.node import Process
from tests.simulation.schedule import SECOND_NS, Schedule

POSITION: Final = ForwardPosition(id=1, sensor="*", metric="*")

QUICK: Final = {"CONFIRM_INTERVAL_S": 2.0, "ENTRIES_PER_PAGE": 3, "DRAIN_INTERVAL_S_MIN": 2.0}
"""A run lasts seconds, in which many confirmations must meet its faults."""


class Centre:
    def __init__(
        self,
        schedule: Schedule,
        rng: random.Random,
        leader: Callable[[], Process | None],
        counts: Counter[str],
    ) -> None:
        """leader: returns one that has applied all that is committed, if there is one."""
        self._schedule = schedule
        self._rng = rng
        self._leader = leader
        self._counts = counts
        self.calls = StateCalls(self._node, self._submit)
        self._process = ModelProcess(self.calls, self._now_s, syncs_first=rng.random() < 0.7, asked=POSITION)
        self.receiver = self._process.receiver
        self._served: tuple[Process, int] | None = None
        self.has_faults = False
        self.is_running = False
        self._is_planned = False

    def _now_s(self) -> float:
        return self._schedule.now_ns / SECOND_NS

    def _led(self) -> Process:
        if (process := self._leader()) is None:
            raise NoLeader("no leader is up to date")
        return process

    def _node(self) -> tuple[StateMachine, Store]:
        core = self._led().core
        return core.state, core.store

    def _submit(self, operation: Operation) -> None:
        """Propose an operation. The forwarder cannot wait here, and learns the outcome from its next listing."""
        process = self._led()

        def submit() -> None:
            with suppress(NotApplied):
                process.core.submit(
                    operation, process.core.clock.monotonic_ns() + 5 * SECOND_NS, lambda _: None
                )

        process.call(submit)

    def switch_on(self) -> None:
        """Add the receiver and its position to a calm cluster."""
        self._submit(
            set_receiver(StoredReceiver("centre", "https://centre.example/", position_id=POSITION.id))
        )
        self._submit(add_marks(AddMarksRequest(position=POSITION, is_new=True)))

    def run(self) -> None:
        self.is_running = True
        if not self._is_planned:
            self._step()

    def _step(self) -> None:
        self._is_planned = self.is_running
        if not self.is_running:
            return
        wait_s = 0.5
        run_ids = SimpleNamespace(randbits=self._rng.getrandbits)
        quick: dict[str, Any] = {**QUICK, "secrets": run_ids}
        with (
            patch.multiple("appliance.forward.position", **quick),
            patch.multiple("appliance.forward.pacing", random=self._rng, PAUSE_S_MAX=2.0),
        ):
            try:
                wait_s = self._work()
            except NoLeader:
                pass
            except ConditionFailed:
                # A confirmation of the process before has come late.
                self._served = None
        self._schedule.after(max(int(wait_s * SECOND_NS), SECOND_NS // 20), self._step)

    def _work(self) -> float:
        leader = self._led()
        chance = self._rng.random() if self.has_faults else 1.0
        if chance < 0.04:
            self.receiver.is_down = not self.receiver.is_down
        elif chance < 0.06:
            self.receiver.crash()
        if self._served != (leader, leader.core.engine.term) or 0.06 <= chance < 0.07:
            self._served = None
            self._process.start(interval_s=1.0)
            self._served = leader, leader.core.engine.term
            self._counts["forwarder_starts"] += 1
        return self._process.step()

    def is_idle(self) -> bool:
        """Return whether the forwarder has nothing left to send."""
        forwarding = self._process.forwarding
        return self._served is not None and forwarding is not None and not forwarding.status.waiting_count

    @property
    def lost_count(self) -> int:
        assert self._process.forwarding is not None
        return self._process.forwarding.status.lost_count

    def check(self, ledger: Ledger) -> None:
        arrived = self.receiver.series()

        def held(key: SeriesKey) -> dict[int, float | str]:
            return arrived.get((*names_of(key), is_text_key(key)), {})

        for key, owed in ledger.owed.items():
            wrong = sorted(owed.items() - held(key).items())
            require(
                not wrong, "not_forwarded", f"the receiver lacks {len(wrong)} values of {key!r}: {wrong[:1]}"
            )
            self._counts["checked_forwarded"] += len(owed)
        unsent = [(key, time_ns) for key, time_ns in ledger.dropped if time_ns not in held(key)]
        self._counts["dropped_unsent"] += len(unsent)
        require(
            not unsent or self.lost_count > 0, "loss_not_counted", f"{len(unsent)} went unsent: {unsent[:1]}"
        )
