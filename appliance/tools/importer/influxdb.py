"""Reads a running InfluxDB 1, with one query for each measurement and day.

Invariant: only one chunk of one response is in memory, and numbers keep their type. JSON writes 21.0 as 21, so each
field's type is queried. A field may have another type in each week, and a query returns only one of them.
"""

from __future__ import annotations

import importlib
import socket
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial
from http import HTTPStatus
from itertools import compress
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote, urlencode

import msgspec
import numpy as np
from msgspec import Struct

from appliance.ingest.readings import Field
from appliance.names.buckets import Bucket
from appliance.names.from_tags import series_name
from appliance.names.origins import FieldType, encode_source, with_field
from appliance.times.nanoseconds import DAY_NS
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.lines import OWN_DATABASE
from appliance.tools.importer.refusal import FileRefused, quoted
from appliance.tools.influx_address import PORT, basic_login, split_address
from appliance.util.batched import batched
from appliance.util.tls_trust import client_context

if TYPE_CHECKING:
    from appliance.host.http.client import HttpConnection

ROWS_AT_ONCE: Final = 10_000
"""The chunk size of responses, which bounds memory."""

FIELDS_AT_ONCE: Final = 80
"""The fields in one query, so that its URL fits the 8 KiB that a proxy takes."""

RESPONSE_S_MAX: Final = 300
"""The longest wait for an answer. An old Pi may search for long before it sends the first row of a day."""

LINE_BYTES_MAX: Final = 64 << 20
"""The most bytes read as one chunk, in case the server is not InfluxDB."""

FIRST_TIME: Final = -(1 << 63) + 2
"""The earliest time that InfluxDB accepts."""

_INTEGER_END: Final = 1 << 63


class Database(Struct, frozen=True):
    """Address of a database."""

    host: str
    port: int
    name: str
    user: str = ""
    is_encrypted: bool = False

    def __str__(self) -> str:
        """Return the address as messages show it."""
        return f"{self.host}:{self.port}/{self.name}"


class DatabaseReport(Struct):
    """Counts of what was read."""

    policy: str
    other_policies: tuple[str, ...] = ()
    reading_count: int = 0
    """The number of numeric readings."""

    text_count: int = 0
    other_databases: tuple[str, ...] = ()
    missing: Counter[str] = msgspec.field(default_factory=Counter)
    """For each measurement and field, the values that the server has counted and not sent."""

    uncounted: list[str] = msgspec.field(default_factory=list)
    """The measurements that the server could not count."""


def parse_address(text: str) -> Database:
    """Parse `http://USER@HOST:PORT/DATABASE`. Raises ValueError."""
    form = "http://USER@HOST:8086/DATABASE"
    parts = split_address(text, form)
    name = unquote(parts.path.strip("/"))
    if not name:
        raise ValueError(f"{text!r} is not {form}")
    user = unquote(parts.username or "")
    return Database(parts.hostname or "", parts.port or PORT, name, user, parts.scheme == "https")


def read_database(
    database: Database,
    collected: Collected,
    *,
    password: str,
    policy: str,
    on_measurement: Callable[[float], None],
) -> DatabaseReport:
    """Read one retention policy into `collected`, the default one if `policy` is empty."""
    try:
        with closing(_Server(database, password)) as server:
            reader = _Reader(server, database, collected, policy)
            start = collected.start_unix_nano
            reader.read(FIRST_TIME if start is None else max(start, FIRST_TIME), on_measurement)
            return reader.report
    except OSError as error:
        raise FileRefused(f"InfluxDB does not answer: {error or type(error).__name__}") from error


class _Series(msgspec.Struct):
    """Rows that have the same tags."""

    columns: list[str]
    values: list[list[Any]] = []
    tags: dict[str, str] = {}


class _Result(msgspec.Struct):
    """Answer to one query."""

    series: list[_Series] = []
    error: str = ""


class _Response(_Result):
    """A line of an answer."""

    results: list[_Result] = []


_RESPONSES: Final = msgspec.json.Decoder(_Response)


class _Server:
    """Asks InfluxDB."""

    def __init__(self, database: Database, password: str) -> None:
        host, port = database.host, database.port
        connect = partial(socket.create_connection, (host, port), RESPONSE_S_MAX)
        # Loading urllib3 would take a tenth of the time of a small file's import.
        client = importlib.import_module("appliance.host.http.client")
        self._connection: HttpConnection = client.HttpConnection(
            host, port, connect, client_context() if database.is_encrypted else None
        )
        self._headers: dict[str, str] = {}
        if database.user:
            self._headers["Authorization"] = basic_login(database.user, password)

    def close(self) -> None:
        self._connection.close()

    def ask(self, query: str) -> Iterator[_Series]:
        """Run an InfluxQL query, and yield its result in chunks of up to ROWS_AT_ONCE rows.

        Consume all before the next.
        """
        parameters = urlencode({"q": query, "epoch": "ns", "chunked": "true", "chunk_size": ROWS_AT_ONCE})
        self._connection.send("GET", f"/query?{parameters}", self._headers, None, RESPONSE_S_MAX)
        status, lines = self._connection.lines(LINE_BYTES_MAX)
        if status == HTTPStatus.UNAUTHORIZED:
            raise FileRefused(
                "InfluxDB wants http://USER@HOST:PORT/DATABASE and the password in INFLUX_PASSWORD"
            )
        for line in lines:
            try:
                content = _RESPONSES.decode(line)
            except ValueError as error:
                raise FileRefused(
                    f"this is no answer of InfluxDB: {quoted(line.decode(errors='replace'))}"
                ) from error
            for result in (content, *content.results):
                if result.error:
                    raise FileRefused(f"InfluxDB says: {result.error}")
                yield from result.series

    def rows(self, query: str) -> list[dict[str, Any]]:
        """Run a query with a small result, and return each row as a dict by column name."""
        return [
            dict(zip(series.columns, row, strict=True)) for series in self.ask(query) for row in series.values
        ]

    def optional_rows(self, query: str) -> list[dict[str, Any]] | None:
        """Return `rows`, or None if the server refuses or takes too long."""
        try:
            return self.rows(query)
        except (FileRefused, TimeoutError):
            # The rest of the answer is unread. The next query connects anew.
            self.close()
            return None


class _Reader:
    """Reads one retention policy."""

    def __init__(self, server: _Server, database: Database, collected: Collected, policy: str) -> None:
        self._server = server
        self._collected = collected
        self._database = _identifier(database.name)
        known = server.rows(f"SHOW RETENTION POLICIES ON {self._database}")
        names = [one["name"] for one in known if (one["name"] == policy if policy else one["default"])]
        if not names:
            listed = ", ".join(one["name"] for one in known) or "none"
            raise FileRefused(f"it has no such retention policy: choose one with --policy: {listed}")
        others = tuple(one["name"] for one in known if one["name"] != names[0])
        databases = {one["name"] for one in server.optional_rows("SHOW DATABASES") or ()}
        self.report = DatabaseReport(
            names[0], others, other_databases=tuple(sorted(databases - {database.name, OWN_DATABASE}))
        )
        self._bucket = Bucket(database.name, names[0])

    def read(self, start: int, on_measurement: Callable[[float], None]) -> None:
        """Import all measurements from time `start` on. `on_measurement` gets the fraction that is done."""
        names = [one["name"] for one in self._server.rows(f"SHOW MEASUREMENTS ON {self._database}")]
        for index, name in enumerate(names):
            self._read_measurement(name, start)
            on_measurement((index + 1) / len(names))

    def _read_measurement(self, name: str, start: int) -> None:
        source = f"{self._database}.{_identifier(self.report.policy)}.{_identifier(name)}"
        types: defaultdict[str, list[str]] = defaultdict(list)
        for row in self._server.rows(f"SHOW FIELD KEYS ON {self._database} FROM {source}"):
            types[row["fieldKey"]].append(row["fieldType"])
        for kinds in types.values():
            # Either cast returns both kinds of numbers, and ::integer cuts fractions off.
            if "float" in kinds and "integer" in kinds:
                kinds.remove("integer")
        for turn in range(max(map(len, types.values()), default=0)):
            fields = [(field, kinds[turn]) for field, kinds in types.items() if turn < len(kinds)]
            for some in batched(fields, FIELDS_AT_ONCE):
                self._read_fields(name, source, dict(some), start)

    def _read_fields(self, name: str, source: str, kinds: Mapping[str, str], start: int) -> None:
        """Import some fields, each in one type, and compare their numbers of values with the server's."""
        typed = [f"{_identifier(field)}::{kind}" for field, kind in kinds.items()]
        columns, counts = ",".join(typed), ",".join(f"count({one})" for one in typed)
        # Counted first, so that what a sensor writes meanwhile does not seem to be missing.
        counted = self._server.optional_rows(f"SELECT {counts} FROM {source} WHERE time >= {start}")
        if counted is None:
            self.report.uncounted.append(name)
        missing: Counter[str] = Counter()
        for row in counted or ():
            missing.update(
                {field: count or 0 for field, count in zip(kinds, [*row.values()][1:], strict=True)}
            )
        # Jump to the next row, and then read day by day up to an empty day. So long gaps cost no queries.
        while first := self._server.rows(
            f"SELECT {columns} FROM {source} WHERE time >= {start} ORDER BY time LIMIT 1"
        ):
            start = first[0]["time"]
            has_data = True
            while has_data:
                end = min((start // DAY_NS + 1) * DAY_NS, _INTEGER_END - 1)
                has_data = False
                query = f"SELECT {columns} FROM {source} WHERE time >= {start} AND time < {end} GROUP BY *"
                for series in self._server.ask(query):
                    missing.subtract(dict(self._add_chunk(name, series, kinds)))
                    has_data = True
                start = end
        self.report.missing.update({f"{name} {field}": count for field, count in (+missing).items()})

    def _add_chunk(self, name: str, series: _Series, kinds: Mapping[str, str]) -> Iterator[tuple[str, int]]:
        """Add a chunk of rows with one tag set to the import, and yield each field with its number of values."""
        tags = {key: value for key, value in series.tags.items() if value}
        source = encode_source(name, tuple(sorted(tags.items())))
        columns: list[Sequence[Any]] = list(zip(*series.values, strict=True))
        all_times = np.array(columns[0], np.int64)
        for (field, kind), column in zip(kinds.items(), columns[1:], strict=True):
            has_data = np.array([value is not None for value in column])
            values, times = list(compress(column, has_data)), all_times[has_data]
            if not values:
                continue
            named = Field(series_name(name, tags, field), with_field(source, field, FieldType[kind.upper()]))
            number = self._collected.field_index(named, self._bucket, int(times.max()))
            numbers = np.full(len(values), number, np.uint32)
            if kind == "string":
                self._collected.add_texts(numbers, times, values)
                self.report.text_count += len(values)
            else:
                is_exact = kind in ("integer", "unsigned") and max(values) < _INTEGER_END
                self._collected.add_numbers(
                    numbers, times, np.array(values, np.int64) if is_exact else np.array(values, np.float64)
                )
                self.report.reading_count += len(values)
            yield field, len(values)


def _identifier(name: str) -> str:
    """Quote a name as an InfluxQL identifier."""
    escaped = name.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{escaped}"'
