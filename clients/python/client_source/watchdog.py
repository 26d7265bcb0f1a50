"""Leaves a node that hangs."""

from __future__ import annotations

import abc
import contextlib
import enum
import threading
import time
import weakref
from collections.abc import Callable, Sequence
from typing import Generic, NamedTuple, TypeVar

CHECK_S = 0.5
"""How long a call waits before its node is checked, and the time between two checks."""

ANSWER_S = 0.25
"""How long the node has for a check, before the others are asked too."""

VERDICT_S = 0.3
"""How much longer it has then. Together that is about as long as the other nodes wait for a silent leader."""

COMPARISON_S_MAX = 5.0
CHECK_PAUSE_S_MAX = 30.0
"""The longest pause after comparisons that found no better node, as on a full link or without a majority."""

Channel = TypeVar("Channel")


class Haste(NamedTuple):
    """After how long a wait its node is checked, provided that somebody `is_awaiting` the answer then."""

    check_s: float = CHECK_S
    is_awaiting: Callable[[], bool] = lambda: True


PROMPT = Haste()
"""For a call, which then moves within 1.5 s."""


class Health(enum.IntEnum):
    SILENT = 0
    WITHOUT_MAJORITY = 1
    SERVING = 2


class Answer(NamedTuple):
    endpoint: str
    address: str
    health: Health
    took_s: float


class Checker(abc.ABC, Generic[Channel]):
    """A protocol's way to ask a node for its health."""

    failures: tuple[type[Exception], ...] = ()
    """What a node that cannot be found or connected may raise."""

    def addresses_of(self, endpoint: str) -> Sequence[str]:
        return [endpoint]

    def checking(self, _cancel: Callable[[], None], /) -> contextlib.AbstractContextManager[None]:
        """Enclose a check in the background, which this function would end."""
        return contextlib.nullcontext()

    @abc.abstractmethod
    def opened(self, address: str) -> contextlib.AbstractContextManager[Channel]:
        """Provide a new channel for the duration of a block."""

    @abc.abstractmethod
    def health_of(self, channel: Channel, timeout_s: float) -> Health: ...

    @abc.abstractmethod
    def abandon(self, channel: Channel) -> None:
        """End the calls that wait on a channel in other threads."""


class Wait(Generic[Channel]):
    """A wait for a response. If the watchdog has abandoned its channel, `better` is the node to go on at."""

    def __init__(self, address: str, channel: Channel, haste: Haste, interval_s: float) -> None:
        self.address = address
        self.channel = channel
        self.haste = haste
        self.interval_s = interval_s
        self.due_s = time.monotonic() + interval_s
        self.better: Answer | None = None


class Watchdog(Generic[Channel]):
    """Ends a wait at a node that hangs or is cut off. It watches one at a time, in a thread that ends without them.

    Invariant: a wait is ended only if another node proves healthier over an equally new connection. A slow call proves
    nothing, since disks are slow. Nor does a late health check, which waits behind the request on a slow link. Nothing
    is sent unless a call is late.
    """

    def __init__(self, checker: Checker[Channel], nodes: Callable[[], Sequence[str]]) -> None:
        self._checker = checker
        self._nodes = nodes
        self._changed = threading.Condition()
        self._wait: Wait[Channel] | None = None
        self._is_running = False
        self._pause_s = self._paused_until_s = 0.0
        self._fastest_s: weakref.WeakKeyDictionary[Channel, float] = weakref.WeakKeyDictionary()

    def note_answer(self, channel: Channel, took_s: float) -> None:
        """Learn how slow a channel's link is at most. An ordinary call over a satellite must cause no check."""
        self._fastest_s[channel] = min(took_s, self._fastest_s.get(channel, took_s))
        if took_s < CHECK_S:
            self._pause_s = self._paused_until_s = 0.0

    def learn_from(self, other: Watchdog[Channel], channel: Channel) -> None:
        """Take over what another watchdog knows of a channel's link."""
        if channel in other._fastest_s:
            self._fastest_s[channel] = other._fastest_s[channel]

    def begin(self, address: str, channel: Channel, haste: Haste) -> Wait[Channel]:
        wait = Wait(address, channel, haste, max(haste.check_s, 2 * self._fastest_s.get(channel, 0.0)))
        with self._changed:
            self._wait = wait
            self._is_running = self._is_running or start_thread(self._run, "raftberry-watchdog")
        return wait

    def end(self) -> None:
        with self._changed:
            self._wait = None
            self._changed.notify_all()

    def _run(self) -> None:
        while True:
            with self._changed:
                if (wait := self._wait) is None:
                    self._is_running = False
                    return
            if (left_s := wait.due_s - time.monotonic()) > 0:
                # No later wait is due before this sleep ends, so a call need not wake the thread.
                time.sleep(min(left_s, CHECK_S))
                continue
            if wait.haste.is_awaiting() and time.monotonic() >= self._paused_until_s:
                self._examine(wait)
            wait.due_s = time.monotonic() + wait.interval_s

    def _examine(self, wait: Wait[Channel]) -> None:
        timeout_s = max(ANSWER_S, 1.5 * self._fastest_s.get(wait.channel, 0.0))
        # The check ends by itself before a fork would cancel it.
        with self._checker.checking(lambda: None):
            health = self._checker.health_of(wait.channel, timeout_s)
        if health is Health.SERVING or self._wait is not wait:
            return
        better = self._find_better(wait, health)
        with self._changed:
            if better is None or self._wait is not wait:
                self._pause_s = min(max(CHECK_S, 2 * self._pause_s), CHECK_PAUSE_S_MAX)
                self._paused_until_s = time.monotonic() + self._pause_s
                return
            wait.better, self._wait = better, None
        self._checker.abandon(wait.channel)

    def _find_better(self, wait: Wait[Channel], health: Health) -> Answer | None:
        """Check all nodes over new connections, and return one that is healthier than that of the wait."""
        survey = _Survey(self._checker, self._changed)
        try:
            survey.ask_address("", wait.address)
            for endpoint in self._nodes():
                survey.ask_endpoint(endpoint, wait.address)
            with self._changed:
                while self._wait is wait and health is not Health.SERVING:
                    better = next((answer for answer in survey.answers if answer.health > health), None)
                    verdict_s = COMPARISON_S_MAX
                    if better:
                        verdict_s = max(VERDICT_S, 2 * better.took_s) if health is Health.SILENT else 0.0
                    if (left_s := survey.began_s + verdict_s - time.monotonic()) <= 0:
                        return better
                    self._changed.wait(left_s)
                    health = max(
                        [health, *(one.health for one in survey.answers if one.address == wait.address)]
                    )
            return None
        finally:
            survey.close()


class _Survey(Generic[Channel]):
    """Health checks over new connections, each in a thread. A lookup takes 5 s for a Pi that is off."""

    def __init__(self, checker: Checker[Channel], changed: threading.Condition) -> None:
        self.began_s = time.monotonic()
        self.answers: list[Answer] = []
        self._checker = checker
        self._changed = changed
        self._channels: list[Channel] = []
        self._is_closed = False

    def ask_endpoint(self, endpoint: str, except_address: str) -> None:
        def look_up() -> None:
            for address in self._checker.addresses_of(endpoint):
                if address != except_address:
                    self.ask_address(endpoint, address)

        self._start(look_up)

    def ask_address(self, endpoint: str, address: str) -> None:
        self._start(lambda: self._check(endpoint, address))

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
        for channel in self._channels:
            self._checker.abandon(channel)

    def _start(self, work: Callable[[], None]) -> None:
        def run() -> None:
            # A node that cannot be found or connected gives no answer.
            with contextlib.suppress(*self._checker.failures):
                work()

        start_thread(run, "raftberry-watchdog")

    def _check(self, endpoint: str, address: str) -> None:
        with self._checker.checking(self.close):
            if self._is_closed:
                return
            with self._checker.opened(address) as channel:
                with self._changed:
                    if self._is_closed:
                        return
                    self._channels.append(channel)
                self._follow(endpoint, address, channel)

    def _follow(self, endpoint: str, address: str, channel: Channel) -> None:
        """Note a node's health, and ask again while it has no majority. It may be electing a leader."""
        while True:
            health = self._checker.health_of(channel, COMPARISON_S_MAX)
            with self._changed:
                self.answers.append(Answer(endpoint, address, health, time.monotonic() - self.began_s))
                self._changed.notify_all()
                if health is not Health.WITHOUT_MAJORITY or self._changed.wait_for(
                    lambda: self._is_closed, ANSWER_S
                ):
                    return


def start_thread(work: Callable[[], None], name: str) -> bool:
    """Run a function in a thread, and return whether that has started. Python 3.12 starts none at a program's end."""
    with contextlib.suppress(RuntimeError):
        threading.Thread(target=work, name=name, daemon=True).start()
        return True
    return False
