"""What a node knows of forwarding, and the problems that follow from it.

The leader has the reports of its forwarding process, and the other nodes ask it for them. A `forward` that
runs by hand reports to the node that it reads from. That report counts while its call is open, so a command that has
ended or was killed raises nothing.

Invariant: no text holds a part of a URL other than scheme, host and port, or a word of a receiver. Loop thread.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final
from urllib.parse import urlsplit

from msgspec import convert

from appliance.errors import Overloaded
from appliance.forwarding import ForwardStatus, cause_text, database_of, failure_text
from appliance.limits import FORWARD_REPORTS_MAX
from appliance.node.status.unsent_twins import UnsentTwins, command_for_twins
from appliance.replication.parts import NodeParts
from appliance.replication.status import Problem
from appliance.state.forward.receivers import StoredReceiver
from appliance.state.forward.table import id_of_name
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS, TIME_MAX
from appliance.times.text import format_local_time
from appliance.util.plural import counted
from appliance.util.shell import shell_word

STALLED_AFTER_NS: Final = HOUR_NS
"""A mobile link or a receiver that restarts is back sooner, and no reading is lost meanwhile."""

OVERDUE_AFTER_NS: Final = 15 * SECOND_NS
"""Requests are sized to take a few seconds. One to a receiver that hangs fails only after a minute."""

LOSS_SHOWN_NS: Final = DAY_NS
"""How long refused and lost readings are shown after the last of them. Nothing can mend those."""

_CLOCK_STEP_NS: Final = 60 * SECOND_NS
"""The unit in which a reporter's clock is corrected. In a finer one, each report would differ by its delay."""

_PEER_FIELD: Final = "auto_forward"


def statuses_in(peer_answer: Mapping[str, Any]) -> dict[str, ForwardStatus]:
    """Return what `ForwardReports.for_peers` has added to a peer's answer."""
    return convert(peer_answer.get(_PEER_FIELD, {}), dict[str, ForwardStatus])


def is_overdue(status: ForwardStatus, now_ns: int, collects_ns: int) -> bool:
    """Return whether readings wait longer than their collection and one request take."""
    since_ns = max(status.waiting_since_unix_nano, status.last_success_unix_nano)
    return bool(status.waiting_since_unix_nano) and now_ns - since_ns > collects_ns + OVERDUE_AFTER_NS


class ForwardReports:
    def __init__(self, node: NodeParts) -> None:
        self._node = node
        self.live: dict[str, ForwardStatus] = {}
        """The status of each receiver of `auto-forward`, while this node runs the forwarding process."""

        self._by_hand: dict[object, tuple[str, ForwardStatus]] = {}
        """The name and the status of each open report, the newest last."""

        self._unsent = UnsentTwins()

    def in_cluster_time(self, status: ForwardStatus, reporter_now_ns: int) -> ForwardStatus:
        """Return a status with its times moved from the reporter's clock to the cluster's."""
        offset_ns = self._node.cluster_clock.wall_ns() - reporter_now_ns
        return status.shifted(round(offset_ns / _CLOCK_STEP_NS) * _CLOCK_STEP_NS)

    def find(self, name: str) -> ForwardStatus | None:
        """Return the newest status that this node has of a receiver of `auto-forward`, or None before its first."""
        return self.live.get(name) or self._node.state.settings.forwarding.statuses.get(name)

    def for_peers(self) -> dict[str, dict[str, ForwardStatus]]:
        """Return the present statuses as a field of this node's answer to a peer."""
        return {_PEER_FIELD: self.live} if self.live else {}

    def status_of(self, name: str) -> ForwardStatus:
        return self.find(name) or ForwardStatus()

    def of_leader(self) -> dict[str, ForwardStatus]:
        """Return the status of each receiver of `auto-forward`. Only the leader does, so that each counts once."""
        if not self._node.engine.is_leader:
            return {}
        return {name: self.status_of(name) for name in sorted(self._node.state.settings.forwarding.receivers)}

    @contextmanager
    def reported(self, name: str, status: ForwardStatus) -> Iterator[None]:
        """Count the report of a `forward` while the body runs. Raises Overloaded."""
        if len(self._by_hand) >= FORWARD_REPORTS_MAX:
            raise Overloaded(f"{FORWARD_REPORTS_MAX} `forward` commands report to this node; ask another")
        call = object()
        self._by_hand[call] = name, status
        try:
            yield
        finally:
            del self._by_hand[call]

    def problems(self) -> Iterator[Problem]:
        now_ns = self._node.cluster_clock.wall_ns()
        for name, status in self.of_leader().items():
            who = f"auto-forward to {name}"
            collects_ns = self._node.state.settings.forwarding.receivers[name].interval_nano
            yield Problem(
                "auto_forward_stalled", _stalled_text(who, status, now_ns, collects_ns), subject=name
            )
            yield Problem("auto_forward_refused", _refused_text(who, status, now_ns), subject=name)
            yield Problem("auto_forward_lost", _lost_text(who, status, now_ns), subject=name)
            yield Problem("auto_forward_twin", self.unsent_twin_text(name), subject=name)
        for name, status in sorted(dict(self._by_hand.values()).items()):
            who = f"the command forward to {name}"
            yield Problem("forward_stalled", _stalled_text(who, status, now_ns, TIME_MAX), subject=name)
            yield Problem("forward_refused", _refused_text(who, status, now_ns), subject=name)
            yield Problem("forward_lost", _lost_text(who, status, now_ns), subject=name)
            yield Problem("forward_twin", self._unsent_by_hand_text(who, name), subject=name)

    def is_raw(self, receiver: StoredReceiver) -> bool:
        """Return whether a receiver has `raw`, or a raw position without as_written to explain that."""
        if receiver.raw is not None or receiver.as_written:
            return bool(receiver.raw)
        position = self._node.state.marks.find(receiver.position_id)
        return position is not None and not position.header.is_corrected

    def unsent_twin_text(self, name: str) -> str:
        """Describe a twin of a receiver's sensors that its database does not get, if there is one."""
        receivers = self._node.state.settings.forwarding.receivers
        receiver = receivers[name]
        if receiver.sensor.endswith("*"):
            return ""
        database = _database_of(receiver)
        others = [one.position_id for one in receivers.values() if _database_of(one) == database]
        if not (found := self._unsent.first(self._node.state, receiver.position_id, others)):
            return ""
        twin, glob = found
        command = command_for_twins(receiver, glob, is_raw=self.is_raw(receiver))
        return (
            f"auto-forward to {name} does not send {twin}, which is a new or a second device of a sensor that it "
            f"sends. To send all such twins, type `{command}` with the URL of {name}"
        )

    def _unsent_by_hand_text(self, who: str, name: str) -> str:
        others = [id_of_name(other) for other, _ in self._by_hand.values()]
        if not (found := self._unsent.first(self._node.state, id_of_name(name), sorted(others))):
            return ""
        twin, glob = found
        return (
            f"{who} does not send {twin}, which is a new or a second device of a sensor that it sends. To send all "
            f"such twins, run the command a second time with `--sensor {shell_word(glob)}`"
        )


def _database_of(receiver: StoredReceiver) -> tuple[str, str]:
    parts = urlsplit(receiver.url)
    return receiver.address, database_of(parts.path, parts.query)


def _stalled_text(who: str, status: ForwardStatus, now_ns: int, collects_ns: int) -> str:
    """Describe a stall, if there is one. While nothing fails, readings may wait `collects_ns` longer."""
    if not status.waiting_since_unix_nano:
        return ""
    since_ns = max(status.waiting_since_unix_nano, status.last_success_unix_nano)
    if now_ns - since_ns < STALLED_AFTER_NS + (0 if status.is_failing else collects_ns):
        return ""
    cause = failure_text(status) if status.is_failing else "the receiver has not answered yet"
    waiting = "Readings wait"
    if status.waiting_count:
        waiting = counted(status.waiting_count, "reading waits", "readings wait", spec=",")
    return (
        f"{who} has delivered nothing since {_time_text(since_ns)}: {cause}. "
        f"{waiting} since {_time_text(status.waiting_since_unix_nano)}"
    )


def _refused_text(who: str, status: ForwardStatus, now_ns: int) -> str:
    facts = []
    if status.refused_series_count:
        # A `forward` of 0.8.0 reports no causes.
        causes = [*map(cause_text, status.refused_series_causes)]
        causes += [f"status {status.refusal_status_code}"] * len(status.refused_series)
        names = "; ".join(map("{}: {}".format, status.refused_series, causes))
        if status.refused_series_count > len(status.refused_series):
            names += "; …"
        count = counted(status.refused_series_count, "series", "series", spec=",")
        facts.append(f"the receiver refuses {count} ({names}), whose readings wait")
    last_ns = status.last_refused_unix_nano
    if status.refused_count and status.resent_unix_nano < last_ns and now_ns - last_ns < LOSS_SHOWN_NS:
        why = f" ({'; '.join(map(cause_text, status.refusal_causes))})" if status.refusal_causes else ""
        facts.append(
            f"the receiver has refused at least {counted(status.refused_count, spec=',')} permanently{why}, "
            f"the last at {_time_text(last_ns)}"
        )
    return f"{who}: {'; '.join(facts)}" if facts else ""


def _lost_text(who: str, status: ForwardStatus, now_ns: int) -> str:
    if not status.lost_count or now_ns - status.last_lost_unix_nano >= LOSS_SHOWN_NS:
        return ""
    count = counted(status.lost_count, "reading was", "readings were", spec=",")
    return (
        f"{who}: {count} dropped or deleted unsent, and will not reach the receiver; the last loss was found at "
        f"{_time_text(status.last_lost_unix_nano)}"
    )


def _time_text(time_ns: int) -> str:
    return format_local_time(time_ns // SECOND_NS * SECOND_NS, None)
