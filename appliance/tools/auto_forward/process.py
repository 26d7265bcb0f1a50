"""The forwarding process: one forwarder for each receiver, each in a thread, and their reports to the node.

It is a process of its own, so that formatting and compressing readings never holds the node's interpreter lock.

Invariant: it ends when its link to the node does, so it never outlives a leader, however that ends. It need not save
anything then: a stored position never claims too much.
"""

from __future__ import annotations

import heapq
import os
import socket
import threading
import time
import traceback
from contextlib import suppress
from operator import itemgetter
from pathlib import Path
from typing import Final, NoReturn

from appliance import errors
from appliance.forwarding import ForwardStatus, Undelivered
from appliance.host.memory import bound_memory
from appliance.times.nanoseconds import SECOND_NS
from appliance.times.retry_delay import RetryDelay
from appliance.tools.auto_forward.messages import HOLD_EVERY_S, Down, Hold, Note, Report, Start
from appliance.tools.auto_forward.node_link import POSITION_NAME, NodeLink, PrivateKeys
from appliance.tools.auto_forward.settings import connector_of, settings_of
from appliance.tools.forward.forwarder import Forwarder
from appliance.tools.forward.forwarding import INTERVAL_S, Options
from appliance.tools.forward.unsent import MEMORY_BYTES
from raftberry.internal.v1.forwarding_pb2 import StoredReceiver
from raftberry_grpc.connection import Connection

REPORT_EVERY_S: Final = 1.0

DOWN_AFTER_S: Final = 60.0
"""The time without a running forwarder after which the node hears of it. A start on a busy Pi takes less."""

RETRY_S_MIN: Final = 1.0
RETRY_S_MAX: Final = 300.0

HELD_SERIES_MAX: Final = 1_000
"""The series that a hold names, those that have waited longest. The node decodes the list on its event loop."""

NICENESS: Final = 10


class _Sender:
    """Keeps a forwarder running for one receiver, and reports on it."""

    def __init__(self, link: NodeLink, start: Start, stored: StoredReceiver) -> None:
        self._link = link
        self._start = start
        self._stored = stored
        self._name = stored.name
        self._forwarder: Forwarder | None = None
        self._running_s = time.monotonic()
        self._status: ForwardStatus | None = None
        self._next_hold_s = 0.0

    def run(self) -> NoReturn:
        delay_s = RetryDelay(RETRY_S_MIN, RETRY_S_MAX)
        while True:
            began_s = time.monotonic()
            try:
                self._forward()
            except errors.RaftberryError as error:
                self._say(f"starting again: {error}")
            except Exception as error:  # noqa: BLE001 - the other receivers go on
                # The text of an unforeseen error may quote the URL.
                frames = "".join(traceback.format_tb(error.__traceback__))
                self._say(f"starting again after {type(error).__name__}:\n{frames}")
            self._forwarder = None
            if time.monotonic() > began_s + RETRY_S_MAX:
                delay_s.reset()
            time.sleep(delay_s.take())

    def _forward(self) -> None:
        settings = settings_of(self._stored)
        keys = PrivateKeys(self._link, self._name, settings.destination)
        options = Options(
            start_ns=keys.start_ns,
            interval_s=self._stored.interval_nano / SECOND_NS or INTERVAL_S,
            is_unattended=True,
            memory_bytes=MEMORY_BYTES // len(self._start.receivers),
        )
        with Connection([self._start.endpoint], user_agent="auto-forward") as connection:
            self._forwarder = Forwarder(
                connection,
                settings,
                options,
                keys,
                name=POSITION_NAME,
                say=self._say,
                connect=connector_of(settings.receiver, allows_loopback=self._start.allows_loopback),
            )
            self._forwarder.run()

    def _say(self, text: str) -> None:
        self._link.send(Note(self._name, text))

    def report(self) -> None:
        """Send the status if it has changed, and the hold if that is due."""
        now_s = time.monotonic()
        forwarding = self._forwarder.forwarding if self._forwarder else None
        is_hold_due = now_s >= self._next_hold_s
        if forwarding is None:
            self._status = None
            if is_hold_due and now_s >= self._running_s + DOWN_AFTER_S:
                self._next_hold_s = now_s + HOLD_EVERY_S
                self._link.send(Down(self._name))
            return
        self._running_s = now_s
        if (status := forwarding.status) != self._status:
            self._status = status
            self._link.send(Report(self._name, status, time.time_ns()))
        if is_hold_due:
            self._next_hold_s = now_s + HOLD_EVERY_S
            self._link.send(Hold(self._name, bounded(forwarding.undelivered())))


def bounded(undelivered: Undelivered) -> Undelivered:
    """Name only the series that have waited longest. The others share the earliest of their times."""
    oldest = heapq.nsmallest(HELD_SERIES_MAX + 1, undelivered.series_ns.items(), key=itemgetter(1))
    common_ns = undelivered.common_ns
    if len(oldest) > HELD_SERIES_MAX:
        common_ns = min(common_ns, oldest.pop()[1])
    return Undelivered(undelivered.index, common_ns, dict(oldest))


def run_process(connection: socket.socket) -> NoReturn:
    """Forward as the node at the other end of `connection` says, until that closes it."""
    _give_way_to_node()
    bound_memory()
    link = NodeLink(connection)
    with suppress(EOFError, ConnectionError):
        start = link.read_start()
        senders = [_Sender(link, start, StoredReceiver.FromString(content)) for content in start.receivers]
        for sender in senders:
            threading.Thread(target=sender.run, name="forward", daemon=True).start()
        threading.Thread(target=_report, args=(senders,), name="report", daemon=True).start()
        link.deliver_answers()
    # The threads may wait for a receiver, or inside gRPC.
    os._exit(0)


def _report(senders: list[_Sender]) -> None:
    with suppress(ConnectionError):
        while True:
            time.sleep(REPORT_EVERY_S)
            for sender in senders:
                sender.report()


def _give_way_to_node() -> None:
    """Let the kernel prefer the node when processor or memory run out, as far as the service's sandbox allows."""
    with suppress(OSError):
        os.nice(NICENESS)
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("500", encoding="ascii")
