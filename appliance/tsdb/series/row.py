"""One series, as a view of its row.

A view of the live table shows and changes the present series. A view of a copy shows the series at the time of the
copy. Create views when they are needed: they are invalid after the table was packed. Loop thread only, except views
of copies.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from appliance.model import ValueType
from appliance.names.origin_sets import origins_of
from appliance.names.origins import Origin
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.kinds import FLOAT_KIND, NO_KIND, TEXT_KIND, VALUE_TYPES
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, names_of
from appliance.tsdb.head import Cut
from appliance.tsdb.series.stats import NOTHING_DROPPED, Extra, RollUpProgress, StatColumns

SPAN_LIMIT: Final = (1 << 64) - 1
"""The longest distance of two times."""


class Series:
    """The stats of one series.

    - `value_type` is None until the first reading, and `labels` until SetSeries.
    - `last_value` is the value at `last_time`. For text it is the text's id. An emptied series has no value
      type, and here the kind that its readings had.
    - `reading_count` counts the readings that were ever written, also those that are overwritten or gone.
    - `size_bytes` is the size of the durable blocks.
    - `span_max` is the longest time span of a block that is not late. A search by min_time starts that much earlier.
    - `waiting_bytes` and `waiting_count` describe the readings in the stored tail, `segment_count` those in
      segments.
    - `dropped_before` is the latest time before which readings were dropped.
    - `written_from` is the earliest time written since the series was marked for its roll-ups.
    """

    __slots__ = ("row", "stats")

    def __init__(self, stats: StatColumns, row: int) -> None:
        self.stats = stats
        self.row = row

    @property
    def key(self) -> SeriesKey:
        return self.stats.keys[self.row]

    @property
    def names(self) -> Names:
        return names_of(self.stats.keys[self.row])

    @property
    def sensor(self) -> str:
        return names_of(self.stats.keys[self.row])[0]

    @property
    def metric(self) -> str:
        return names_of(self.stats.keys[self.row])[1]

    @property
    def name(self) -> str:
        return "/".join(names_of(self.stats.keys[self.row]))

    @property
    def series_ref(self) -> int:
        return int(self.stats.ref[self.row])

    @property
    def value_type(self) -> ValueType | None:
        return VALUE_TYPES.get(self.stats.kind[self.row])

    @property
    def is_emptied(self) -> bool:
        """Whether the series has no readings, and lives on in its roll-ups (state/retention/emptied.py)."""
        return bool(self.stats.kind[self.row] == NO_KIND and self.dropped_before != NOTHING_DROPPED)

    @property
    def reading_count(self) -> int:
        return int(self.stats.reading_count[self.row])

    @property
    def first_time(self) -> int:
        return int(self.stats.first_time[self.row])

    @property
    def last_time(self) -> int:
        return int(self.stats.last_time[self.row])

    @property
    def last_value(self) -> float | int:
        stats = self.stats
        row = self.row
        value: float | int = (stats.last_float if stats.kind[row] == FLOAT_KIND else stats.last_bits)[row]
        return value

    @property
    def is_text(self) -> bool:
        return self.stats.kind[self.row] == TEXT_KIND

    @property
    def last_text(self) -> str:
        """The text at `last_time`, of a series of text. It is always in memory."""
        text = self.stats.head_view().texts.find(self.stats.last_bits[self.row])
        assert text is not None, f"the last text of {self.name} is not in memory"
        return text.decode()

    @property
    def size_bytes(self) -> int:
        return int(self.stats.size_bytes[self.row])

    @property
    def next_sequence(self) -> int:
        return int(self.stats.next_sequence[self.row])

    @property
    def span_max(self) -> int:
        return int(self.stats.span_max[self.row]) & SPAN_LIMIT

    @property
    def waiting_bytes(self) -> int:
        return int(self.stats.waiting_bytes[self.row])

    @property
    def segment_count(self) -> int:
        return int(self.stats.segment_count[self.row])

    @property
    def dropped_before(self) -> int:
        return int(self.stats.dropped_before[self.row])

    @dropped_before.setter
    def dropped_before(self, time: int) -> None:
        self.stats.dropped_before[self.row] = time

    @property
    def written_from(self) -> int:
        return int(self.stats.written_from[self.row])

    @written_from.setter
    def written_from(self, time: int) -> None:
        self.stats.written_from[self.row] = time

    @property
    def extra(self) -> Extra:
        return self.stats.extras[self.row]

    @property
    def unit(self) -> str:
        return self.extra.unit

    @property
    def labels(self) -> Mapping[str, str] | None:
        return self.extra.labels

    @property
    def is_from_mqtt(self) -> bool:
        return self.extra.is_from_mqtt

    @property
    def packed_origins(self) -> bytes:
        return self.stats.origins[self.row]

    @property
    def origins(self) -> list[Origin]:
        """The origins that lines have written, the earliest first."""
        return origins_of(self.packed_origins)

    @property
    def roll_up(self) -> RollUpProgress | None:
        return self.extra.roll_up

    @roll_up.setter
    def roll_up(self, progress: RollUpProgress) -> None:
        self.stats.extras[self.row] = self.extra._replace(roll_up=progress)

    @property
    def imported(self) -> range:
        return self.extra.imported

    @imported.setter
    def imported(self, span: range) -> None:
        self.stats.extras[self.row] = self.extra._replace(imported=span)

    @property
    def complete_from(self) -> int:
        """The time from which the series surely has every reading that its roll-ups count."""
        return max(self.dropped_before, self.imported.stop)

    @property
    def cuts(self) -> tuple[Cut, ...]:
        """The deletions of readings that no checkpoint has applied to the store yet."""
        cuts = self.extra.cuts
        return tuple(cut for cut in cuts if cut.offset > self.stats.stored_offset) if cuts else cuts

    @property
    def dropped(self) -> tuple[Span, ...]:
        """The spans whose stored readings are no longer valid. Readings written since the drop are in the head."""
        return tuple(cut.span for cut in self.cuts)
