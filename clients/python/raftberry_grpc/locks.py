"""A lock: a key with a time to live, which its holder renews.

Invariant: `is_held` turns false before the key can expire, also without any answer, and never turns true again.
"""

from __future__ import annotations

import atexit
import contextlib
import math
import os
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

import raftberry_client as base
from raftberry_grpc import errors, forks, messages
from raftberry_grpc.connection import Connection
from raftberry_grpc.discovery import LockNodes
from raftberry_grpc.failures import NotServed, without_command_advice
from raftberry_grpc.interruptions import (
    SIGNAL_POLL_S,
    has_other_threads,
    is_interrupted,
    release_time_left_s,
    within_release_time,
)
from raftberry_grpc.lock_values import lock_holder, new_lock_value
from raftberry_grpc.records import log
from raftberry_grpc.refusals import may_try_elsewhere
from raftberry_grpc.watchdog import STANDBY
from raftberry_grpc.watcher import PAUSE_S_MAX
from raftberry_grpc.watches import KeyFeed

Result = TypeVar("Result")

TTL_S: Final = 30
TTL_S_MIN: Final = 5

HELD_SHARE: Final = 0.8
"""The part of the time to live for which a renewal holds. In the rest the holder stops, even if its clock is slow."""

FAILOVER_S: Final = 2.75
"""The least time that a renewal has. Leaving a node that hangs takes 1.5 s, and an election may follow."""

CALL_TIMEOUT_S: Final = 10.0
"""That of a lock's calls. A program's own timeout is meant for its reads."""

_unowned: set[Lock] = set()
"""The locks that no `with` block may come to release."""


@atexit.register
def _release_unowned() -> None:
    """Release them once Python has waited for the program's threads. If a daemon thread is left, they expire."""
    if _unowned and not has_other_threads():
        for lock in list(_unowned):
            # From Python 3.12 on, no thread can be started here.
            with contextlib.suppress(RuntimeError):
                lock.release()


def _ignore(*_: object) -> None:
    pass


def _now_s() -> float:
    """Return a time that goes on while this machine is suspended, as that of the key does."""
    return base.steady_ns() / 1e9


def _reason_to_wait(other: Any) -> str:
    """Return why a key that exists keeps a waiter out."""
    if holder := lock_holder(other.value):
        return f"{holder} holds it"
    return "an ordinary key has this name, and no program holds it; choose another name, or delete that key"


class Loan(NamedTuple):
    """An idle connection of a client, whose channels a lock uses until it calls `give_back`."""

    connection: Connection
    give_back: Callable[[Connection], object]


class Lock:
    """One tenure of a lock. `revision` is its fencing token, which is higher for each later holder."""

    def __init__(
        self,
        connect: Callable[[], Connection],
        key: str,
        ttl_s: int,
        *,
        discover: bool = True,
        loan: Loan | None = None,
    ) -> None:
        """Prepare to take a lock. Raises ValueError for too short a time to live.

        connect: returns a new connection. discover: whether it may use other nodes than the given ones.
        """
        if not (TTL_S_MIN <= ttl_s < math.inf and ttl_s == int(ttl_s)):
            raise ValueError(
                f"a lock's time to live is a whole number of seconds, and at least {TTL_S_MIN} to outlast a failover"
            )
        self.key = key
        self.revision = 0
        self._ttl_s = int(ttl_s)
        self._held_s = HELD_SHARE * ttl_s
        self._interval_s = min(ttl_s / 3, self._held_s - FAILOVER_S)
        self._on_term: Callable[[int, float], object] = _ignore
        self._pid = os.getpid()
        self._holder = new_lock_value()
        self._changing, self._watching = connect(), connect()
        for connection in (self._changing, self._watching):
            connection.timeout_s, connection.is_unattended = CALL_TIMEOUT_S, True
        self._nodes = LockNodes(key, [self._changing, self._watching], may_learn=discover)
        self._loan = loan
        if loan:
            self._changing.take_channels(loan.connection)
        self._renewing = threading.Lock()
        """Held while a renewal uses the connection, and for good once a release has taken its channels."""

        self._mutex = threading.Lock()
        self._until_s = -math.inf
        self._is_released = threading.Event()
        self._asked_s: float | None = None
        """When the renewal that is not confirmed yet was first sent."""

        self._took_s = 0.0
        """How long the last confirmed renewal took."""

        self._error = ""
        self._loss = ""
        """Why the lock is lost, unless its time ran out."""

        self._is_loss_logged = False
        self._give_up_s = math.inf
        self._was_signalled = base.hooks.is_signalled
        self._is_left = False
        """Whether the program has given the lock up, while its key stays for the program's other threads."""

    def __enter__(self) -> Lock:
        if self._is_given_up:
            raise ValueError(f"the lock {self.key} was released: call `lock` again to wait for it")
        _unowned.discard(self)
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    @property
    def is_held(self) -> bool:
        return not self._is_given_up and self._has_term

    @property
    def _is_given_up(self) -> bool:
        return self._is_left or self._is_released.is_set()

    @property
    def _has_term(self) -> bool:
        # A fork has no thread that renews, and may have inherited the mutex while it was taken.
        if os.getpid() != self._pid:
            return False
        with self._mutex:
            return _now_s() < self._until_s

    @property
    def _expires_s(self) -> float:
        """The earliest time at which the key can expire."""
        return self._until_s - self._held_s + self._ttl_s

    def fence(self) -> dict[str, object]:
        """Return the fields of the condition that this lock is still held. Raises ConditionFailed if it is not."""
        if not self.is_held:
            why = "" if self._is_given_up or os.getpid() != self._pid else f" ({self._why_lost()})"
            raise errors.ConditionFailed(f"the lock {self.key} is no longer held{why}: nothing was changed")
        return {"key": self.key, "create_revision": self.revision}

    def acquire(
        self,
        on_wait: Callable[[str], object] = _ignore,
        on_term: Callable[[int, float], object] = _ignore,
        *,
        timeout_s: float = math.inf,
    ) -> None:
        """Wait for the lock, and begin to renew it.

        on_wait: gets the holder's name when the wait begins. on_term: gets the revision, and the time of
        CLOCK_BOOTTIME until which the lock is held, whenever that changes. It must not block.
        timeout_s: when to raise LockTimeout. An attempt that has begun is finished, or it might take the lock for
        nobody.
        """
        assert not self.revision, "a Lock serves once"
        self._on_term = on_term
        self._give_up_s = time.monotonic() + timeout_s
        try:
            self._patiently(partial(self._nodes.find, self._changing))
            threading.Thread(
                target=self._nodes.follow, args=(self._is_released,), name="raftberry-members", daemon=True
            ).start()
            # To try first shows a token without the right now, and not on the day that the holder fails.
            if other := self._take():
                self._check_time(_reason_to_wait(other))
                if holder := lock_holder(other.value):
                    on_wait(holder)
                else:
                    log.warning("the lock %s waits: %s", self.key, _reason_to_wait(other))
                self._wait(other)
        except BaseException as error:
            if isinstance(error, errors.LockTimeout):
                self._end_loan(self._changing)
            self._delete()
            raise
        finally:
            self._watching.abort()
        if threading.current_thread() is not threading.main_thread():
            # The task of asyncio that has asked for it may be cancelled.
            _unowned.add(self)

    def release(self) -> None:
        """Give the lock up, so that a waiter takes over at once. If no node answers, the key expires.

        In an interrupted program with other threads, which may be amid an action, the key stays until its end.
        """
        if os.getpid() != self._pid:
            return
        if _now_s() < self._expires_s and is_interrupted() and has_other_threads():
            self._leave()
        else:
            self._delete()

    def _leave(self) -> None:
        if self._is_left:
            return
        self._is_left = True
        _unowned.add(self)
        # The client may be closed next, and with it the connections that it has made.
        previous, self._changing = self._changing, self._changing.clone()
        self._changing.prefer_as(previous)
        previous.abort()
        threading.Thread(target=self._outlast_threads, name="raftberry-lock", daemon=True).start()

    def _outlast_threads(self) -> None:
        """End a signalled process before its key can expire: the code that watched `is_held` has been unwound."""
        while self._has_term:
            self._is_released.wait(self._until_s - _now_s())
        if base.hooks.is_signalled and not self._is_released.is_set():
            base.hooks.end_now()
        with self._mutex:
            # Its threads may still act, so the key is left to expire.
            self._until_s = -math.inf
        self._delete()

    def _delete(self) -> None:
        _unowned.discard(self)
        # The renewal that came too late may still wait for its answer.
        self._log_loss()
        with self._mutex:
            if self._is_released.is_set():
                return
            self._is_released.set()
            # The program must stop acting before a lost lock expires, so it must not wait for the cluster.
            is_due = _now_s() < self._until_s and release_time_left_s() > 0
            self._until_s = -math.inf
        self._watching.abort()
        with self._changing.clone() as connection:
            connection.prefer_as(self._changing)
            if is_due and self._renewing.acquire(blocking=False):
                connection.take_channels(self._changing)
            # A renewal may still be on its way. It cannot bring a deleted key back.
            self._changing.abort()
            if not is_due:
                return
            try:
                with within_release_time(connection.abort):
                    self._transact(connection, self.revision, deletes=[self.key])
            except errors.ConditionFailed:
                pass
            except errors.RaftberryError as error:
                why = "no answer came in time" if connection.is_aborted else without_command_advice(error)
                log.warning("the lock %s is left to expire: %s", self.key, why)
            self._end_loan(connection)

    def _end_loan(self, connection: Connection) -> None:
        if self._loan:
            self._loan.connection.take_channels(connection)
            self._loan.give_back(self._loan.connection)

    def _wait(self, other: Any) -> None:
        """Follow the key of another holder, until this one has taken the lock."""
        feed = KeyFeed(self._watching, messages.WATCH_KEYS.request(key=self.key), STANDBY)
        is_over = threading.Event()

        def end_in_time() -> None:
            while not is_over.wait(min(self._give_up_s - time.monotonic(), SIGNAL_POLL_S)):
                if self._is_stopped or time.monotonic() >= self._give_up_s:
                    feed.close()
                    return

        threading.Thread(target=end_in_time, name="raftberry-lock", daemon=True).start()
        try:
            feed.start()
            while feed.fetch() and not self._is_stopped:
                latest = feed.ready[-1][0] if feed.ready else None
                feed.ready.clear()
                self._changing.prefer_as(self._watching)
                is_free = latest is None or latest.value in (None, self._holder)
                if not (other := self._take() if is_free else latest):
                    return
        finally:
            is_over.set()
        self._check_time(_reason_to_wait(other))
        raise NotServed(f"the wait for the lock {self.key} has ended, because its client was closed")

    def _take(self) -> Any:
        """Take the lock through any outage, and return None. If another holder has it, return its key."""
        revision = 0

        def put() -> tuple[float, int]:
            return _now_s(), self._put(revision)

        while True:
            try:
                sent_s, taken = self._patiently(put)
            except errors.LockTimeout:
                raise
            except errors.ConditionFailed:
                present = self._patiently(self._read)
                if present and present.value != self._holder:
                    return present
                # The key has just been released, or the answer to an earlier attempt was lost.
                revision = present.create_revision if present else 0
                continue
            # After a late answer, too little would be left for the first renewal.
            if _now_s() < sent_s + self._held_s / 2:
                self._begin(taken, sent_s)
                return None
            if revision:
                self._check_time(f"the cluster answers too slowly for a time to live of {self._ttl_s} s")
            revision = taken

    def _read(self) -> Any:
        try:
            return self._changing.call(messages.GET_KEY, messages.GET_KEY.request(key=self.key)).key_value
        except errors.NotFound:
            return None

    @property
    def _is_stopped(self) -> bool:
        """Whether a signal has come during the wait. A wait that the clean-up begins goes on."""
        return base.hooks.is_signalled and not self._was_signalled

    def _check_time(self, reason: str) -> None:
        if self._is_stopped:
            # As in the main thread. It ends any other one without a traceback.
            raise SystemExit
        if time.monotonic() >= self._give_up_s:
            raise errors.LockTimeout(f"the lock {self.key} was not taken in time: {reason}")

    def _patiently(self, call: Callable[[], Result]) -> Result:
        """Repeat a call until the cluster answers it."""
        next_warning_s = 0.0
        while True:
            try:
                return call()
            except errors.RaftberryError as error:
                if not may_try_elsewhere(error, is_repeatable=True):
                    raise
                self._check_time(str(without_command_advice(error)))
                if _now_s() >= next_warning_s and not self._changing.is_aborted:
                    next_warning_s = _now_s() + 60
                    log.warning(
                        "the lock %s waits for the cluster: %s", self.key, without_command_advice(error)
                    )
                self._is_released.wait(PAUSE_S_MAX)

    def _begin(self, revision: int, sent_s: float) -> None:
        with self._mutex:
            if self._is_released.is_set():
                raise NotServed(f"the lock {self.key} was released while it was taken")
            self.revision, self._until_s = revision, sent_s + self._held_s
            self._on_term(revision, self._until_s)
        threading.Thread(target=self._renew, args=(sent_s,), name="raftberry-lock", daemon=True).start()

    def _renew(self, sent_s: float) -> None:
        due_s = sent_s + self._interval_s
        while not self._is_released.wait(due_s - _now_s()) and self._has_term:
            if self._is_left and not base.hooks.is_signalled:
                # Only a signal is sure to end the process. A program that catches Ctrl-C must not keep the key.
                break
            if not self._renewing.acquire(blocking=False):
                break
            sent_s = _now_s()
            asked_s = self._asked_s = self._asked_s or sent_s
            try:
                # A cancelled renewal might cost the lock, so a fork only waits for it.
                with forks.background_call(cancel=lambda: None):
                    self._put(self.revision)
            except errors.ConditionFailed:
                self._hold_until(-math.inf, "its key was deleted")
                break
            except errors.RaftberryError as error:
                if self._changing.is_aborted:
                    self._hold_until(-math.inf, "its client was closed")
                    break
                self._error = f" ({without_command_advice(error)})"
                due_s = _now_s() + self._interval_s / 10
            else:
                self._hold_until(sent_s + self._held_s)
                self._took_s, self._asked_s, self._error = _now_s() - asked_s, None, ""
                due_s = sent_s + self._interval_s
            finally:
                self._renewing.release()
        self._log_loss()

    def _hold_until(self, until_s: float, loss: str = "") -> None:
        with self._mutex:
            if _now_s() < self._until_s:
                self._until_s, self._loss = until_s, loss
                self._on_term(self.revision, until_s)

    def _why_lost(self) -> str:
        if self._loss:
            return self._loss
        now_s = _now_s()
        took_s = max(self._took_s, now_s - (self._asked_s or now_s))
        if took_s < self._held_s / 4:
            return "this process was suspended, or too busy to renew it"
        return (
            f"a renewal took at least {took_s:.1f} s{self._error}; if disks, network or machines are that slow, "
            f"a longer time to live (ttl) than {self._ttl_s} s helps"
        )

    def _log_loss(self) -> None:
        """Say once why the lock is lost, if it is. `is_held` must not, because a log may block."""
        with self._mutex:
            if self._is_loss_logged or self._is_given_up or _now_s() < self._until_s:
                return
            self._is_loss_logged = True
        if self.revision:
            log.warning("the lock %s is lost: %s", self.key, self._why_lost())

    def _put(self, revision: int) -> int:
        """Create the key (revision 0) or renew it, and return its create_revision."""
        put = {"key": self.key, "value": self._holder, "ttl_seconds": self._ttl_s}
        response = self._transact(self._changing, revision, puts=[put])
        return revision or int(response.mod_revisions[0])

    def _transact(self, connection: Connection, revision: int, **changes: object) -> Any:
        conditions = [{"key": self.key, "create_revision": revision}]
        return connection.call(messages.TRANSACT, messages.TRANSACT.request(conditions=conditions, **changes))
