"""Imports from a running InfluxDB 1: every number arrives, and its errors are reported."""

from __future__ import annotations

import io
import json
import re
from base64 import b64encode
from collections.abc import Iterator, Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest

from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode

pytestmark = pytest.mark.slow

THEN = 1_700_000_000_000_000_000
DAY = 86_400 * 10**9
LARGE = (1 << 62) + 1
"""An integer that a double cannot hold exactly."""

Rows = list[dict[str, Any]]
"""Tags in `tags`, the time in `time`, the rest are fields."""

CPU: Rows = [
    {"tags": {"host": "pi", "room": ""}, "time": THEN, "usage": 1.5, "total": LARGE, "note": "warm"},
    {"tags": {"host": "pi", "room": ""}, "time": THEN + 400 * DAY, "usage": 21, "total": None, "note": None},
    {"tags": {"host": "old", "room": ""}, "time": THEN + 1, "usage": 10**21, "total": None, "note": None},
]
SERIES = {
    ("pi", "cpu.usage"): {THEN: 1.5, THEN + 400 * DAY: 21.0},
    ("pi", "cpu.total"): {THEN: LARGE},
    ("old", "cpu.usage"): {THEN + 1: 1e21},
}


class FakeInfluxdb(ThreadingHTTPServer):
    """Answers the questions of an import as InfluxDB 1.6 does."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.measurements = {
            "autogen": {"cpu": CPU},
            'ye"ar': {"cpu": [{**CPU[0], "usage": 7, "total": None}]},
        }
        self.login = ""
        """USER:PASSWORD, if one is wanted."""

        self.unsent_count = 0
        self.can_count = True
        self.breaks_off = False
        self.answer = b""
        """Sent instead of the right one."""

    @property
    def url(self) -> str:
        """Return the address of the database."""
        return f"http://127.0.0.1:{self.server_port}/home"

    def series_of(self, query: str) -> Iterator[dict[str, Any]]:
        """Yield the series that answer a query."""
        if query == 'SHOW RETENTION POLICIES ON "home"':
            yield {"columns": ["name", "default"], "values": [["autogen", True], ['ye"ar', False]]}
        elif query == 'SHOW MEASUREMENTS ON "home"':
            yield {"name": "measurements", "columns": ["name"], "values": [["cpu"]]}
        elif query == "SHOW DATABASES":
            yield {"columns": ["name"], "values": [["_internal"], ["home"], ["garden"]]}
        elif query.startswith('SHOW FIELD KEYS ON "home" FROM "home".'):
            kinds = [["usage", "float"], ["total", "integer"], ["note", "string"]]
            yield {"name": "cpu", "columns": ["fieldKey", "fieldType"], "values": kinds}
        else:
            yield from self._select(query)

    def _select(self, query: str) -> Iterator[dict[str, Any]]:
        found = re.fullmatch(
            r'SELECT \S+ FROM "home"\."(.+)"\."cpu" WHERE time >= (-?\d+)(?: AND time < (\d+))?'
            r"( GROUP BY \*| ORDER BY time LIMIT 1|)",
            query,
        )
        assert found, query
        policy, start, end, ending = found.groups()
        rows = [
            row
            for row in self.measurements[policy.replace('\\"', '"')]["cpu"]
            if int(start) <= row["time"] and (end is None or row["time"] < int(end))
        ]
        columns = ["time", "usage", "total", "note"]
        if not ending:
            counts = [sum(row[name] is not None for row in rows) + self.unsent_count for name in columns]
            yield {"columns": columns, "values": [counts]} if self.can_count else {}
            return
        if ending.endswith("LIMIT 1"):
            rows = sorted(rows, key=lambda row: row["time"])[:1]
        for row in rows:
            tags: Mapping[str, str] = row["tags"]
            yield {
                "name": "cpu",
                "tags": tags,
                "columns": columns,
                "values": [[row[name] for name in columns]],
            }


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: FakeInfluxdb

    def do_GET(self) -> None:
        """Answer one query, each series in a line and a chunk of its own."""
        wanted = b64encode(self.server.login.encode()).decode()
        is_welcome = not self.server.login or self.headers["Authorization"] == f"Basic {wanted}"
        self.send_response(200 if is_welcome else 401)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        parameters = parse_qs(urlsplit(self.path).query)
        assert parameters["epoch"] == ["ns"]
        assert parameters["chunked"] == ["true"]
        for series in self.server.series_of(parameters["q"][0]):
            line = json.dumps({"results": [{"statement_id": 0, "series": [series]}]}).encode() + b"\n"
            line = self.server.answer or line
            self.wfile.write(b"%x\r\n%s\r\n" % (len(line), line))
            if self.server.breaks_off and "tags" in series:
                self.close_connection = True
                return
        self.wfile.write(b"0\r\n\r\n")

    def log_message(self, *_: Any) -> None:
        """Say nothing."""


@pytest.fixture
def influxdb() -> Iterator[FakeInfluxdb]:
    """Start an InfluxDB."""
    with FakeInfluxdb() as server:
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def test_every_number_is_there_once(raftberry: Raftberry, influxdb: FakeInfluxdb, node: ServedNode) -> None:
    name = influxdb.url.removeprefix("http://")
    result = raftberry("import", influxdb.url, "--yes")
    assert (result.status, result.out) == (0, f"{name}: 5 rows in 4 series, 5 written now\n")
    assert node.series == SERIES
    assert "4 numbers and 1 text of the retention policy autogen" in result.err
    assert [(name[1], *texts.values()) for name, texts in node.texts.items()] == [("cpu.note", "warm")]
    assert "the counts match the server's: 5 values" in result.err
    assert 'also has: policy ye"ar, database garden' in result.err
    assert 'not read: ye"ar' in result.err
    assert raftberry("import", influxdb.url, "--yes").out.endswith(" 0 written now\n")


def test_another_policy_goes_under_a_prefix(
    raftberry: Raftberry, influxdb: FakeInfluxdb, node: ServedNode
) -> None:
    assert raftberry("import", influxdb.url, "--policy", 'ye"ar', "--prefix", "old/").status == 0
    assert node.series == {("old/pi", "cpu.usage"): {THEN: 7}}


def test_an_import_can_start_at_a_given_time(
    raftberry: Raftberry, influxdb: FakeInfluxdb, node: ServedNode
) -> None:
    assert raftberry("import", influxdb.url, "--start", "2024-01-01").status == 0
    assert node.series == {("pi", "cpu.usage"): {THEN + 400 * DAY: 21}}


def test_the_password_is_piped_in_or_in_the_environment(
    raftberry: Raftberry, influxdb: FakeInfluxdb, monkeypatch: pytest.MonkeyPatch
) -> None:
    influxdb.login = "me:s:cret"
    url = influxdb.url.replace("http://", "http://me@")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"wrong\n")))
    refused = raftberry("import", url, "--yes")
    assert refused.status == 1
    assert "INFLUX_PASSWORD" in refused.err
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"s:cret\n")))
    assert raftberry("import", url, "--yes").status == 0
    monkeypatch.setenv("INFLUX_PASSWORD", "s:cret")
    assert raftberry("import", url, "--yes").status == 0


@pytest.mark.parametrize(
    ("answer", "options", "complaint"),
    [
        (
            b'{"results":[{"error":"database not found: home"}]}\n',
            (),
            "InfluxDB says: database not found: home",
        ),
        (b"<html>\n", (), "this is no answer of InfluxDB: '<html>"),
        (b"[1]\n", (), "this is no answer of InfluxDB: '[1]"),
        (b"", ("--policy", "week"), 'choose one with --policy: autogen, ye"ar'),
        (b"", ("--sensor", "a"), "omit the options for tables"),
    ],
)
def test_an_unreadable_database_is_refused(
    raftberry: Raftberry,
    influxdb: FakeInfluxdb,
    node: ServedNode,
    answer: bytes,
    options: tuple[str, ...],
    complaint: str,
) -> None:
    influxdb.answer = answer
    result = raftberry("import", influxdb.url, *options)
    assert result.status == 1
    assert complaint in result.err
    assert not node.series


def test_nothing_is_written_if_an_answer_breaks_off(
    raftberry: Raftberry, influxdb: FakeInfluxdb, node: ServedNode
) -> None:
    influxdb.breaks_off = True
    result = raftberry("import", influxdb.url, "--yes")
    assert result.status == 1
    assert "InfluxDB does not answer" in result.err
    assert not node.series


@pytest.mark.parametrize(
    ("change", "status", "words"),
    [
        ({"unsent_count": 2}, 1, "did not send: 2 of cpu usage"),
        ({"can_count": False}, 0, "did not count cpu"),
        ({"measurements": {"autogen": {"cpu": [CPU[0] | {"note": "x" * 2_000}]}}}, 0, "1 value is missing"),
    ],
)
def test_the_counts_match_only_if_all_is_stored(
    raftberry: Raftberry,
    influxdb: FakeInfluxdb,
    node: ServedNode,
    change: dict[str, Any],
    status: int,
    words: str,
) -> None:
    vars(influxdb).update(change)
    result = raftberry("import", influxdb.url, "--yes")
    assert (result.status, words in result.err, "counts match" in result.err) == (status, True, False)
    assert node.series
