"""Reads the history of Home Assistant: the SQLite database that its recorder writes.

The database holds each state of the last days, and hourly statistics of all years. Statistics are read only for the
time before the first state of their series. home_assistant_meters.py compares the states of meters with their sums.
"""

from __future__ import annotations

import json
import math
import sqlite3
from array import array
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote

import numpy as np
from msgspec import Struct, field
from numpy.typing import NDArray

from appliance.limits import TEXT_BYTES_MAX
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.home_assistant_fields import (
    ABSENT,
    StateForm,
    attribute_fields,
    name_field,
    read_state,
    unit_of,
)
from appliance.tools.importer.home_assistant_meters import Mismatch, Repair, compare_with_sums
from appliance.tools.importer.opening import SQLITE_MAGIC
from appliance.tools.importer.refusal import FileRefused, listed, quoted

_TABLES: Final = frozenset(("states", "states_meta", "state_attributes", "statistics", "statistics_meta"))
_ROWS_AT_ONCE: Final = 10_000
_KNOWN_STATES_MAX: Final = 50_000
"""The number of attribute sets that are cached. Some entities have a new set with each state."""

_HOUR_S: Final = 3_600
_TIME_S_MAX: Final = 9e9
"""Later times do not fit into 64 bits as nanoseconds."""


class HistoryReport(Struct):
    """The numbers of states and statistics that were read from a database."""

    state_count: int = 0
    """States that are numbers, or words such as on and off."""

    statistic_count: int = 0
    """Hours whose statistics were read."""

    text_count: int = 0
    """States that are other text."""

    repairs: list[Repair] = field(default_factory=list)
    mismatches: dict[int, Mismatch] = field(default_factory=dict)
    """The meters whose `sum` is imported too, by the series that receives it."""


class _Target(Struct, frozen=True):
    """The series that receive the values of all states with one set of attributes."""

    series: int
    """The series of the state itself. It is not used if the state is text."""

    others: tuple[tuple[int, float], ...]
    """The series and the value of each numeric attribute."""

    text_series: int
    """The series of the state as text. It is not used if the state is a number."""

    texts: tuple[tuple[int, str], ...]
    """The series and the value of each attribute that is text."""


class _Buffer:
    """Readings that were read, but not yet added to the import."""

    def __init__(self) -> None:
        self.series = array("I")
        self.times_s = array("d")
        self.values = array("d")
        self.texts: list[tuple[int, float, str]] = []
        """The series, the time and the value of each text."""

    def add(self, series: int, time_s: float, value: float) -> None:
        self.series.append(series)
        self.times_s.append(time_s)
        self.values.append(value)

    def flush_to(self, collected: Collected) -> None:
        """Add the buffered numbers and texts to the import."""
        if self.series:
            collected.add_numbers(
                np.array(self.series, np.uint32), _times_ns(np.array(self.times_s)), np.array(self.values)
            )
        if self.texts:
            series, times_s, texts = zip(*self.texts, strict=True)
            collected.add_texts(np.array(series, np.uint32), _times_ns(np.array(times_s)), texts)


def is_sqlite(path: Path) -> bool:
    """Return whether a file is an SQLite database."""
    with path.open("rb") as file:
        return file.read(len(SQLITE_MAGIC)) == SQLITE_MAGIC


def read_history(path: Path, collected: Collected, on_progress: Callable[[float], None]) -> HistoryReport:
    """Read Home Assistant's recorder database into `collected`. `on_progress` gets the fraction that is done."""
    try:
        with _open(path) as database:
            reader = _HistoryReader(database, collected)
            reader.read_states(on_progress)
            reader.read_means()
            reader.read_meters()
            return reader.report
    except sqlite3.Error as error:
        raise FileRefused(
            f"the database cannot be read: {error}; copy it while Home Assistant is stopped, or import a backup's"
        ) from error


def check_is_history(path: Path) -> None:
    """Raise FileRefused if an SQLite file is not Home Assistant's.

    A damaged one is left for `read_history` to report.
    """
    with suppress(sqlite3.Error), _open(path) as database:
        _check_tables(database)


def _check_tables(database: sqlite3.Connection) -> None:
    """Raise FileRefused unless the tables are Home Assistant's.

    For other programs, suggest a sqlite3 export command.
    """
    tables = {name for (name,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")}
    if tables >= _TABLES:
        return
    if "states" in tables:
        raise FileRefused(
            "this is no database of Home Assistant 2023.4 or later; a newer Home Assistant converts an older one"
        )
    if "archive" in tables and any(name.startswith("archive_day_") for name in tables):
        kind = "WeeWX's"
        query = "SELECT * FROM archive"
        options = "--sensor weather --leave-out usUnits --leave-out interval"
    elif {"DeviceStatus", "Temperature_Calendar"} <= tables:
        kind = "Domoticz's, with the last days in tables such as Temperature and Meter, and all in TABLE_Calendar"
        query = "SELECT Name, t.* FROM Temperature_Calendar t JOIN DeviceStatus ON ID = DeviceRowID"
        options = "--sensor-column DeviceRowID --timezone Europe/Rome"
    else:
        kind = f"not Home Assistant's. Its tables are {listed(map(quoted, sorted(tables))) or 'none'}"
        query = "SELECT * FROM TABLE"
        options = "--sensor NAME"
    raise FileRefused(
        f"this database is {kind}. Import one table at a time, as in: "
        f"sqlite3 -header -csv FILE '{query}' | raftberry import - {options}"
    )


@contextmanager
def _open(path: Path) -> Iterator[sqlite3.Connection]:
    """Open an SQLite database read-only, in one transaction. Raises FileRefused if the file changed unexpectedly."""
    # The write-ahead log, with the newest states, lies beside the database and not beside a link to it.
    path = path.resolve()
    # Without `immutable`, SQLite leaves files beside a database that no program has open. Home Assistant may
    # be unable to write to these files.
    is_at_rest = not path.with_name(f"{path.name}-wal").exists()
    options = "mode=ro&immutable=1" if is_at_rest else "mode=ro"
    before = path.stat()
    address = f"file:{quote(str(path))}?{options}"
    with closing(sqlite3.connect(address, uri=True, isolation_level=None)) as database:
        database.execute("BEGIN")
        yield database
    after = path.stat()
    if is_at_rest and (after.st_size, after.st_mtime_ns) != (before.st_size, before.st_mtime_ns):
        raise FileRefused("it was changed while it was read: nothing was written; try again")


class _HistoryReader:
    """Reads one database."""

    def __init__(self, database: sqlite3.Connection, collected: Collected) -> None:
        self.report = HistoryReport()
        self._database = database
        self._collected = collected
        _check_tables(database)
        self._entities: dict[int, str] = dict(
            database.execute("SELECT metadata_id, entity_id FROM states_meta WHERE entity_id IS NOT NULL")
        )
        self._targets: dict[tuple[int, int | None, StateForm], _Target] = {}
        self._first_state_s: dict[int, float] = {}
        """The time of the first state of each series."""

        self._statistics: dict[int, tuple[str, str]] = {
            number: (name, unit or "")
            for number, name, unit in database.execute(
                "SELECT id, statistic_id, unit_of_measurement FROM statistics_meta"
            )
        }

    def read_states(self, on_progress: Callable[[float], None]) -> None:
        """Read all rows of the table `states` into the import, with their attributes."""
        first, last = self._database.execute("SELECT min(state_id), max(state_id) FROM states").fetchone()
        rows = self._database.execute(
            "SELECT state_id, metadata_id, attributes_id, state, last_updated_ts FROM states ORDER BY state_id"
        )
        while block := rows.fetchmany(_ROWS_AT_ONCE):
            found = _Buffer()
            for _, entity, attributes, state, time_s in block:
                if state in ABSENT:
                    self._collected.gap_count += 1
                else:
                    self._take_state(found, entity, attributes, str(state), time_s)
            found.flush_to(self._collected)
            on_progress((block[-1][0] - first + 1) / (last - first + 1))

    def _take_state(
        self, found: _Buffer, entity: int, attributes: int | None, state: str, time_s: float | None
    ) -> None:
        if entity not in self._entities or time_s is None:
            raise FileRefused("Home Assistant is still converting it after an update: let it finish first")
        form, value = read_state(state)
        key = (entity, attributes, form)
        target = self._targets.get(key) or self._find_target(*key)
        if form is StateForm.TEXT:
            self.report.text_count += 1
        elif math.isfinite(value):
            self.report.state_count += 1
            found.add(target.series, time_s, value)
            if time_s < self._first_state_s.get(target.series, math.inf):
                self._first_state_s[target.series] = time_s
        for series, number in target.others:
            found.add(series, time_s, number)
        if form is not StateForm.NUMBER:
            found.texts.append((target.text_series, time_s, state))
        found.texts += [(series, time_s, text) for series, text in target.texts]

    def _find_target(self, entity_id: int, attributes_id: int | None, form: StateForm) -> _Target:
        """Load a set of attributes, and cache the series and values that each state with this set produces."""
        row = self._database.execute(
            "SELECT shared_attrs FROM state_attributes WHERE attributes_id = ?", (attributes_id,)
        ).fetchone()
        try:
            attributes = json.loads(row[0]) if row and row[0] else {}
        except ValueError as error:
            raise FileRefused(f"attributes {attributes_id} are corrupt: {error}") from error
        entity = self._entities[entity_id]
        unit = unit_of(attributes)

        def series(field: str, *, is_text: bool = False) -> int:
            return self._collected.series_index(*name_field(entity, unit, field), is_text=is_text)

        fields = attribute_fields(attributes, form).items()
        others = tuple((series(field), value) for field, value in fields if not isinstance(value, str))
        target = _Target(
            0 if form is StateForm.TEXT else series("value"),
            others,
            0 if form is StateForm.NUMBER else series("state", is_text=True),
            # A cached text that is too long must still be too long.
            tuple(
                (series(field, is_text=True), value[: TEXT_BYTES_MAX + 1])
                for field, value in fields
                if isinstance(value, str)
            ),
        )
        if len(self._targets) >= _KNOWN_STATES_MAX:
            self._targets.clear()
        self._targets[entity_id, attributes_id, form] = target
        return target

    def read_means(self) -> None:
        """Read the hourly means from before the first state of each series. Each has the time of its hour's start."""
        series = {number: self._series_of(number) for number in self._statistics}
        rows = self._database.execute(
            "SELECT metadata_id, start_ts, mean FROM statistics WHERE mean IS NOT NULL ORDER BY id"
        )
        while block := rows.fetchmany(_ROWS_AT_ONCE):
            found = _Buffer()
            for number, start_s, mean in block:
                if number in series and start_s < self._first_state_s.get(series[number], math.inf):
                    found.add(series[number], start_s, mean)
            self.report.statistic_count += len(found.series)
            found.flush_to(self._collected)

    def read_meters(self) -> None:
        """Import each meter's hourly statistics from before its first state, timed at the end of their hour."""
        columns = {row[1] for row in self._database.execute("PRAGMA table_info(statistics)")}
        reset = "coalesce(last_reset_ts, 0)" if "last_reset_ts" in columns else "0"
        start_ns = self._collected.start_unix_nano
        for number, (name, unit) in self._statistics.items():
            # An integration has supplied the statistics without an entity. Their `state` is often the hour's amount.
            value = "coalesce(sum, state)" if ":" in name else "coalesce(state, sum)"
            rows = self._database.execute(
                f"SELECT start_ts + {_HOUR_S}, {value}, sum, {reset} FROM statistics "
                f"WHERE metadata_id = ? AND mean IS NULL AND {value} IS NOT NULL ORDER BY start_ts",
                (number,),
            )
            ends_s, states, sums, resets = np.array(rows.fetchall(), np.float64).reshape(-1, 4).T
            series, ends = self._series_of(number), _times_ns(ends_s)
            hours = np.flatnonzero(ends_s < self._first_state_s.get(series, math.inf))
            self.report.statistic_count += len(hours)
            self._collected.add_numbers(np.full(len(hours), series, np.uint32), ends[hours], states[hours])
            # The step to the first imported statistic begins at the one before it.
            span = slice(0 if start_ns is None else max(int((ends < start_ns).sum()) - 1, 0), None)
            repairs, mismatch = compare_with_sums(series, ends[span], states[span], sums[span], resets[span])
            self.report.repairs += repairs
            if mismatch:
                series = self._collected.series_index(*name_field(name, unit, "statistics_sum"))
                self.report.mismatches[series] = mismatch
                hours = np.flatnonzero(np.isfinite(sums))
                self._collected.add_numbers(np.full(len(hours), series, np.uint32), ends[hours], sums[hours])

    def _series_of(self, number: int) -> int:
        return self._collected.series_index(*name_field(*self._statistics[number], "value"))


def _times_ns(times_s: NDArray[np.float64]) -> NDArray[np.int64]:
    """Convert float seconds to nanoseconds, rounded as in Home Assistant's InfluxDB lines, so that both agree.

    That client multiplies seconds as a double. The result differs from the exact microsecond by up to 128 ns.
    """
    if not (np.abs(times_s) < _TIME_S_MAX).all():
        raise FileRefused("a time in it is beyond the year 2255: the database is corrupt")
    return (np.rint(times_s * 1e6) / 1e6 * 1e9).astype(np.int64)
