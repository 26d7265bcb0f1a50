"""Ends a call at a node that hangs or is cut off, so that it can go on at another one.

Invariant: a call is ended only if another node proves healthier over an equally new connection. A slow call proves
nothing, since disks are slow. Nor does a late health check, which waits behind the request on a slow link. Nothing is
sent unless a call is late.
"""

from __future__ import annotations

import enum
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

import grpc

from raftberry_grpc import endpoints, forks
from raftberry_grpc.errors import RaftberryError

CHECK_S: Final = 0.5
"""How long a call waits before its node is checked, and the time between two checks."""

ANSWER_S: Final = 0.25
"""How long the node has for a check, before the others are asked too."""

VERDICT_S: Final = 0.3
"""How much longer it has then. Together that is about as long as the other nodes wait for a silent leader."""

COMPARISON_S_MAX: Final = 5.0
PAUSE_S_MAX: Final = 30.0
"""The longest pause after comparisons that found no better node, as on a full link or without a majority."""

HEALTH_CHECK: Final = "/grpc.health.v1.Health/Check"
_SERVICE: Final = b"raftberry.v1.ReadingService"
_REQUEST: Final = b"\n" + bytes([len(_SERVICE)]) + _SERVICE
_SERVING: Final = b"\x08\x01"
"""The wire format of HealthCheckRequest and HealthCheckResponse. Their package would be a further dependency."""


class Haste(NamedTuple):
    """After how long a wait its node is checked, provided that somebody `is_awaiting` the answer then."""

    check_s: float = CHECK_S
    is_awaiting: Callable[[], bool] = lambda: True


PROMPT: Final = Haste()
"""For a call, which then moves within 1.5 s."""

STANDBY: Final = Haste(1.5)
"""For an idle watch that must move within 3 s."""


class Health(enum.IntEnum):
    SILENT = 0
    WITHOUT_MAJORITY = 1
    SERVING = 2


class Answer(NamedTuple):
    endpoint: str
    address: str
    health: Health
    took_s: float


class Wait:
    """A wait for a response. If the watchdog has closed its channel, `better` is the node to go on at."""

    def __init__(self, address: str, channel: grpc.Channel, haste: Haste, interval_s: float) -> None:
        self.address = address
        self.channel = channel
        self.haste = haste
        self.interval_s = interval_s
        self.due_s = time.monotonic() + interval_s
        self.better: Answer | None = None


class Watchdog:
    """Watches the one wait of a connection. Its thread runs only while there are waits."""

    def __init__(
        self, open_channel: Callable[[str], grpc.Channel], nodes: Callable[[], Sequence[str]]
    ) -> None:
        self._open_channel = open_channel
        self._nodes = nodes
        self._changed = threading.Condition()
        self._wait: Wait | None = None
        self._is_running = False
        self._pause_s = self._paused_until_s = 0.0
        self._fastest_s: WeakKeyDictionary[grpc.Channel, float] = WeakKeyDictionary()

    def note_answer(self, channel: grpc.Channel, took_s: float) -> None:
        """Learn how slow a channel's link is at most. An ordinary call over a satellite must cause no check."""
        self._fastest_s[channel] = min(took_s, self._fastest_s.get(channel, took_s))
        if took_s < CHECK_S:
            self._pause_s = self._paused_until_s = 0.0

    def begin(self, address: str, channel: grpc.Channel, haste: Haste) -> Wait:
        wait = Wait(address, channel, haste, max(haste.check_s, 2 * self._fastest_s.get(channel, 0.0)))
        with self._changed:
            self._wait = wait
            self._is_running = self._is_running or _start(self._run)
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

    def _examine(self, wait: Wait) -> None:
        timeout_s = max(ANSWER_S, 1.5 * self._fastest_s.get(wait.channel, 0.0))
        # The check ends by itself before a fork would cancel it.
        with forks.background_call(cancel=lambda: None):
            health = _health_of(wait.channel, timeout_s)
        if health is Health.SERVING or self._wait is not wait:
            return
        better = self._find_better(wait, health)
        with self._changed:
            if better is None or self._wait is not wait:
                self._pause_s = min(max(CHECK_S, 2 * self._pause_s), PAUSE_S_MAX)
                self._paused_until_s = time.monotonic() + self._pause_s
                return
            wait.better, self._wait = better, None
        wait.channel.close()

    def _find_better(self, wait: Wait, health: Health) -> Answer | None:
        """Check all nodes over new connections, and return one that is healthier than that of the wait."""
        survey = _Survey(self._open_channel, self._changed)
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


class _Survey:
    """Health checks over new connections, each in a thread. A lookup takes 5 s for a Pi that is off."""

    def __init__(self, open_channel: Callable[[str], grpc.Channel], changed: threading.Condition) -> None:
        self.began_s = time.monotonic()
        self.answers: list[Answer] = []
        self._open_channel = open_channel
        self._changed = changed
        self._channels: list[grpc.Channel] = []
        self._is_closed = False

    def ask_endpoint(self, endpoint: str, except_address: str) -> None:
        def look_up() -> None:
            for address in endpoints.addresses_of(endpoint):
                if address != except_address:
                    self.ask_address(endpoint, address)

        _start(look_up)

    def ask_address(self, endpoint: str, address: str) -> None:
        _start(lambda: self._check(endpoint, address))

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
        for channel in self._channels:
            channel.close()

    def _check(self, endpoint: str, address: str) -> None:
        with forks.background_call(cancel=self.close):
            if self._is_closed:
                return
            channel = self._open_channel(address)
            forks.note_opened(channel)
            try:
                with self._changed:
                    if self._is_closed:
                        return
                    self._channels.append(channel)
                self._follow(endpoint, address, channel)
            finally:
                channel.close()
                forks.note_closed(channel)

    def _follow(self, endpoint: str, address: str, channel: grpc.Channel) -> None:
        """Note a node's health, and ask again while it has no majority. It may be electing a leader."""
        while True:
            health = _health_of(channel, COMPARISON_S_MAX)
            with self._changed:
                self.answers.append(Answer(endpoint, address, health, time.monotonic() - self.began_s))
                self._changed.notify_all()
                if health is not Health.WITHOUT_MAJORITY or self._changed.wait_for(
                    lambda: self._is_closed, ANSWER_S
                ):
                    return


def _health_of(channel: grpc.Channel, timeout_s: float) -> Health:
    # gRPC raises ValueError for a channel that another thread has closed.
    with suppress(grpc.RpcError, ValueError), forks.call_in_progress():
        check: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(HEALTH_CHECK, bytes, bytes)
        return Health.SERVING if check(_REQUEST, timeout=timeout_s) == _SERVING else Health.WITHOUT_MAJORITY
    return Health.SILENT


def _start(work: Callable[[], None]) -> bool:
    """Run a function in a thread, and return whether that has started. Python 3.12 starts none at a program's end."""

    def run() -> None:
        # A node that cannot be found or connected gives no answer.
        with suppress(RaftberryError):
            work()

    with suppress(RuntimeError):
        threading.Thread(target=run, name="raftberry-watchdog", daemon=True).start()
        return True
    return False
