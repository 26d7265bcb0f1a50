"""Warns on stderr where the result of a query is incomplete or uncertain, and says what helps."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from appliance.cli.common import note
from appliance.errors import RaftberryError
from appliance.rpc.methods import LIST_DESCRIPTIONS
from appliance.times.nanoseconds import SECOND_NS, TIME_MIN
from appliance.times.text import format_time
from raftberry.v1 import device_pb2
from raftberry.v1.reading_pb2 import Caveat, QueryRequest, QueryResponse
from raftberry_grpc.connection import Connection

SERIES_MAX: Final = 5
"""The most series that are named for one reason. A policy may have dropped readings of thousands."""


class CaveatNotes:
    """Collects the caveats in the responses of a query, to print them after its rows."""

    def __init__(self) -> None:
        self._named: list[Caveat] = []
        self._counts: Counter[int] = Counter()

    @property
    def has_dropped(self) -> bool:
        return Caveat.REASON_DROPPED in self._counts

    def collect(self, responses: Iterator[QueryResponse]) -> Iterator[QueryResponse]:
        """Pass the responses through, and remember the first SERIES_MAX caveats of each reason."""
        for response in responses:
            for caveat in response.caveats:
                if caveat in self._named:
                    continue
                self._counts[caveat.reason] += 1
                if self._counts[caveat.reason] <= SERIES_MAX:
                    self._named.append(caveat)
            yield response

    def print_all(self, connection: Connection, asked: QueryRequest) -> None:
        """Print the caveats. asked: the request for the integral or the mean weighted by time, if there is one."""
        advice = [""] * len(self._named)
        # The query has succeeded. If the cluster fails now, the warnings go without their advice.
        with suppress(RaftberryError):
            for index, caveat in enumerate(self._named):
                advice[index] = _advice(connection, asked, caveat)
        for caveat, remedy in zip(self._named, advice, strict=True):
            start, end = caveat.start_time_unix_nano, _format_rounded(caveat.end_time_unix_nano)
            span = f"before {end}" if start == TIME_MIN else f"{_format_rounded(start)} to {end}"
            note(f"{caveat.sensor}/{caveat.metric}, {span}: {caveat.text}{remedy}")
        if more_count := self._counts.total() - len(self._named):
            note(f"and {more_count:,} more such notes, on other series")


def _advice(connection: Connection, asked: QueryRequest, caveat: Caveat) -> str:
    """Return what helps against a caveat. That depends on the kind of its series."""
    if caveat.detail:
        # An edge that has moved may take any extreme with it.
        return "" if caveat.reason == Caveat.REASON_ESTIMATED else " That changes the total by 2% at most."
    if caveat.reason not in (
        Caveat.REASON_HELD,
        Caveat.REASON_RESTART,
        Caveat.REASON_FALL,
        Caveat.REASON_JUMP,
    ):
        return ""
    request = device_pb2.ListDescriptionsRequest(
        sensor=caveat.sensor, metric=caveat.metric, consistency=asked.consistency
    )
    found = [one for part in connection.collect(LIST_DESCRIPTIONS, request) for one in part.descriptions]
    if caveat.reason == Caveat.REASON_HELD:
        is_state = any(one.kind == device_pb2.KIND_STATE for one in found)
        return "" if is_state or asked.as_chart else " Without --no-as-chart, silences are skipped."
    if caveat.reason == Caveat.REASON_FALL:
        restarts = any(one.meter_kind == device_pb2.METER_KIND_RESTARTING for one in found)
        return "" if restarts else " If it may run backwards: `series set SENSOR METRIC --kind net`."
    advice = " If that is wrong, see `raftberry correction`."
    if caveat.reason == Caveat.REASON_RESTART and not any(one.meter_kind for one in found):
        advice += (
            " Or declare the kind: `series set SENSOR METRIC --kind amount` if each reading is the use of one "
            "interval, `--kind restarting` if it returns to 0."
        )
    return advice


def _format_rounded(time_ns: int) -> str:
    return format_time((time_ns + SECOND_NS // 2) // SECOND_NS * SECOND_NS)
