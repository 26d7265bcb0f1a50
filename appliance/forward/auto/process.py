"""The forwarding process: one forwarder for each receiver, each in a thread, and their reports to the node.

It is a process of its own, so that formatting and compressing readings never holds the node's interpreter lock.

Invariant: it ends when its link to the node does, so it never outlives a leader, however that ends. It need not save
anything then: what it has not confirmed stays marked.
"""

from __future__ import annotations

import os
import socket
import threading
import time
import traceback
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

from appliance import errors
from appliance.forward.auto.messages import REPORT_S_MAX, Down, Note, Report, Start
from appliance.forward.auto.node_link import POSITION_NAME, NodeLink, PrivateKeys
from appliance.forward.auto.settings import connector_of, settings_of
from appliance.forward.forwarder import Forwarder
from appliance.forward.forwarding import INTERVAL_S, Options
from appliance.forwarding import ForwardStatus
from appliance.host.memory import bound_memory
from appliance.times.nanoseconds import SECOND_NS
from appliance.times.retry_delay import RetryDelay
from raftberry.internal.v1.forwarding_pb2 import StoredReceiver
from raftberry_grpc.connection import Connection

REPORT_EVERY_S: Final = 1.0

DOWN_AFTER_S: Final = 60.0
"""The time without a running forwarder after which the node hears of it. A start on a busy Pi takes less."""

RETRY_S_MIN: Final = 1.0
RETRY_S_MAX: Final = 300.0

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
        self._next_report_s = 0.0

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
        )
        with Connection([self._start.endpoint], user_agent="auto-forward") as connection:
            self._forwarder = Forwarder(
                connection,
                settings,
                options,
                keys,
                name=POSITION_NAME,
                position_id=self._stored.position_id,
                say=self._say,
                connect=connector_of(settings.receiver, allows_loopback=self._start.allows_loopback),
            )
            self._forwarder.run()

    def _say(self, text: str) -> None:
        self._link.send(Note(self._name, text))

    def report(self) -> None:
        """Send the status if it has changed, or if a sign of life is due."""
        now_s = time.monotonic()
        forwarding = self._forwarder.forwarding if self._forwarder else None
        is_due = now_s >= self._next_report_s
        if forwarding is None:
            self._status = None
            if is_due and now_s >= self._running_s + DOWN_AFTER_S:
                self._next_report_s = now_s + REPORT_S_MAX
                self._link.send(Down(self._name))
            return
        self._running_s = now_s
        if (status := forwarding.status) != self._status or is_due:
            self._status, self._next_report_s = status, now_s + REPORT_S_MAX
            self._link.send(Report(self._name, status, time.time_ns()))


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
