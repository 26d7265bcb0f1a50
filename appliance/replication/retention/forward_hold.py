"""Keeps retention policies from dropping readings that `auto-forward` has not delivered.

The forwarding process reports what it has not delivered of the log up to some index. The entries after that index are
covered by state/oldest_writes.py. Without a report, as after an election, all readings of a receiver are kept.

Invariant: nothing is kept while a voter runs out of space, so forwarding causes no refused write. The forwarding
process counts what is dropped then. Leader; loop thread only.
"""

from __future__ import annotations

from appliance.forwarding import START_SUFFIX, Undelivered
from appliance.replication.parts import NodeParts
from appliance.replication.retention.space_forecast import BEGINS, SpaceForecast
from appliance.replication.space.share import store_bytes_max
from appliance.replication.upkeep.housekeeping import Housekeeping
from appliance.state.settings.forwarding import StoredReceiver
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.compaction.oldest_readings import Drop
from appliance.tsdb.series.row import Series
from raftberry.internal.v1 import peer_pb2


class ForwardHold:
    def __init__(self, node: NodeParts, housekeeping: Housekeeping, forecast: SpaceForecast) -> None:
        self._node = node
        self._housekeeping = housekeeping
        self._forecast = forecast
        self._reports: dict[int, Undelivered] = {}
        """The last report of each receiver, by the id of its position."""

        self.has_kept = False
        """Whether a drop has been held back since the last release."""

    def begin(self) -> None:
        """Prepare for the reports of a new forwarding process."""
        self._reports = {}
        self._node.state.oldest_writes.begin(self._node.state.position.index)

    def end(self) -> None:
        """Forget the reports. All readings of all receivers are kept until the next process has reported."""
        self._reports = {}
        self._node.state.oldest_writes.end()

    def report(self, receiver: StoredReceiver, undelivered: Undelivered) -> None:
        state = self._node.state
        if not state.oldest_writes.is_tracking:
            return
        self._reports[receiver.position_id] = undelivered
        reports = [self._reports.get(one.position_id) for one in state.settings.forwarding.receivers.values()]
        index = min((report.index if report else 0 for report in reports), default=0)
        state.oldest_writes.forget_to(index, state.position.index)

    def limit(self, series: Series, before: int) -> int:
        """Return the time, at most `before`, before which a policy may drop the readings of a series."""
        receivers = self._node.state.settings.forwarding.receivers.values()
        needed_ns = min(
            (self._needed_from(receiver, series) for receiver in receivers if receiver.gets(*series.names)),
            default=TIME_MAX,
        )
        if needed_ns >= before or self._is_space_short():
            return before
        self.has_kept = True
        return needed_ns

    def shortened(self, drop: Drop) -> Drop | None:
        """Return the part of a drop that is allowed now, or None if that has no readings."""
        series = self._node.state.find_series(drop.sensor, drop.metric, is_text=drop.is_text)
        if series is None or (before := self.limit(series, drop.before)) == drop.before:
            return drop
        return drop._replace(before=before) if series.first_time < before else None

    def _needed_from(self, receiver: StoredReceiver, series: Series) -> int:
        state = self._node.state
        writes = state.oldest_writes
        report = self._reports.get(receiver.position_id)
        if report is None or not writes.is_tracking or report.index < writes.began_index:
            return TIME_MIN
        # The report may be older than a `--from`.
        if state.settings.forwarding.record(receiver.position_id, START_SUFFIX) is not None:
            return TIME_MIN
        return min(
            report.common_ns, report.series_ns.get(series.names, TIME_MAX), writes.oldest_time(series.row)
        )

    def take_release(self) -> bool:
        """Return, once, whether readings were kept that must go now, because a voter needs their space."""
        self.has_kept = self.has_kept and bool(self._node.state.settings.forwarding.receivers)
        if not (self.has_kept and self._is_space_short()):
            return False
        self.has_kept = False
        return True

    def add_report(self, sample: peer_pb2.ClockSample) -> None:
        """Tell the leader whether this node needs the space."""
        sample.runs_out_of_space = self._runs_out_here()

    def _runs_out_here(self) -> bool:
        space = self._housekeeping.space
        # The forecast expects policies to drop what is kept here, so it would warn only once the store is full and
        # refuses writes. A store with `drop_oldest` never warns.
        is_at_threshold = space.measured.store_bytes >= BEGINS.share * store_bytes_max(space)
        return self._forecast.problem is not None or is_at_threshold or space.is_short

    def _is_space_short(self) -> bool:
        peers = self._housekeeping.members_with_space
        return self._runs_out_here() or any(
            map(peers.runs_out_of_space, self._node.state.configuration.voters)
        )
