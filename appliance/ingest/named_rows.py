"""Makes readings of rows that name their series, as those of MQTT and of wired sensors do, and stores them.

Invariant: a field keeps its meaning for as long as its KnownFields is in use. So a full cache is replaced, not emptied.
Loop thread only.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import Final

from appliance.errors import (
    InvalidArgument,
    NotApplied,
    OutcomeUnknown,
    SeriesLimitReached,
    TextSeriesLimitReached,
)
from appliance.ingest.appender import Appender, IngestNode
from appliance.ingest.batch_builder import BatchBuilder
from appliance.ingest.known_fields import KnownFields
from appliance.ingest.left_out import REFUSED, Losses
from appliance.ingest.readings import (
    FLOAT,
    INTEGER,
    STRING,
    TYPE_BITS,
    UNSIGNED,
    Field,
    Readings,
    Row,
    Series,
    columns_of,
    float_bits,
    integer_bits,
)
from appliance.node.access.access import EVERYONE
from appliance.state import StateMachine
from appliance.times.nanoseconds import SECOND_NS
from appliance.times.time_slice import finish
from appliance.tsdb.encoding.batch import Batch
from appliance.tsdb.encoding.kinds import FLOAT_KIND, TEXT_KIND

NAMES_MAX: Final = 20_000
"""The number of series at which the cache begins anew. Each takes some 300 bytes."""

STORED_ROWS_MAX: Final = 2_048
"""The rows that `store` converts in one event-loop iteration."""

STORE_NS: Final = 4 * SECOND_NS
"""The time for which one operation is retried. An election fits into it."""

RETRY_S: Final = 0.25
"""The delay before `store` tries again after that."""

_SIGNED_END: Final = 1 << 63


class NamedRows:
    """Converts rows to columns of readings. It numbers their series, so that one that comes again needs no look-up."""

    def __init__(self, *, is_from_mqtt: bool = False) -> None:
        """Create an empty cache. is_from_mqtt: the series that `store` creates are flagged as MQTT's."""
        self._is_from_mqtt = is_from_mqtt
        self._begin()

    def _begin(self) -> None:
        self._numbers: dict[Series, int] = {}
        self._names: list[Series] = []
        self._known = KnownFields()

    def readings_of(self, rows: Iterable[Row]) -> tuple[Readings, KnownFields]:
        """Convert rows of series, time and value to columns.

        Return them, and the cache of series ids for their fields.
        """
        if len(self._names) >= NAMES_MAX:
            self._begin()
        names = self._names
        texts: list[bytes] = []
        cells: list[int] = []
        for series, time_ns, value in rows:
            if isinstance(value, float):
                field_type, bits = FLOAT, float_bits(value)
            elif isinstance(value, bytes):
                field_type, bits = STRING, len(texts)
                texts.append(value)
            else:
                field_type, bits = INTEGER if value < _SIGNED_END else UNSIGNED, integer_bits(value)
            number = self._numbers.get(series)
            if number is None:
                number = self._numbers[series] = len(names)
                names.append(series)
            cells += number << TYPE_BITS | field_type, time_ns, bits
        fields, times, all_bits = columns_of(cells)
        readings = Readings(fields, times, all_bits, texts, lambda field: Field(names[field >> TYPE_BITS]))
        return readings, self._known

    async def _try_to_store(self, node: IngestNode, rows: Sequence[Row]) -> Losses | None:
        """Try to commit rows. Return the counts of what was left out, or None if the cluster takes no writes now."""
        appender = Appender(node, STORE_NS, EVERYONE, is_from_mqtt=self._is_from_mqtt)
        try:
            await appender.append(*self.readings_of(rows))
        except InvalidArgument as error:
            appender.losses.add(REFUSED, len(rows) - appender.count, error.message)
        except (NotApplied, OutcomeUnknown):
            return None
        return appender.losses

    async def store(self, node: IngestNode, rows: Sequence[Row]) -> Losses:
        """Commit rows, retrying until a majority has them. Return the counts of what was left out."""
        losses = Losses()
        for start in range(0, len(rows), STORED_ROWS_MAX):
            while (part := await self._try_to_store(node, rows[start : start + STORED_ROWS_MAX])) is None:
                await asyncio.sleep(RETRY_S)
            losses.add_all(part)
        return losses


class RowBatch:
    """Rebuilds an operation's batch for each attempt, without the readings that earlier attempts had refused."""

    def __init__(self, named_rows: NamedRows) -> None:
        self._named_rows = named_rows
        self._limits_met: dict[int, str] = {}
        """The reason why no series can be created, by the kind of series."""

        self._all_refused = ""
        """The reason why none of the readings can be stored."""

        self.losses = Losses()
        """The readings that the last batch leaves out."""

    def build(self, state: StateMachine, rows: Sequence[Row]) -> Batch | None:
        """Build a batch from rows that fit one, and set `losses`. Return None if no reading is left.

        The series are looked up at each call, because one may have been deleted.
        """
        self.losses = Losses()
        if self._all_refused or not rows:
            self.losses.add(REFUSED, len(rows), self._all_refused)
            return None
        readings, known = self._named_rows.readings_of(rows)
        builder = BatchBuilder(state, readings, is_atomic=False)
        finish(builder.build(known, EVERYONE, self._limits_met, None))
        assert builder.count == len(rows), "the bounds of an operation are those of a batch"
        self.losses = builder.losses
        return builder.batch

    def note_refusal(self, error: NotApplied | OutcomeUnknown) -> None:
        if isinstance(error, SeriesLimitReached):
            kind = TEXT_KIND if isinstance(error, TextSeriesLimitReached) else FLOAT_KIND
            self._limits_met[kind] = error.message
        elif isinstance(error, InvalidArgument):
            self._all_refused = error.message
