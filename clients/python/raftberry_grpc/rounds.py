"""Decides which node is asked next. A *round* offers each address of each endpoint once.

Invariant: a node that does not answer delays the next one by a head start at most. Lookups and connections overlap, as
in Happy Eyeballs (RFC 8305). They run in threads, because a lookup has no timeout, and takes 5 s for a Pi that is off.

The *learned* endpoints come after the given ones, and all at once. They may all be out of reach, as behind a tunnel, so
the given ones are tried again while a round waits for them.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent import futures
from contextlib import suppress
from typing import Any, Final, NamedTuple

from raftberry_grpc import endpoints
from raftberry_grpc.failures import NodeAbsent

HEAD_START_S: Final = 0.5
"""It is twice that of RFC 8305, because it includes TLS and a first call."""

SILENT_S: Final = 1.0
"""When a silent given node counts as failed. A call is to go on at a learned one within 1.5 s."""


class Offer(NamedTuple):
    """An address of an endpoint. It is ready for a call, unless there is a `failure`."""

    endpoint: str
    address: str
    failure: BaseException | None = None


class _Step(NamedTuple):
    """A connection to an address, or without one the lookup of the endpoint."""

    endpoint: str
    address: str = ""


class _Task(NamedTuple):
    step: _Step
    began_s: float
    future: futures.Future[Any]


class Rounds:
    """The order of a connection's nodes, and its unfinished attempts. Only `abort` may be called by another thread."""

    def __init__(
        self,
        names: Sequence[str],
        connect: Callable[[str, str], object],
        timeout_s: float,
        *,
        silent: set[tuple[str, str]] | None = None,
        skips_silent: bool = False,
    ) -> None:
        """Take `connect(endpoint, address)`, which blocks until a node has answered, or raises.

        Connections share the learned addresses that are `silent`. If it `skips_silent`, these get only a head start.
        """
        self.endpoints = deque(names)
        """In the order in which they are tried."""

        self.learned: tuple[str, ...] = ()
        self._silent: set[tuple[str, str]] = set() if silent is None else silent
        self._skips_silent = skips_silent
        self._connect = connect
        self._timeout_s = timeout_s
        self.preferred: _Step | None = None
        self._addresses: dict[str, list[str]] = {}
        """The result of each endpoint's last lookup."""

        self._turns = dict.fromkeys(names, 0)
        self._tasks: dict[_Step, _Task] = {}
        self._aborted: futures.Future[Any] = futures.Future()

    @property
    def has_choice(self) -> bool:
        return len(self.endpoints) > 1 or len(self._addresses.get(self.endpoints[0], ())) > 1

    def learn(self, names: Sequence[str]) -> None:
        """Replace the learned endpoints."""
        self.learned = tuple(name for name in names if name not in self.endpoints)
        if self.preferred and self.preferred.endpoint not in (*self.endpoints, *self.learned):
            self.preferred = None

    def connecting(self) -> list[str]:
        """Return the addresses whose attempts are unfinished."""
        return [step.address for step, task in self._tasks.items() if step.address and not task.future.done()]

    def wait_for_attempts(self, timeout_s: float) -> None:
        futures.wait([task.future for step, task in self._tasks.items() if step.address], timeout_s)

    def prefer(self, endpoint: str, address: str = "") -> None:
        """Go on here, and begin the next rounds here. An address is not looked up again until it fails."""
        if endpoint not in self.learned:
            self.endpoints.rotate(-self.endpoints.index(endpoint))
        self.preferred = _Step(endpoint, address) if address else None

    def pass_over(self) -> None:
        """Begin the next rounds after the preferred endpoint, and at its next address when it is its turn again."""
        self.preferred = None
        self._turns[self.endpoints[0]] += 1
        self.endpoints.rotate(-1)

    def abort(self) -> None:
        with suppress(futures.InvalidStateError):
            self._aborted.set_result(None)

    def offers(
        self, is_ready: Callable[[str], bool], is_patient: Callable[[], bool], is_denied: Callable[[], bool]
    ) -> Iterator[Offer]:
        """Yield each address as soon as it is connected or has failed. One that `is_ready` needs no attempt.

        Unless the caller `is_patient`, the round ends after the last head start. The next one takes up its attempts.
        If its request `is_denied`, the node has not failed, and no learned one is added.
        """
        self._tasks = {step: task for step, task in self._tasks.items() if not task.future.done()}
        steps = deque(map(_Step, self.endpoints))
        preferred = None
        learned = list(map(_Step, self.learned))
        running: list[_Task] = []
        seen: set[str] = set()
        failed: list[_Step] = []
        while (steps or running or learned) and not self._aborted.done():
            if self.preferred and self.preferred != preferred:
                # This may change within a round, when a watchdog has found a node that answers.
                preferred = self.preferred
                steps.appendleft(preferred)
            head_start_s = self._head_start_left_s(running, HEAD_START_S)
            if task := next((task for task in running if self._is_over(task)), None):
                running.remove(task)
                for offer in self._finish(task, steps):
                    if offer.failure and task.step.address and offer.endpoint not in self.learned:
                        failed.append(task.step)
                    yield offer
            elif steps and (head_start_s <= 0 or steps[0].endpoint in self.learned):
                step = steps.popleft()
                if step.address in seen:
                    continue
                seen.update(filter(None, [step.address]))
                if step.address and step not in self._tasks and is_ready(step.address):
                    yield Offer(*step)
                else:
                    running.append(self._start(step))
            elif head_start_s > 0:
                self._wait(running, head_start_s)
            elif learned and is_patient() and (silent_s := self._head_start_left_s(running, SILENT_S)) > 0:
                self._wait(running, silent_s)
            elif learned:
                steps.extend([] if is_denied() else learned)
                learned = []
            elif not is_patient() or self._may_skip(running):
                return
            elif failed and any(task.step.endpoint in self.learned for task in running):
                self._wait(running, HEAD_START_S)
                if not any(map(self._is_over, running)):
                    running += map(self._start, failed)
                    failed = []
            else:
                self._wait(running, 0)

    def _may_skip(self, running: list[_Task]) -> bool:
        return self._skips_silent and all(task.step in self._silent for task in running)

    def _head_start_left_s(self, running: list[_Task], head_start_s: float) -> float:
        if not running:
            return 0.0
        return running[-1].began_s + min(head_start_s, self._timeout_s / 4) - time.monotonic()

    def _is_over(self, task: _Task) -> bool:
        is_late = not task.step.address and time.monotonic() >= task.began_s + self._timeout_s
        return is_late or task.future.done()

    def _wait(self, running: list[_Task], head_start_s: float) -> None:
        """Wait until a task is over, or the head start ends."""
        waits_s = [
            task.began_s + self._timeout_s - time.monotonic() for task in running if not task.step.address
        ]
        if head_start_s > 0:
            waits_s.append(head_start_s)
        awaited = [self._aborted, *(task.future for task in running)]
        futures.wait(awaited, min(waits_s, default=None), futures.FIRST_COMPLETED)

    def _start(self, step: _Step) -> _Task:
        if step in self._tasks:
            return self._tasks[step]
        task = self._tasks[step] = _Task(step, time.monotonic(), futures.Future())
        if step.address or endpoints.needs_lookup(step.endpoint):
            try:
                threading.Thread(target=self._run, args=(task,), name="raftberry-dialer", daemon=True).start()
                return task
            except RuntimeError:
                # Python 3.12 starts no thread at the end of a program.
                pass
        self._run(task)
        return task

    def _run(self, task: _Task) -> None:
        endpoint, address = task.step
        try:
            if address:
                self._connect(endpoint, address)
            else:
                self._addresses[endpoint] = endpoints.addresses_of(endpoint)
        except Exception as error:  # noqa: BLE001 - the caller's thread raises it
            task.future.set_result(error)
        else:
            task.future.set_result(None)

    def _finish(self, task: _Task, steps: deque[_Step]) -> Iterator[Offer]:
        """Yield the outcome of a connection or of a failed lookup. Put the addresses of a lookup before the steps."""
        endpoint, address = task.step
        failure: BaseException | None = None
        if task.future.done():
            self._tasks.pop(task.step, None)
            failure = task.future.result()
        elif endpoint not in self._addresses:
            failure = NodeAbsent(
                f"{endpoint}: the name is not found within {self._timeout_s:g} s; check its power"
            )
        if failure and endpoint in self.learned and time.monotonic() - task.began_s > HEAD_START_S:
            self._silent.add(task.step)
        else:
            self._silent.discard(task.step)
        if address or failure:
            yield Offer(endpoint, address or endpoint, failure)
            return
        found = deque(self._addresses[endpoint])
        found.rotate(-self._turns.get(endpoint, 0))
        steps.extendleft(_Step(endpoint, resolved) for resolved in reversed(found))
