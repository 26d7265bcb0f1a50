"""Readings, statistics, and first and last readings of chosen series, all of one moment, as whole columns.

Invariant: the work follows the series and readings that are asked for, not the size of the store. A series is named by
its position among the chosen ones. Ranges are [start, end) in nanoseconds; TIME_MIN and TIME_MAX leave an end open.
Values are int64 if all series of a call hold integers or text, whose ids they are, and otherwise float64. Any thread,
one at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from operator import itemgetter
from typing import Any, Final

import numpy as np
from numpy.typing import ArrayLike

from appliance.storage.store import StoreReader
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Columns, Times, Values
from appliance.tsdb.encoding.kinds import FLOAT_KIND, NO_KIND, TEXT_KIND
from appliance.tsdb.format.summaries import Integers, Mask, Summaries
from appliance.tsdb.format.texts import TextReader
from appliance.tsdb.head import bits_of
from appliance.tsdb.query.chosen import ChosenSeries, Positions
from appliance.tsdb.query.correcting import Lineage
from appliance.tsdb.query.gaps.filled import reading_count
from appliance.tsdb.query.iterator import read_ascending, read_descending
from appliance.tsdb.query.many import PIECE_READINGS, LongSeries, read_many
from appliance.tsdb.query.new_meters import Levelling
from appliance.tsdb.query.pieces import Indexes, Piece, changes, join_pieces
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.rolled.lost import Lost
from appliance.tsdb.query.rolled.scanning import ScanRollUps, Selection
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.spec import SeriesKind
from appliance.tsdb.query.summaries.conditions import Condition, Extremes, Skips
from appliance.tsdb.query.summaries.reading import Summarized, SummarizedRead, Use
from appliance.tsdb.query.summaries.synthetic import in_one_window, weighted
from appliance.tsdb.query.window_means import WindowMeans, Windows, read_window_means
from appliance.tsdb.query.window_statistics import Statistic, Statistics, StatisticsTable
from appliance.tsdb.query.windows import Numbering, WindowGrid

WIDENING: Final = 8
"""The factor by which the search for first or last readings widens its span. More takes fewer passes, and reads more.
"""

PRUNED_READINGS: Final = 1_024
"""The decoded readings that are skipped or kept together. Fewer would make their extremes dear to compute."""


_FIRSTS: Final = frozenset({"first", "first_time", "first_series"})
_LASTS: Final = frozenset({"last", "last_time", "last_series"})


class Scan:
    """Reads chosen series as whole columns, through one StoreReader, which the caller closes.

    check: called some milliseconds apart; an exception from it ends the read. reserve: is called with each change of
    the memory that statistics hold, in bytes. roll_ups: those of the series, if statistics may go on with them.
    """

    def __init__(
        self,
        chosen: ChosenSeries,
        reader: StoreReader,
        *,
        check: Callable[[], None] = lambda: None,
        reserve: Callable[[int], None] = lambda _: None,
        roll_ups: ScanRollUps | None = None,
    ) -> None:
        self.roll_ups = roll_ups
        self.kinds = chosen.kinds
        self.first_times = chosen.first_times
        """No reading of a series is earlier. After a drop, the first may be later."""
        self.last_times = chosen.last_times
        self.are_empty = chosen.reading_counts == 0
        self.dropped_before = chosen.dropped_before.copy()
        for position, view in chosen.corrected.items():
            self.dropped_before[position] = view.dropped_before
        self._chosen = chosen
        self._store = StoredReadings(reader)
        self._texts = TextReader(reader)
        self._check = check
        self._reserve = reserve

    def estimated_count(self, start: int, end: int, *, among: Positions) -> int:
        """Estimate the readings of some series in [start, end), as if each were evenly spaced."""
        firsts, lasts = self.first_times[among].astype(np.float64), self.last_times[among].astype(np.float64)
        shares = (np.minimum(lasts, end) - np.maximum(firsts, start)) / np.maximum(lasts - firsts, 1)
        return int((self._chosen.reading_counts[among] * shares.clip(0, 1)).sum())

    def may_lack_readings(self, start: int) -> bool:
        """Return whether a policy may have dropped numbers of some series from `start` on."""
        return len(self._chosen.maybe_dropped(self._positions(None), start)) > 0

    def may_lack_last(self, start: int, end: int) -> bool:
        """Return whether a policy may have dropped the last number that some series had in [start, end)."""
        dropped = self._chosen.maybe_dropped(self._positions(None), start)
        return len(dropped) > 0 and not self._chosen.end_with_kept(dropped, _last_of(end)).all()

    def lost(
        self,
        start: int,
        end: int,
        *,
        among: ArrayLike,
        grid: WindowGrid,
        admit: Callable[[Selection], None] = lambda _: None,
    ) -> Iterator[tuple[int, Lost]]:
        """Yield the positions of series with roll-ups, and what a function of their readings lacks in [start, end)."""
        if self.roll_ups is None or start >= end:
            return
        span = Span(start, _last_of(end))
        rolled = self.roll_ups.select(self._positions(among), span)
        admit(rolled)
        for position, readings in self._readers(rolled.positions):
            yield position, self.roll_ups.lost(position, readings, span, grid)

    def new_meters(self, start: int, end: int) -> dict[int, list[int]]:
        """Return, by position, the times between `start` and `end` at which a series' meter was replaced."""
        found = {}
        for position, view in self._chosen.corrected.items():
            times = view.corrected.new_meters if view.corrected and self.kinds[position] != TEXT_KIND else ()
            if within := [time for time in times if start < time < end and time <= view.last_time]:
                found[position] = within
        return found

    def lineages(self) -> dict[int, Lineage]:
        """Return the lineage of each series that continues another, by position."""
        chosen = self._chosen
        found = {position: chosen.correcting.lineage(chosen.key(position)) for position in chosen.corrected}
        return {position: lineage for position, lineage in found.items() if len(lineage) > 1}

    def leave_out_before(self, position: int, time: int) -> None:
        """Let all further reads of a series begin no earlier than a time."""
        self._chosen.leave_out_before(position, time)
        if self.kinds[position] == NO_KIND:
            # Nothing of it is read, so it lacks nothing either.
            self.dropped_before[position] = TIME_MIN
        if self.roll_ups:
            self.roll_ups.starts[position] = time

    def texts(self, positions: Positions, times: Times, ids: Values) -> list[str]:
        """Look up the text of each reading, given as its series' position, its time and its text id.

        A time may also be earlier than the reading's, such as the start of its window.
        """
        # Each distinct id is looked up once, in the series of its first reading, with one call for each series.
        distinct, firsts, indexes = np.unique(ids, return_index=True, return_inverse=True)
        owners = positions[firsts]
        order = owners.argsort(kind="stable")
        found = np.empty(len(distinct), object)
        for of_owner in np.split(order, changes(owners[order]))[1:]:
            self._check()
            refs = self._chosen.text_refs(int(owners[of_owner[0]]))
            found[of_owner] = self._texts.texts(
                self._chosen.head, refs, times[firsts[of_owner]], distinct[of_owner]
            )
        texts: list[str] = found[indexes].tolist()
        return texts

    def readings(
        self,
        start: int = TIME_MIN,
        end: int = TIME_MAX,
        *,
        among: ArrayLike | None = None,
        limit: int = 0,
        descending: bool = False,
        skips_nan: bool = False,
    ) -> Iterator[Piece]:
        """Yield the readings in [start, end) of the series `among`, or of all. No piece is empty.

        limit: the most readings of each series, or 0 for all. The readings of a series are in order of time, or in
        reverse. They may go on in any later piece.
        """
        positions = self._positions(among)
        dtype = self._dtype(positions)
        last = _last_of(end)
        for piece in self.bits(
            positions, start, last, limit=limit, descending=descending, skips_nan=skips_nan
        ):
            yield self._typed(piece, dtype)

    def pruned_readings(
        self, start: int, end: int, skips: Skips | None, *, among: ArrayLike, skips_nan: bool = False
    ) -> Iterator[Piece]:
        """Yield the ascending `readings`. Those of the runs that `skips` marks may be missing."""
        positions = self._positions(among)
        dtype = self._dtype(positions)
        for layer in self._layers(positions):
            for piece in self._read(layer, start, _last_of(end), False, skips_nan, None, skips):
                yield self._typed(piece, dtype)

    def bits(
        self,
        positions: Positions,
        first: int,
        last: int,
        *,
        limit: int,
        descending: bool,
        skips_nan: bool = False,
    ) -> Iterator[Piece]:
        """Yield the readings with first <= time <= last of these series, each value as its raw 64 bits in an int64.

        limit: the most readings of each series, or 0 for all.
        """
        for layer in self._layers(positions):
            yield from self._limited(layer, first, last, limit, descending, skips_nan)

    def ends(
        self, start: int = TIME_MIN, end: int = TIME_MAX, *, among: ArrayLike | None = None, last: bool = True
    ) -> Piece:
        """Return the last or the first reading that is not NaN of each series that has one, in order of position."""
        positions = self._positions(among)
        return self._typed(self._ends(positions, start, end, last=last), self._dtype(positions))

    def _ends(self, positions: Positions, start: int, end: int, *, last: bool) -> Piece:
        found = self.bits(positions, start, _last_of(end), limit=1, descending=last, skips_nan=True)
        piece = join_pieces(list(found))
        order = piece.series.argsort()
        return Piece(*(column[order] for column in piece))

    def reading_counts(self) -> Integers:
        """Count all readings of each series, NaN included. Summaries stand in for most of those of a long one."""
        counts = np.zeros(len(self._chosen), np.int64)
        for part in self._parts(self._positions(None), TIME_MIN, TIME_MAX):
            if isinstance(part, LongSeries):
                readings = SeriesReader(part.view, self._store, self._check)
                counts[part.position] = reading_count(readings, TIME_MIN, TIME_MAX)
            else:
                counts[part.series] = part.counts
        return counts

    def window_means(
        self, kinds: Sequence[SeriesKind], windows: Windows
    ) -> Iterator[tuple[int, WindowMeans]]:
        """Yield the plain and the time-weighted means of series of numbers, as `read_window_means` does."""
        return read_window_means(self._chosen, self._store, kinds, windows, self._check)

    def statistics(
        self,
        start: int,
        end: int,
        wanted: Collection[Statistic],
        *,
        among: ArrayLike | None = None,
        groups: ArrayLike | None = None,
        grid: WindowGrid | None = None,
        is_levelled: bool = False,
        uses_roll_ups: bool = False,
        takes_shares: bool = False,
        admit: Callable[[Selection], None] = lambda _: None,
        on_lost: Callable[[int, Lost], None] = lambda *_: None,
        only: Callable[[Positions], Condition] | None = None,
        shared_groups: Collection[int] = (),
    ) -> Statistics:
        """Compute the statistics `wanted` for each group of series and each window of [start, end) that has readings.

        groups: a number for each series of `among`; without them, each series is the group of its position. Without a
        grid or its steps, the range is one window, whose start is given as 0. is_levelled: without the steps to new
        meters (see `Levelling`). uses_roll_ups: with the windows of `roll_ups` in place of dropped readings.
        takes_shares: only sums and counts are wanted, which take their share of a cut window, unlike those of a mean.
        admit: is told which roll-ups will be read, and may refuse that by an exception. on_lost: is told what
        the statistics of a group lack although it has roll-ups. only: returns which readings of some series count,
        if not all do. With roll-ups, first and last values each need a call of their own. shared_groups:
        those with several series, also in the caller's other calls.
        """
        positions = self._positions(among)
        group_of = np.zeros(len(self._chosen), np.intp)
        group_of[positions] = positions if groups is None else groups
        met = self._chosen.meeting(positions, start, _last_of(end))
        first = max(start, int(self.first_times[met].min())) if len(met) else 0
        last = min(_last_of(end), int(self.last_times[met].max())) if len(met) else 0
        roll_ups = self.roll_ups if uses_roll_ups else None
        rolled = roll_ups.select(positions, Span(start, _last_of(end))) if roll_ups else Selection()
        if rolled.positions:
            admit(rolled)
            first = max(start, min(rolled.first, first if len(met) else TIME_MAX))
            last = max(first, min(_last_of(end), max(rolled.last, last)))
        grid = grid or WindowGrid()
        numbering = Numbering(grid, first, last)
        ranks = self._ranks if np.count_nonzero(self.kinds[positions] == TEXT_KIND) else None
        dtype = np.dtype(np.float64) if rolled.has_floats else self._dtype(positions)
        table = StatisticsTable(wanted, group_of, numbering, dtype, ranks=ranks, reserve=self._reserve)
        span = Span(start, _last_of(end))
        are_ends = set(wanted) <= _FIRSTS | _LASTS
        if roll_ups and rolled.positions:
            is_read = np.zeros(len(self._chosen), np.bool_)
            for position, readings in self._readers(rolled.positions):
                # A window does not tell when its first or last reading came, so it cannot compete with another series.
                if are_ends and group_of.item(position) in shared_groups:
                    lost = roll_ups.lost(position, readings, span, grid)
                else:
                    lost = Lost(grid)
                    condition = only(np.array([position])) if only else None
                    pieces = roll_ups.read(
                        position,
                        readings,
                        span,
                        grid,
                        wanted,
                        lost,
                        as_floats=dtype == np.float64,
                        condition=condition,
                        takes_shares=takes_shares,
                    )
                    _add_summarized(table, position, pieces)
                    is_read[position] = True
                if lost:
                    on_lost(int(group_of[position]), lost)
            positions = positions[~is_read[positions]]
        if only:
            for piece in only(positions).passing(span) if len(positions) else ():
                table.add(piece._replace(values=piece.values.astype(dtype, copy=False)))
            positions = positions[:0]
        new_meters = self.new_meters(start, end) if is_levelled else {}
        levellings = {position: Levelling(times) for position, times in new_meters.items()}
        if numbering.count == 1 and are_ends and len(positions):
            # The ends of a series are found without the readings between them, unless a step lies among those.
            has_step = np.isin(positions, list(levellings)) if levellings else np.zeros(len(positions), bool)
            for names, is_last in ((_FIRSTS, False), (_LASTS, True)):
                if not names.isdisjoint(wanted):
                    table.add(self._typed(self._ends(positions[~has_step], start, end, last=is_last), dtype))
            positions = positions[has_step]
        for part in self._parts(positions, *span) if len(positions) else ():
            if not isinstance(part, LongSeries):
                table.add(self._typed(self._without_nan(part), dtype))
            # A corrected series is always read by itself.
            elif levelling := levellings.get(part.position):
                for bits in self._read_long(part, first, last, descending=False):
                    piece = self._typed(self._without_nan(bits), dtype)
                    table.add(piece._replace(values=levelling.moved(piece.times, piece.values)))
            else:
                read = SummarizedRead(
                    part.view,
                    self._store,
                    in_one_window(grid, first, with_deviations=table.needs_deviations),
                    check=self._check,
                    at_once=PIECE_READINGS,
                    as_floats=dtype == np.float64,
                )
                _add_summarized(table, part.position, read.between(first, last))
        statistics = table.finish()
        if roll_ups:
            roll_ups.check_times(statistics, rolled.positions, group_of, grid)
        return statistics

    def _readers(self, positions: list[int]) -> Iterator[tuple[int, SeriesReader]]:
        """Yield a reader for each series. Row groups are still decoded once for many of them."""
        views = ((position, self._chosen.view(position)) for position in positions)
        for position, view in self._store.gathered(views, itemgetter(1), first=TIME_MIN, last=TIME_MAX):
            self._check()
            yield position, SeriesReader(view, self._store, self._check)

    def _parts(self, positions: Positions, first: int, last: int) -> Iterator[Piece | LongSeries]:
        for layer in self._layers(positions):
            yield from self._read_many(layer, first, last)

    def _read_many(self, positions: Positions, first: int, last: int) -> Iterator[Piece | LongSeries]:
        return read_many(
            self._chosen,
            self._store,
            positions,
            first=first,
            last=last,
            check=self._check,
            at_once=PIECE_READINGS,
        )

    def release(self, statistics: Statistics) -> None:
        """Return the memory of statistics that the caller has dropped to the request's budget."""
        self._reserve(-statistics.size_bytes)

    def _positions(self, among: ArrayLike | None) -> Positions:
        return np.arange(len(self._chosen)) if among is None else np.asarray(among, np.intp)

    def _dtype(self, positions: Positions) -> np.dtype[Any]:
        return np.dtype(np.float64 if np.count_nonzero(self.kinds[positions] == FLOAT_KIND) else np.int64)

    def _typed(self, piece: Piece, dtype: np.dtype[Any]) -> Piece:
        """Convert a piece's raw bits to values of `dtype`. Among floats, the values of integer series are converted."""
        if dtype == np.int64:
            return piece
        values = piece.values.view(np.float64)
        is_float = self.kinds[piece.series] == FLOAT_KIND
        if np.count_nonzero(is_float) < len(is_float):
            values = np.where(is_float.repeat(piece.counts), values, piece.values)
        return piece._replace(values=values)

    def _ranks(self, positions: Positions, times: Times, ids: Values) -> Values:
        """Return a number for each reading of text that sorts as its text does."""
        texts = self.texts(positions, times, ids)
        ranks = {text: rank for rank, text in enumerate(sorted(set(texts)))}
        return np.array([ranks[text] for text in texts])

    def _layers(self, positions: Positions) -> Sequence[Positions]:
        """Sort the series by ref, and split them into lists in which no ref occurs twice, as `read_many` requires."""
        if len(positions) == 1:
            return [positions]
        positions = self._chosen.meeting(positions, TIME_MIN, TIME_MAX)
        positions = positions[self._chosen.refs[positions].argsort(kind="stable")]
        firsts = changes(self._chosen.refs[positions])
        if len(firsts) == len(positions):
            return [positions]
        # For each position, how many earlier ones have the same ref.
        repeats = np.arange(len(positions)) - firsts.repeat(np.diff(firsts, append=len(positions)))
        return [positions[repeats == count] for count in range(int(repeats.max()) + 1)]

    def _limited(
        self, positions: Positions, first: int, last: int, limit: int, descending: bool, skips_nan: bool
    ) -> Iterator[Piece]:
        """Yield up to `limit` readings of each series, as raw bits.

        It reads ever longer spans until each has enough.
        """
        chosen = self._chosen
        positions = chosen.meeting(positions, first, last)
        if not limit:
            yield from self._read(positions, first, last, descending, skips_nan, None)
            return
        missing = np.full(len(chosen), min(limit, TIME_MAX))
        # The stats hold each series' last reading, so it needs no read. A correction might change or hide it.
        if descending and limit == 1:
            known = positions[chosen.last_times[positions] <= last]
            if chosen.corrected:
                known = known[~chosen.are_corrected(known)]
            piece = Piece(
                known, np.ones(len(known), np.intp), chosen.last_times[known], chosen.last_bits[known]
            )
            piece = self._without_nan(piece) if skips_nan else piece
            missing[piece.series] = 0
            if len(piece.series):
                yield piece
        # The span adapts to what it finds, because bursts or one wrong clock make the mean interval useless.
        width = 0
        while len(positions := chosen.meeting(positions[missing[positions] > 0], first, last)):
            width = width * WIDENING or self._usual_distance(positions) * (limit + 1)
            if descending:
                last = min(last, int(chosen.last_times[positions].max()))
                edge = max(last - width, first)
                yield from self._read(positions, edge, last, descending, skips_nan, missing)
                last = edge - 1
            else:
                first = max(first, int(chosen.first_times[positions].min()))
                edge = min(first + width, last)
                yield from self._read(positions, first, edge, descending, skips_nan, missing)
                first = edge + 1

    def _usual_distance(self, positions: Positions) -> int:
        """Return the median, over these series, of the mean time between two readings."""
        chosen = self._chosen
        lengths = chosen.last_times[positions].astype(np.float64) - chosen.first_times[positions]
        distances = np.sort(lengths / np.maximum(chosen.reading_counts[positions] - 1, 1))
        distances = distances[distances > 0]
        return int(distances[len(distances) // 2]) + 1 if len(distances) else 1 << 64

    def _read(
        self,
        positions: Positions,
        first: int,
        last: int,
        descending: bool,
        skips_nan: bool,
        missing: Indexes | None,
        skips: Skips | None = None,
    ) -> Iterator[Piece]:
        """Yield the readings with first <= time <= last, as raw bits.

        missing: how many readings each position still needs, which this decrements, or None for all.
        """
        for part in self._read_many(positions, first, last):
            if isinstance(part, LongSeries) and skips:
                pieces = self._read_pruned(part, first, last, skips)
            elif isinstance(part, LongSeries):
                pieces = self._read_long(part, first, last, descending)
            else:
                pieces = iter([part.reversed() if descending else part])
            for whole in pieces:
                piece = self._without_nan(whole) if skips_nan else whole
                if missing is not None:
                    piece = piece.leading(missing[piece.series])
                    missing[piece.series] -= piece.counts
                if len(piece.series):
                    yield piece
                if missing is not None and not missing[whole.series].any():
                    break

    def _read_long(self, long: LongSeries, first: int, last: int, descending: bool) -> Iterator[Piece]:
        view = long.view
        read = read_descending if descending else read_ascending
        series = np.array([long.position])
        first = max(first, view.first_time)
        last = min(last, view.last_time)
        for readings in read(
            view, self._store, first=first, last=last, check=self._check, at_once=PIECE_READINGS
        ):
            yield Piece(series, np.array([len(readings.times)]), readings.times, bits_of(readings.values))

    def _read_pruned(self, long: LongSeries, first: int, last: int, skips: Skips) -> Iterator[Piece]:
        def is_skipped(rows: Summaries) -> Mask:
            return skips(Extremes(rows.begin, rows.end, rows.min, rows.max, rows.nan_count))

        read = SummarizedRead(
            long.view, self._store, Use(is_skipped), check=self._check, at_once=PIECE_READINGS
        )
        is_text = self.kinds[long.position] == TEXT_KIND
        for decoded, _ in read.between(first, last):
            # The newest and late readings have no summaries. If they all came, they would overflow the caller's
            # batch, and each of its tries with a shorter span would decode them again.
            readings = decoded if is_text else _pruned(decoded, skips)
            if count := len(readings.times):
                yield Piece(
                    np.array([long.position]), np.array([count]), readings.times, bits_of(readings.values)
                )

    def _without_nan(self, piece: Piece) -> Piece:
        if not np.count_nonzero(is_nan := np.isnan(piece.values.view(np.float64))):
            return piece
        is_float = self.kinds[piece.series] == FLOAT_KIND
        return piece.where(~(is_nan & is_float.repeat(piece.counts)))


def _pruned(readings: Columns, skips: Skips) -> Columns:
    """Return the readings without the runs of PRUNED_READINGS that `skips` marks."""
    times, values = readings.times, readings.values
    if len(times) < PRUNED_READINGS:
        return readings
    begins = np.arange(0, len(times), PRUNED_READINGS)
    counts = np.diff(begins, append=len(times))
    extremes = Extremes(
        begin=times[begins],
        end=times[begins + counts - 1],
        min=np.fmin.reduceat(values, begins),
        max=np.fmax.reduceat(values, begins),
        nan_count=np.add.reduceat(np.isnan(values), begins, dtype=np.int64),
    )
    is_skipped = skips(extremes)
    if not is_skipped.any():
        return readings
    is_kept = (~is_skipped).repeat(counts)
    return Columns(times[is_kept], values[is_kept])


def _add_summarized(table: StatisticsTable, position: int, pieces: Iterator[Summarized]) -> None:
    """Add a series' readings without NaN, and the synthetic readings for its summaries."""
    for summarized in pieces:
        readings, weights = weighted(summarized, with_deviations=table.needs_deviations)
        if count := len(readings.times):
            table.add(
                Piece(np.array([position]), np.array([count]), readings.times, readings.values), weights
            )


def _last_of(end: int) -> int:
    return TIME_MAX if end == TIME_MAX else end - 1
