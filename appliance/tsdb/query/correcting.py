"""Finds the series of a read that corrections concern, and makes their views.

Invariant: all views of one read show one moment. With the live table, that is the current event-loop iteration.
With a complete copy of the stats, any thread may make them. A read without corrections pays for one check.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from itertools import islice
from typing import Final

from msgspec.structs import replace

from appliance.names.globs import is_pattern, literal_prefix, matcher
from appliance.names.suffixes import SEPARATOR, base_of, split_suffix, with_suffix
from appliance.tsdb.corrections import NO_CORRECTIONS, Corrections
from appliance.tsdb.encoding.kinds import DELETED, VALUE_TYPES
from appliance.tsdb.encoding.series_keys import (
    Names,
    SeriesKey,
    is_text_key,
    key_of,
    may_be_roll_up_key,
    names_of,
    text_key,
)
from appliance.tsdb.query.corrected import CorrectedReadings
from appliance.tsdb.query.corrected_roll_ups import CorrectedRollUp, RollUpName
from appliance.tsdb.selector import Selector
from appliance.tsdb.series.capture import Found, SeriesCapture
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import FrozenStats, StatColumns
from appliance.tsdb.series.view import SeriesView, view_series
from appliance.util.cached_property import cached_property

LISTED_CHAINS_MAX: Final = 256
"""The most corrected series of a read whose chains are listed. With more, it copies the stats of all series."""

ParseRollUp = Callable[[str], RollUpName | None]
"""Parses a metric such as `power@1h.max`. Returns None if it names no roll-up."""

Lineage = list[tuple[SeriesKey, int]]
"""The stored series that a series reads, from its own to the oldest, each with the time before which it reads them."""


class Correcting:
    """Applies corrections to the series of one read."""

    def __init__(
        self, corrections: Corrections, parse_roll_up: ParseRollUp, row_of: Callable[[SeriesKey], int | None]
    ) -> None:
        self.corrections = corrections
        self.parse_roll_up = parse_roll_up
        self._row_of = row_of

    def named(self, sensor: str, metric: str) -> Iterator[Names]:
        """Yield the (sensor, metric) of each corrected series that the globs may match, itself or by a roll-up."""
        corrections = self.corrections
        if not corrections or not (is_pattern(sensor) or sensor in corrections.sensors):
            return
        if not is_pattern(sensor) and not is_pattern(metric):
            yield from {(sensor, metric), (sensor, base_of(metric))} & corrections.by_names.keys()
            return
        is_sensor, prefix = matcher(sensor or "*"), literal_prefix(metric)
        for names in corrections.by_names:
            may_match = names[1].startswith(prefix) or prefix.startswith(names[1] + SEPARATOR)
            if may_match and is_sensor(names[0]):
                yield names

    def sources_of(self, sensor: str, metric: str) -> set[Names] | None:
        """Return the names of all stored series that the corrected series matching the globs may read.

        Return None if more than LISTED_CHAINS_MAX corrected series match.
        """
        named = list(islice(self.named(sensor, metric), LISTED_CHAINS_MAX + 1))
        if len(named) > LISTED_CHAINS_MAX:
            return None
        return {link.names for names in named for link in self.corrections.chain(names)}

    def inherited(
        self, stats: StatColumns, rows: Iterable[int], named: Iterable[Names], selector: Selector
    ) -> dict[Names, int]:
        """Find the roll-ups that a series lacks, but inherits from an older series that it continues.

        Return each one's name under the new series, with the row of the older series' stored roll-up.
        rows: the rows to search. named: the corrected series. selector: filters the new names.
        """
        continued_by: dict[Names, list[Names]] = {}
        for names in named:
            for link in self.corrections.chain(names)[1:]:
                continued_by.setdefault(link.names, []).append(names)
        is_wanted = selector.names_test() or (lambda *_: True)
        found: dict[Names, int] = {}
        for row in rows if continued_by else ():
            key = stats.keys[row]
            if not may_be_roll_up_key(key) or Series(stats, row).value_type is None:
                continue
            old_sensor, old_metric = names_of(key)
            source, suffix = split_suffix(old_metric)
            for sensor, metric in continued_by.get((old_sensor, source), ()):
                names = sensor, with_suffix(metric, suffix)
                if is_wanted(*names) and self.parse_roll_up(names[1]) and not self._find(stats, False, names):
                    found.setdefault(names, row)
        return found

    def lineage(self, key: SeriesKey) -> Lineage:
        """Return the keys of a series and of the older ones that it continues, each with the end of its span.

        For a roll-up, they are the keys of the same roll-up of each series in its source's chain.
        """
        sensor, metric = names_of(key)
        name = self._roll_up_name(key)
        source = name.source if name else metric
        found = []
        for link in self.corrections.links((sensor, source)):
            old = key_of(link.series.names[0], link.series.names[1] + metric.removeprefix(source))
            found.append((text_key(old) if is_text_key(key) else old, link.end))
        return found

    def borrowed_row(self, stats: StatColumns, key: SeriesKey) -> int | None:
        """Return the row of the older series' roll-up that the roll-up `key` inherits, or None if there is none."""
        olds = self.lineage(key)[1:] if self._roll_up_name(key) else ()
        views = (self._find(stats, False, names_of(old)) for old, _ in olds)
        return next((view.row for view in views if view), None)

    def of_capture(self, found: Found[Series], rows: Mapping[SeriesKey, int] | None) -> Correcting:
        """Return a Correcting that looks series up in a capture of the stats, instead of the live table.

        rows: the captured rows that corrections read, by key, or None if the capture has all series.
        """
        if not isinstance(found, SeriesCapture):
            return self
        row_of = _RowsOfCopy(found.stats).row_of if rows is None else rows.get
        return Correcting(self.corrections, self.parse_roll_up, row_of)

    def without_any(self) -> Correcting:
        return Correcting(NO_CORRECTIONS, self.parse_roll_up, self._row_of)

    def concerns(self, key: SeriesKey) -> bool:
        """Return whether a series has corrections, or is a roll-up of one that has."""
        return key in self.corrections.keys or self._roll_up_name(key) is not None

    def view(self, stats: StatColumns, row: int, alias: Names | None = None) -> SeriesView:
        """Return the corrected view of the series or roll-up in a row. alias: its name, if it is inherited."""
        key = key_of(*alias) if alias else stats.keys[row]
        own = view_series(Series(stats, row))
        own = replace(own, sensor=alias[0], metric=alias[1]) if alias else own
        find = partial(self._find, stats, is_text_key(key))
        if name := self._roll_up_name(key):
            return CorrectedRollUp(own, name, self.corrections, find).view
        return CorrectedReadings(names_of(key), self.corrections, find).view(own)

    def emptied_view(self, stats: StatColumns, row: int) -> SeriesView:
        """Return the view of an emptied series. It has no readings but those of the series that it continues."""
        series = Series(stats, row)
        own = replace(view_series(series), value_type=VALUE_TYPES[int(series.last_value)])
        find = partial(self._find, stats, False) if self.concerns(series.key) else lambda _: None
        view = CorrectedReadings(series.names, self.corrections, find).view(own)
        return replace(view, dropped_before=max(view.dropped_before, own.dropped_before))

    def _roll_up_name(self, key: SeriesKey) -> RollUpName | None:
        if not may_be_roll_up_key(key):
            return None
        sensor, metric = names_of(key)
        if (sensor, base_of(metric)) not in self.corrections.by_names:
            return None
        return self.parse_roll_up(metric)

    def _find(self, stats: StatColumns, is_text: bool, names: Names) -> SeriesView | None:
        row = self._row_of(text_key(key_of(*names)) if is_text else key_of(*names))
        if row is None or Series(stats, row).value_type is None:
            return None
        return view_series(Series(stats, row))


class _RowsOfCopy:
    """Looks up the rows of a copy of the stats by key. The dictionary is built at the first lookup."""

    def __init__(self, stats: FrozenStats) -> None:
        self._stats = stats

    @cached_property
    def _rows(self) -> dict[SeriesKey, int]:
        # A name that was deleted and written again has its later row.
        return dict(zip(self._stats.keys, range(self._stats.count), strict=False))

    def row_of(self, key: SeriesKey) -> int | None:
        row = self._rows.get(key)
        return None if row is None or self._stats.kind[row] == DELETED else row
