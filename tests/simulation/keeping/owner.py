"""The owner of a house with years of history, who writes, imports, deletes, and changes policies and corrections."""

from __future__ import annotations

import base64
import random
from collections.abc import Sequence
from functools import partial
from typing import Final

import numpy as np

from appliance.names.policies import Policy, RollUp
from appliance.state.corrections import add_correction, delete_correction
from appliance.state.operations import delete_series
from appliance.state.retention.clock import confirm_time
from appliance.state.retention.policies import delete_policy, set_policy
from appliance.tsdb.corrections import Correction, CorrectionKind
from appliance.tsdb.query.spec import QuerySpec
from raftberry.internal.v1 import command_pb2
from tests.simulation.history import History
from tests.simulation.keeping.requests import (
    AddCorrection,
    ConfirmTime,
    DeleteCorrection,
    DeletePolicy,
    DeleteSeries,
    DeleteSpan,
    Request,
    SetPolicy,
    Store,
)
from tests.simulation.node import Machine
from tests.simulation.schedule import SECOND_NS, Schedule
from tests.simulation.workload import ATTEMPTS_MAX, Client, Sent
from tests.simulation.writes import Series, Write
from tests.simulation.wrong_clocks import DAY_NS
from tests.state.alarms.batches import Reading

HISTORY_DAYS: Final = 400
DIARY: Final[Series] = ("diary", "note", str)
"""The series that takes most of the space. Its texts do not compress, so their size on disk is known."""

SERIES: Final[tuple[Series, ...]] = (
    DIARY,
    ("cellar", "temperature", float),
    ("cellar", "humidity", float),
    ("roof", "rain", int),
)
RETIRED: Final[Series] = ("pond", "temperature", float)
"""A sensor that sent only in the first days, so that a policy with roll-ups leaves it emptied."""

RETIRED_DAYS: Final = 10
PATTERNS: Final = (("*", "*"), ("cellar", "*"), ("cellar", "temperature"), ("roof", "*"), ("*", "*e"))
KEEP_DAYS: Final = (250, 330, 380, 730, 730)
ROLL_UP_WIDTHS_NS: Final = (7 * DAY_NS, 30 * DAY_NS)
WEIGHTS: Final = {
    "new": 60,
    "import": 8,
    "overwrite": 8,
    "delete_span": 3,
    "delete_series": 0.5,
    "set_policy": 4,
    "delete_policy": 2,
    "confirm_time": 1,
    "add_correction": 6,
    "delete_correction": 3,
}


class Owner(Client):
    """A client that numbers each request, so that the ledger finds it in `requests`."""

    def __init__(
        self,
        number: int,
        machines: Sequence[Machine],
        history: History,
        schedule: Schedule,
        rng: random.Random,
        requests: dict[tuple[str, int], Request],
        *,
        think_ns_max: int,
        kinds: Sequence[str] = ("new",),
    ) -> None:
        super().__init__(number, machines, history, schedule, rng, think_ns_max=think_ns_max)
        self._requests = requests
        self._kinds = kinds
        self._last_write: Reading | None = None
        self._correction_count = 0

    def import_history(self, series: Series, per_day: int, days: int = HISTORY_DAYS) -> None:
        begin_ns = self._schedule.true_ns() - HISTORY_DAYS * DAY_NS
        times = range(begin_ns, begin_ns + days * DAY_NS, DAY_NS // per_day)
        for start in range(0, len(times), 200):
            self.ask(Store([self.reading(series, time_ns) for time_ns in times[start : start + 200]]))

    def reading(self, series: Series, time_ns: int) -> Reading:
        """Return a reading whose value no other has."""
        sensor, metric, value_type = series
        rng = self._rng
        if value_type is str:
            return Reading(sensor, metric, time_ns, base64.b85encode(rng.randbytes(160)).decode())
        return Reading(sensor, metric, time_ns, rng.random() if value_type is float else rng.getrandbits(48))

    def draw_policy(self) -> SetPolicy:
        rng = self._rng
        roll_up = RollUp(rng.choice(ROLL_UP_WIDTHS_NS), rng.choice((0, 0, 1_000 * DAY_NS)))
        roll_ups = (roll_up,) if rng.random() < 0.5 else ()
        return SetPolicy(Policy(*rng.choice(PATTERNS), rng.choice(KEEP_DAYS) * DAY_NS, roll_ups))

    def ask(self, request: Request) -> None:
        """Send a request until it is answered, or the attempts are used up."""
        operation = self._operation_of(request)
        if operation is None:
            return
        attempted = self._new(type(request).__name__)
        self._open_count += 1
        self._sequence += 1
        operation.producer_id, operation.sequence = numbered = f"client-{self.number}", self._sequence
        self._history.reference.by_sequence[numbered] = attempted.identity
        self._requests[numbered] = request
        self._attempt(attempted, operation, "", ATTEMPTS_MAX)

    def _begin_burst(self) -> None:
        (kind,) = self._rng.choices(self._kinds, [WEIGHTS[kind] for kind in self._kinds])
        self.ask(self._draw(kind))

    def _draw(self, kind: str) -> Request:
        rng = self._rng
        series = rng.choice(SERIES)
        now_ns = self._schedule.true_ns()
        old_ns = now_ns - rng.randint(0, (HISTORY_DAYS + 50) * DAY_NS)
        match kind:
            case "import":
                return Store(
                    [self.reading(series, old_ns + step * DAY_NS // 2) for step in range(rng.randint(1, 8))]
                )
            case "overwrite" if last := self._last_write:
                return Store([self.reading((last.sensor, last.metric, type(last.value)), last.time)])
            case "delete_span":
                span = range(old_ns, old_ns + rng.choice((1, 10)) * DAY_NS + SECOND_NS)
                return DeleteSpan(*series[:2], series[2] is str, span)
            case "delete_series":
                return DeleteSeries(*rng.choice(SERIES[1:])[:2])
            case "set_policy":
                return self.draw_policy()
            case "delete_policy":
                return DeletePolicy(*rng.choice(PATTERNS))
            case "confirm_time":
                return ConfirmTime(now_ns)
            case "add_correction":
                return AddCorrection(self._draw_correction(series, old_ns))
            case "delete_correction":
                return DeleteCorrection(rng.randint(1, max(self._correction_count, 1)))
        self._last_write = self.reading(series, now_ns)
        return Store([self._last_write])

    def _draw_correction(self, series: Series, start_ns: int) -> Correction:
        """Return a correction that changes readings. Some do not fit their series, and are refused."""
        rng = self._rng
        self._correction_count += 1
        end_ns = rng.choice((start_ns + 30 * DAY_NS, start_ns + 1_000 * DAY_NS))
        in_span = partial(Correction, *series[:2], start_time_unix_nano=start_ns, end_time_unix_nano=end_ns)
        old_sensor, old_metric, _ = rng.choice(SERIES[1:])
        return rng.choice(
            (
                in_span(CorrectionKind.STRIKE),
                in_span(CorrectionKind.RANGE, min=0.25, max=2.0**47),
                # These factors give the same bits by a product and by a quotient.
                in_span(CorrectionKind.CONVERT, factor=rng.choice((0.5, 4.0)), offset=rng.random()),
                Correction(
                    *series[:2],
                    CorrectionKind.CONTINUE,
                    at_time_unix_nano=start_ns,
                    old_sensor=old_sensor,
                    old_metric=old_metric,
                ),
            )
        )

    def _operation_of(self, request: Request) -> Sent | None:
        match request:
            case Store(readings):
                return Write(readings)
            case DeleteSeries(sensor, metric):
                return delete_series(sensor, metric)
            case DeleteSpan():
                return self._span_delete(request)
            case SetPolicy(policy):
                return set_policy(policy)
            case DeletePolicy(sensor, metric):
                return delete_policy(sensor, metric)
            case ConfirmTime(time_ns):
                return confirm_time(time_ns)
            case AddCorrection(correction):
                return add_correction(correction)
            case DeleteCorrection(correction_id):
                return delete_correction(correction_id)

    def _span_delete(self, request: DeleteSpan) -> command_pb2.Operation | None:
        """Build the operation from the state of any node, as node/span_deletes.py does. None: nothing is to do."""
        process = self._rng.choice(self._machines).process
        if process is None:
            return None
        state = process.core.state
        sensor, metric, is_text = request.sensor, request.metric, request.is_text
        series = state.find_series(sensor, metric, is_text=is_text)
        if series is None:
            return None
        delete = command_pb2.DeleteReadings(
            sensor=sensor,
            metric=metric,
            first_unix_nano=request.span[0],
            last_unix_nano=request.span[-1],
            reading_count=series.reading_count,
            is_text=is_text,
            delete_count=state.delete_count(sensor, metric),
        )
        spec = QuerySpec(sensor, metric, include_text=is_text, include_numbers=not is_text).raw()
        kept = [
            (time_ns, value)
            for chunk in state.prepare_query(spec, process.core.store.snapshot()).run()
            for time_ns, value in zip(chunk.times.tolist(), chunk.values.tolist(), strict=True)
            if time_ns not in request.span
        ]
        if kept:
            delete.kept.first_unix_nano = kept[0][0]
            delete.kept.last_unix_nano, last = kept[-1]
            if isinstance(last, str):
                delete.kept.last_text = last
            else:
                delete.kept.last_value = int(np.array(last).view(np.uint64))
        return command_pb2.Operation(delete_readings=delete)
