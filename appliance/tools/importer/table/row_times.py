"""Reads the time of each row of a table."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.times.nanoseconds import DAY_NS, HOUR_NS
from appliance.tools.importer.bad_cells import BadCells
from appliance.tools.importer.cells import Distinct, distinct_cells, group_by_shape, has_digit, shapes_of
from appliance.tools.importer.refusal import FileRefused, Remedy, Unreadable, quoted
from appliance.tools.importer.table.blocks import Block
from appliance.tools.importer.table.date_order import order_remedies
from appliance.tools.importer.table.number_times import (
    NUMBER_SHAPE,
    WALL_UNITS,
    number_remedies,
    read_number_times,
)
from appliance.tools.importer.table.stated_zone import ClaimCheck, ZoneCheck, ZoneClaim, claim_of, wall_text
from appliance.tools.importer.table.time_plan import END_TIMES, TimePlan
from appliance.tools.importer.table.written_times import DATE_ORDERS, Times, is_date, read_times, time_shape
from appliance.tools.importer.table.zones import FirstPass, WallClock, parse_zone, zone_remedies
from appliance.tools.importer.time_format import format_remedies, formatted_shape
from appliance.util.plural import counted

_WHOLE_HOUR: Final = re.compile(r"(\d\d?)(?::00){0,2}", re.ASCII)
_NO_HOUR: Final = -1
_TIME_IN_TEXT: Final = re.compile(r"^\W*\d|\d:\d\d")
"""A cell that may be a whole row with another separator."""


def _joined(date: str, clock: str) -> str:
    """Return a date and a time of day as one cell. The date may be 20260131, and the time of day a whole hour."""
    if len(date) == 8 and date.isdecimal():
        date = f"{date[:4]}-{date[4:6]}-{date[6:]}"
    return f"{date} {clock}:00" if len(clock) <= 2 and clock.isdecimal() else f"{date} {clock}"


def _whole_hours(block: Block, index: int) -> NDArray[np.int64]:
    """Return the hour in each row of a column, or _NO_HOUR for a cell that is no whole hour."""
    column = block.columns[index]
    matches = (_WHOLE_HOUR.fullmatch(cell.strip()) for cell in column.cells)
    return np.array([int(match[1]) if match else _NO_HOUR for match in matches], np.int64)[column.rows]


def _days_after(clocks: Distinct[str], dated: Distinct[str]) -> NDArray[np.int64]:
    """Return 1 or -1 for each row in which a logger's scan ran across midnight from the `dated` clock, else 0."""

    def begin(column: Distinct[str], *hours: str) -> NDArray[np.int64]:
        return np.array([cell.strip().startswith(hours) for cell in column.cells], np.int64)[column.rows]

    return begin(dated, "23:") * begin(clocks, "00:", "0:") - begin(dated, "00:", "0:") * begin(clocks, "23:")


class RowTimes:
    """Reads the times of one block after another, as a plan says."""

    def __init__(
        self,
        plan: TimePlan,
        where: str,
        bad: BadCells,
        is_blank: Callable[[Block, int], bool] = lambda *_: False,
        *,
        may_have_remarks: bool = True,
        first_passes: Mapping[int, FirstPass] | None = None,
    ) -> None:
        """`where` names the time column in error messages. `is_blank` tells whether a row has no values."""
        self._is_blank = is_blank
        self._may_have_remarks = may_have_remarks
        self._blank_count = 0
        self._bare_date_line = 0
        self._has_clocks = False
        self._has_clock_column = len(plan.columns) == 2 and not plan.time_format
        self._plan = plan
        self._where = where
        self._bad = bad
        self._clock = WallClock(plan.zone, first_passes or {})
        self._claim_check = ClaimCheck()
        self.zone_check = ZoneCheck(plan.abbreviation, assumes_utc=plan.assumes_utc)

    def read(self, block: Block, sources: NDArray[np.intp]) -> tuple[NDArray[np.int64], NDArray[np.bool_]]:
        """Parse each row's time to Unix nanoseconds, and return them with a mask of the valid ones.

        `sources` groups the rows by sensor, to resolve the hour that repeats at the end of summer time.
        """
        indexes = self._plan.columns
        cells = block.columns[indexes[0]]
        if self._plan.time_format and len(indexes) > 1:
            parts = zip(*(block.columns[index].by_row() for index in indexes), strict=True)
            cells = distinct_cells([" ".join(map(str.strip, row)) for row in parts])
        elif self._has_clock_column:
            clocks = block.columns[indexes[1]].by_row()
            if self._plan.counts_hours:
                clocks = ["0"] * len(clocks)
            pairs = zip(cells.by_row(), clocks, strict=True)
            cells = distinct_cells([_joined(date.strip(), clock.strip()) for date, clock in pairs])
        nano = np.zeros(len(cells.cells), np.int64)
        is_good = np.zeros(len(cells.cells), np.bool_)
        is_wall = np.zeros(len(cells.cells), np.bool_)
        is_bare = np.zeros(len(cells.cells), np.bool_)
        claimed: dict[ZoneClaim, NDArray[np.bool_]] = {}
        for group in group_by_shape(cells.cells):
            if claim := self._claim_in(group.shape):
                claimed.setdefault(claim, np.zeros_like(is_good))[group.positions] = True
            found, names_no_zone = self._read_group(group.shape, group.cells)
            if found is not None:
                nano[group.positions] = found.nano
                is_good[group.positions] = found.is_good
                is_wall[group.positions] = names_no_zone
                is_bare[group.positions] = is_date(group.shape) and not self._plan.time_format
        self._has_clocks |= bool((is_good & ~is_bare).any())
        if not self._bare_date_line and (is_good & is_bare).any():
            self._bare_date_line = block.lines[int((is_good & is_bare)[cells.rows].argmax())]
        if not is_good.all():
            self._refuse_bad(block, cells, is_good)
        times = nano[cells.rows]
        if self._plan.dated_clock is not None:
            times += DAY_NS * _days_after(block.columns[indexes[-1]], block.columns[self._plan.dated_clock])
        is_valid = is_good[cells.rows]
        rows = np.flatnonzero((is_wall & is_good)[cells.rows])
        self.zone_check.add(times[rows])
        if self._plan.counts_hours:
            if claim := self._plan.overridden:
                self._claim_check.add(claim, times[rows], self._clock.first_utc(times[rows]))
            times[rows] = self._add_hours(times[rows], rows, block)
        elif len(rows):
            # The end of a period is converted as its last nanosecond.
            shift_ns = int(self._plan.has_end_times)
            times[rows] -= shift_ns
            is_valid[self._skipped_rows(times, rows, block)] = False
            rows = rows[is_valid[rows]]
            claims = {claim: has_it[cells.rows[rows]] for claim, has_it in claimed.items()}
            times[rows] = self._to_utc(times[rows], rows, sources, block, claims) + shift_ns
        return times, is_valid

    def _claim_in(self, shape: str) -> ZoneClaim | None:
        """Return the meanings of the abbreviation that %Z matches in cells of this shape."""
        found = formatted_shape(shape, self._plan.time_format) if self._plan.time_format else None
        return claim_of(shape[found.parts["word"]], self._where) if found and "word" in found.parts else None

    def _to_utc(
        self,
        wall: NDArray[np.int64],
        rows: NDArray[np.intp],
        sources: NDArray[np.intp],
        block: Block,
        claims: dict[ZoneClaim, NDArray[np.bool_]],
    ) -> NDArray[np.int64]:
        """Convert the local times of `rows`, and compare the result with the zones that the file states.

        claims: the abbreviations in the cells, each with a mask of its rows. They tell the pass of a repeated hour.
        """
        utc = np.zeros_like(wall)
        is_told = np.zeros(len(wall), np.bool_)
        for claim, has_it in claims.items():
            for offset_ns in (zone.fixed_ns for zone in claim.zones if zone.fixed_ns is not None):
                fits = has_it & self._clock.repeated(wall) & self._clock.has_offset(wall, offset_ns)
                utc[fits] = wall[fits] - offset_ns
                is_told |= fits
        rest = rows[~is_told]
        utc[~is_told] = self._clock.to_utc(wall[~is_told], sources[rest], lambda row: block.filled(rest[row]))
        for claim, has_it in claims.items():
            self._claim_check.add(claim, wall[has_it], utc[has_it])
        if self._plan.overridden:
            self._claim_check.add(self._plan.overridden, wall, utc)
        return utc

    def first_passes(self) -> dict[int, FirstPass]:
        """Return what a second reading must know of the sources that begin in a repeated hour."""
        return {} if self._plan.has_only_dates else self._clock.first_passes()

    def warnings(self) -> list[str]:
        """Return the reasons why the rows that were read may have wrong times."""
        found = [self._claim_check.warning] if self._claim_check.warning else []
        if not self._plan.has_only_dates and (wall_ns := self._clock.open_time_ns()) is not None:
            found.append(
                f"warning: rows begin at {wall_text(wall_ns + self._plan.has_end_times)}, which occurs twice in "
                f"{self._plan.zone.name}, and would be taken for summer time. Add the offset to the times of that "
                f"hour, which is {self._clock.offset_before(wall_ns)} in summer"
            )
        return found

    def notes(self) -> Iterator[str]:
        """Yield notes for the user about rows in the hours that daylight saving time repeats or skips."""
        if self._clock.has_paired:
            yield "the hour that the clock repeats in autumn has each time twice: the two rows are taken in their order"
        if self._blank_count:
            yield counted(
                self._blank_count,
                "row without values is skipped: the clock skips its time in spring",
                "rows without values are skipped: the clock skips their times in spring",
            )

    def bare_date_note(self) -> str:
        """Return a warning if some of the rows that were read have a time of day, and others have none."""
        if not (self._bare_date_line and self._has_clocks):
            return ""
        return (
            f"warning: line {self._bare_date_line} has a date and no time of day, unlike others. Such rows are stored "
            "at 00:00: delete them if they hold totals"
        )

    def _read_group(self, shape: str, cells: list[str]) -> tuple[Times | None, bool]:
        """Parse cells of one shape. Return their times, or None if they are no times, and whether they are local."""
        unit = self._plan.unit
        if unit and NUMBER_SHAPE.fullmatch(shape):
            return read_number_times(cells, unit), unit in WALL_UNITS
        stated = self._plan.time_format
        found = formatted_shape(shape, stated) if stated else time_shape(shape)
        if found is None or (found.is_date_in_zone and not (stated or self._plan.takes_dates_in_zones)):
            return None, False
        return read_times(cells, found, self._plan.order), not found.has_zone

    def _refuse_bad(self, block: Block, cells: Distinct[str], is_good: NDArray[np.bool_]) -> None:
        """Report the cells that are no valid times, with a reason and suggested options taken from the first."""
        if self._has_clock_column and not self._plan.counts_hours:
            self._check_no_hour_25(block)
        first = int(is_good.argmin())
        (shape,) = shapes_of([cells.cells[first].strip()])
        found = time_shape(shape)
        complaint = "is not a time that exists between 1678 and 2261"
        remedies = (
            format_remedies(self._written(block, cells.first_rows()[first])) if not self._bad.count else []
        )
        if self._plan.time_format:
            complaint = f"is no time in the format {quoted(self._plan.time_format)}"
        elif NUMBER_SHAPE.fullmatch(shape):
            complaint = "is no likely time"
            remedies = number_remedies(cells.cells[first].strip())
        elif found and found.needs_order:
            complaint = f"is not a time that exists if dates are {self._plan.order}"
            # One mistyped date must not hide --skip-bad: most dates exist with the year first, too.
            others = (order for order in DATE_ORDERS if order != self._plan.order)
            remedies = order_remedies(*others, is_last_resort=True)
        self._bad.refuse_cells(~is_good, cells, block, self._where, complaint, *remedies)
        if not self._may_have_remarks:
            return
        is_text = ~is_good & [not _TIME_IN_TEXT.search(cell) for cell in cells.cells]
        rows = np.flatnonzero(is_text[cells.rows]).tolist()
        self._bad.without_reading_count += sum(
            self._is_blank(block, row) or not has_digit("".join(block.row(row))) for row in rows
        )

    def _add_hours(self, dates: NDArray[np.int64], rows: NDArray[np.intp], block: Block) -> NDArray[np.int64]:
        """Add each row's count of hours to the local midnight in `dates`, and return UTC times.

        It serves --count-hours.
        """
        hours = _whole_hours(block, self._plan.columns[1])[rows]
        times = self._clock.first_utc(dates) + hours * HOUR_NS
        is_outside = (hours == _NO_HOUR) | (times > self._clock.first_utc(dates + DAY_NS))
        if is_outside.any():
            raise Unreadable(
                f"{self._cite(block, rows[is_outside][0])} is no whole hour of that day in {self._clock.zone.name}",
                *zone_remedies(dates[is_outside][0] + np.arange(24) * HOUR_NS),
            )
        return times

    def _check_no_hour_25(self, block: Block) -> None:
        """Raise FileRefused for an hour 25, even with --skip-bad: the file then counts hours since midnight."""
        hours = _whole_hours(block, self._plan.columns[1])
        if _NO_HOUR not in hours and 25 in hours:
            raise self._counted_hours(block, int((hours == 25).argmax()))

    def _skipped_rows(self, wall: NDArray[np.int64], rows: NDArray[np.intp], block: Block) -> list[int]:
        """Return the rows whose local times fall into the gap at the start of summer time.

        Raises FileRefused if such a row has a value.
        """
        if self._clock.zone.fixed_ns is not None:
            return []
        skipped: list[int] = rows[self._clock.skipped(wall[rows])].tolist()
        row = next((index for index in skipped if not self._is_blank(block, index)), None)
        if row is None:
            self._blank_count += len(skipped)
            return skipped
        if self._has_clock_column:
            dates = block.columns[self._plan.columns[0]].rows
            hours = _whole_hours(block, self._plan.columns[1])
            of_day = hours[dates == dates[row]]
            if hours.min() == 1 and 1 in of_day and 24 not in of_day:
                raise self._counted_hours(block, row)
        repair = "delete the rows of that hour or correct their times"
        may_be_end = self._has_clock_column and not self._clock.skipped(wall[[row]] - 1)[0]
        raise FileRefused(
            f"{self._cite(block, row)} does not exist in {self._clock.zone.name}, where clocks were put forward",
            *([END_TIMES] if may_be_end else []),
            Remedy(
                "only if the device keeps winter time all year. Otherwise the summer's readings get wrong times, so "
                f"{repair}",
                is_last_resort=True,
                zone=parse_zone(self._clock.offset_before(int(wall[row]))),
            ),
            hint=f"If the device follows summer time, {repair}",
        )

    def _counted_hours(self, block: Block, row: int) -> FileRefused:
        return FileRefused(
            f"{self._cite(block, row)} is no time of the clock: the file counts the hours since midnight, and a day "
            "may have 23 or 25",
            Remedy(counts_hours=True),
        )

    def _written(self, block: Block, row: int) -> str:
        return " ".join(block.cell(row, index).strip() for index in self._plan.columns)

    def _cite(self, block: Block, row: int) -> str:
        """Return the line and the time of a row, for a message."""
        return f"line {block.lines[row]}: {quoted(self._written(block, row))}"
