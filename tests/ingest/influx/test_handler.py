"""The write endpoints, as programs meet them: statuses, bodies, headers, and what is in the state afterwards."""

from __future__ import annotations

import asyncio
import base64
import gzip
from collections.abc import AsyncIterator

import pytest

from appliance.errors import NoLeader, NotApplied, OutcomeUnknown, OutOfSpace, Overloaded
from appliance.ingest import appender
from appliance.ingest.http import bodies
from appliance.ingest.http.bodies import Bodies
from appliance.ingest.influx import handler
from appliance.ingest.left_out import LeftOut
from raftberry.internal.v1 import command_pb2
from tests.ingest.fake_node import NOW_NS, FakeNode
from tests.ingest.influx.server import Server

THEN = 1_700_000_000_000_000_000


@pytest.mark.parametrize("path", ["/write?db=home&precision=s", "/api/v2/write?org=o&bucket=b&precision=s"])
async def test_readings_answered_with_204_are_in_the_state(path: str) -> None:
    server = Server()
    answer = await server.write("temperature,room=kitchen value=21.5 1700000000\n", path)
    assert (answer.status_code, answer.content) == (204, b"")
    assert answer.headers["x-influxdb-version"].startswith("1.8-raftberry-")
    assert server.node.readings("room=kitchen", "temperature") == [(THEN, 21.5)]
    assert server.tallies.requests[path.partition("?")[0], "204"] == 1


async def test_lines_without_a_time_get_that_of_the_node() -> None:
    server = Server()
    assert (await server.write("a x=1\na x=2")).status_code == 204
    assert server.node.readings("a", "x") == [(NOW_NS, 1), (NOW_NS + 1, 2)]


@pytest.mark.parametrize("body", ["", "\n", "# nothing"])
async def test_an_empty_body_is_accepted(body: str) -> None:
    server = Server()
    assert (await server.write(body)).status_code == 204
    assert server.node.operations == []


async def test_bad_lines_are_reported_after_the_good_ones_were_written() -> None:
    server = Server()
    answer = await server.write(f"good x=1 {THEN}\nbad\nalso bad\n")
    assert answer.status_code == 400
    error = answer.json()
    assert error["error"] == error["message"]
    assert error["error"].startswith("partial write: unable to parse 'bad': ")
    assert error["error"].endswith(" dropped=2")
    assert answer.headers["x-influxdb-error"] == error["error"][:200]
    assert server.node.readings("good", "x") == [(THEN, 1)]


async def test_a_body_of_bad_lines_only_is_unparsable() -> None:
    answer = await Server().write("bäd\x01 line of ours")
    assert answer.status_code == 400
    assert answer.json()["error"].startswith("unable to parse 'bäd\x01 line of ours': ")
    assert answer.headers["x-influxdb-error"].startswith("unable to parse 'b?d? line of ours': ")


async def test_an_integer_series_takes_whole_numbers_and_refuses_fractions() -> None:
    server = Server()
    whole = command_pb2.SeriesColumns(
        sensor="a", metric="x", count=1, integer=True, times=b"\1" * 8, values=bytes(8)
    )
    server.node.apply(command_pb2.Operation(write=command_pb2.WriteReadings(columns=[whole])))
    answer = await server.write("a x=7,y=0.5\na x=1.5", "/api/v3/write_lp?accept_partial=false")
    assert answer.json()["error"] == "a/x holds whole numbers of 64 bits; nothing was written"
    assert server.node.state.reading_count == 1
    answer = await server.write(f"a x=7,y=0.5 {THEN}\na x=9007199254740993i {THEN + 1}\na x=1.5 {THEN + 2}")
    assert answer.status_code == 400
    assert "a/x holds whole numbers" in answer.json()["error"]
    assert answer.json()["error"].endswith("dropped=1")
    assert server.node.readings("a", "x") == [(THEN, 7), (THEN + 1, 9007199254740993)]
    assert server.node.readings("a", "y") == [(THEN, 0.5)]


async def test_a_write_adapts_to_a_series_whose_kind_changed_meanwhile() -> None:
    server = Server()

    class Racing(FakeNode):
        """Another client makes the series with whole numbers just before this write is applied."""

        def write(self, operation: command_pb2.Operation, *, deadline_ns: int | None, **_: object):  # type: ignore[no-untyped-def]
            if not self.state.find_series("a", "x"):
                other = command_pb2.SeriesColumns(
                    sensor="a", metric="x", count=1, integer=True, times=b"\1" * 8, values=bytes(8)
                )
                self.apply(command_pb2.Operation(write=command_pb2.WriteReadings(columns=[other])))
            return super().write(operation, deadline_ns=deadline_ns)

    server = Server(Racing())
    assert (await server.write(f"a x=7 {THEN}")).status_code == 204
    assert server.node.readings("a", "x") == [(THEN, 7)]


async def test_without_room_for_new_series_those_that_exist_are_written() -> None:
    server = Server(FakeNode(series_max=1))
    assert (await server.write(f"a x=1 {THEN}")).status_code == 204
    answer = await server.write(f"b x=2 {THEN}\na x=3 {THEN + 1}\nc x=4 {THEN}")
    assert answer.status_code == 400
    assert answer.json()["error"].startswith("partial write: there are 1 series (limit 1)")
    assert answer.json()["error"].endswith("dropped=2")
    assert server.node.readings("a", "x") == [(THEN, 1), (THEN + 1, 3)]


async def test_a_write_does_not_wait_for_a_full_disk() -> None:
    server = Server()
    server.node.failures.append(OutOfSpace("disk full"))
    answer = await server.write("a x=1")
    assert (answer.status_code, answer.text) == (503, "disk full\n")


async def test_a_write_waits_for_the_next_leader() -> None:
    server = Server()
    server.node.failures.extend([NoLeader("no leader"), OutcomeUnknown("who knows"), Overloaded("full")])
    assert (await server.write("a x=1")).status_code == 204
    assert server.node.readings("a", "x") == [(NOW_NS, 1)]


@pytest.mark.parametrize("error", [NoLeader("no majority"), Overloaded("disk full"), OutcomeUnknown("doubt")])
async def test_a_temporary_error_is_not_json(error: Exception, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handler, "STORE_NS", 0)
    server = Server()
    server.node.failures.append(error)
    answer = await server.write("a x=1")
    assert (answer.status_code, answer.text, answer.headers["retry-after"]) == (503, f"{error}\n", "5")
    assert answer.headers["content-type"].startswith("text/plain")


async def test_a_clock_that_was_never_set_stops_lines_without_a_time_only() -> None:
    server = Server()
    server.node.clock_error = NotApplied("this node's clock is not set")
    assert (await server.write("a x=1")).status_code == 503
    assert (await server.write(f"a x=1 {THEN}")).status_code == 204


async def test_an_unknown_precision_is_refused() -> None:
    assert (await Server().write("a x=1", "/write?precision=days")).status_code == 400


def basic(user: str, password: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


@pytest.mark.parametrize(
    ("headers", "query"),
    [
        ({"authorization": "Token secret"}, ""),
        ({"authorization": "Token anna:secret"}, ""),
        ({"authorization": "Bearer secret"}, ""),
        ({"authorization": basic("anna", "secret")}, ""),
        ({"authorization": basic("", "secret")}, ""),
        ({}, "?u=anna&p=secret"),
    ],
)
async def test_a_token_may_stand_where_clients_of_influxdb_put_it(
    headers: dict[str, str], query: str
) -> None:
    server = Server(is_token_required=True)
    server.add_token("secret", write=("a",))
    assert (await server.write("a x=1", f"/write{query}", headers=headers)).status_code == 204


@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"authorization": "Bearer wrong"},
        {"authorization": "Basic %%%"},
        {"cookie": "raftberry_session=secret"},
    ],
)
async def test_without_a_known_token_nothing_is_written(headers: dict[str, str]) -> None:
    server = Server(is_token_required=True)
    server.add_token("secret", write=("*",))
    answer = await server.write("a x=1", headers=headers)
    assert answer.status_code == 401
    assert answer.headers["content-type"].startswith("text/plain")
    assert "www-authenticate" not in answer.headers, "a browser would keep the token"
    assert server.node.operations == []


async def test_a_node_that_is_not_serving_does_not_call_a_token_invalid() -> None:
    server = Server(is_token_required=True)
    server.node.serving = False
    assert (await server.write("a x=1", headers={"authorization": "Token secret"})).status_code == 503


async def test_a_token_writes_its_own_series_only() -> None:
    server = Server(is_token_required=True)
    server.add_token("secret", write=("balcony",))
    headers = {"authorization": "Token secret"}
    answer = await server.write("balcony x=1\nkitchen x=2", headers=headers)
    assert answer.status_code == 400
    assert "may not write kitchen/x" in answer.json()["error"]
    assert list(server.node.state.series_names()) == [("balcony", "x")]
    answer = await server.write("kitchen x=2", headers=headers)
    assert answer.status_code == 403
    assert answer.headers["content-type"].startswith("text/plain")
    answer = await server.write('kitchen x="on"', headers=headers)
    assert (answer.status_code, answer.headers["x-raftberry-left-out"]) == (204, "1")


@pytest.mark.parametrize(
    "more", [{"read": ("a",)}, {"key_read": ("k",)}, {"key_write": ("k",)}, {"is_operator": True}]
)
async def test_without_encryption_a_token_may_write_readings_and_nothing_else(
    more: dict[str, object], caplog: pytest.LogCaptureFixture
) -> None:
    server = Server(is_token_required=True, is_write_only=True)
    server.add_token("small", write=("a",))
    server.add_token("large", write=("a",), **more)
    assert (await server.write("a x=1", headers={"authorization": "Token small"})).status_code == 204
    for _ in range(2):
        answer = await server.write("a x=2", headers={"authorization": "Token large"})
        assert answer.status_code == 403
        assert answer.text.startswith(
            "authorization failed: this port is not encrypted: revoke this token, make one with --write only"
        )
    assert server.node.readings("a", "x") == [(NOW_NS, 1)]
    warnings = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    assert len(warnings) == 1
    assert "revoke name-large" in warnings[0]


async def test_a_rate_limited_client_is_told_to_retry() -> None:
    server = Server(is_token_required=True)
    server.add_token("secret", write=("*",), requests_per_second=1)
    headers = {"authorization": "Token secret"}
    answers = [(await server.write("a x=1", headers=headers)).status_code for _ in range(2)]
    assert answers == [204, 503]


async def test_gzip_is_unpacked_also_in_several_files() -> None:
    server = Server()
    body = gzip.compress(b"a x=1\n") + gzip.compress(b"b x=2\n")
    answer = await server.write(body, headers={"content-encoding": "gzip"})
    assert answer.status_code == 204
    assert list(server.node.state.series_names()) == [("a", "x"), ("b", "x")]


@pytest.mark.parametrize(
    ("body", "encoding"),
    [
        (b"a x=1", "gzip"),
        (gzip.compress(b"a x=1", mtime=0)[:-4], "gzip"),
        (gzip.compress(b"", mtime=0) * (bodies.MEMBERS_MAX + 1), "gzip"),
        (b"a x=1", "br"),
    ],
)
async def test_a_body_that_cannot_be_unpacked_is_refused_whole(body: bytes, encoding: str) -> None:
    server = Server()
    assert (await server.write(body, headers={"content-encoding": encoding})).status_code == 400
    assert server.node.operations == []


@pytest.mark.parametrize("encoding", ["identity", "gzip"])
@pytest.mark.slow
async def test_a_body_has_a_largest_size(encoding: str) -> None:
    server = Server()
    for size, status in ((bodies.BODY_BYTES_MAX, 204), (bodies.BODY_BYTES_MAX + 1, 413)):
        body = b"a x=1\n".ljust(size, b"\n")
        packed = gzip.compress(body) if encoding == "gzip" else body
        answer = await server.write(packed, headers={"content-encoding": encoding})
        assert answer.status_code == status
    assert answer.json()["code"] == "request too large"


@pytest.mark.slow
async def test_a_gzip_bomb_is_not_unpacked() -> None:
    layer = gzip.compress(bytes(100 << 20))
    answer = await Server().write(layer, headers={"content-encoding": "gzip"})
    assert answer.status_code == 413


async def endless() -> AsyncIterator[bytes]:
    while True:
        yield b"\n"
        await asyncio.sleep(0.01)


async def test_a_body_that_never_ends_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bodies, "BODY_S", 0.05)
    room = Bodies()
    with pytest.raises(Overloaded, match="did not come within"):
        async with room.read(Slow(endless())):  # type: ignore[arg-type]
            raise AssertionError
    assert room.is_free


class Slow:
    """The part of a request that bodies.py reads."""

    def __init__(self, parts: AsyncIterator[bytes]) -> None:
        self.headers: dict[str, str] = {}
        self._parts = parts

    def stream(self) -> AsyncIterator[bytes]:
        return self._parts


async def one_part(part: bytes) -> AsyncIterator[bytes]:
    yield part


async def test_bodies_are_bounded_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bodies, "ALL_BODIES_BYTES_MAX", 10)
    room = Bodies()
    async with room.read(Slow(one_part(b"123456"))):  # type: ignore[arg-type]
        with pytest.raises(Overloaded, match="limit 10"):
            async with room.read(Slow(one_part(b"12345"))):  # type: ignore[arg-type]
                raise AssertionError
        async with room.read(Slow(one_part(b"1234"))) as body:  # type: ignore[arg-type]
            assert body == b"1234"
    assert room.is_free


async def test_requests_above_the_limit_wait_and_are_then_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(bodies, "BODIES_MAX", 1)
    monkeypatch.setattr(bodies, "TURN_S", 0.05)
    room = Bodies()
    async with room.read(Slow(one_part(b"1"))):  # type: ignore[arg-type]
        with pytest.raises(Overloaded, match="1 writes are under way"):
            async with room.read(Slow(one_part(b"2"))):  # type: ignore[arg-type]
                raise AssertionError
    async with room.read(Slow(one_part(b"3"))) as body:  # type: ignore[arg-type]
        assert body == b"3"


async def test_bodies_that_arrived_whole_have_the_same_bounds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bodies, "ALL_BODIES_BYTES_MAX", 10)
    monkeypatch.setattr(bodies, "BODIES_MAX", 2)
    monkeypatch.setattr(bodies, "TURN_S", 0)
    room = Bodies()
    async with room.hold(b"123456"):
        with pytest.raises(Overloaded, match="limit 10"):
            await room.hold(b"12345").__aenter__()
        async with room.hold(b"1234"):
            with pytest.raises(Overloaded, match="2 writes are under way"):
                await room.hold(b"").__aenter__()
    assert room.is_free


async def test_a_board_without_a_clock_numbers_its_writes() -> None:
    server = Server()
    headers = {"producer": "balcony-1f", "sequence": "1"}
    for _ in range(2):
        assert (await server.write("balcony x=1", headers=headers)).status_code == 204
    assert server.node.state.reading_count == 1
    assert (await server.write("balcony x=2", headers=headers)).status_code == 400, "another content"
    assert server.node.state.producer_highest("balcony-1f") == 1


@pytest.mark.parametrize(
    ("headers", "body"),
    [
        ({"producer": "p"}, "a x=1"),
        ({"sequence": "1"}, "a x=1"),
        ({"producer": "p", "sequence": "0"}, "a x=1"),
        ({"producer": "p", "sequence": "-1"}, "a x=1"),
        ({"producer": "p", "sequence": "1" * 5_000}, "a x=1"),
        ({"producer": "p*", "sequence": "1"}, "a x=1"),
        ({"producer": "p", "sequence": "1"}, "a x=1\na x=2"),
    ],
)
async def test_a_number_that_cannot_make_a_write_count_once_is_refused(
    headers: dict[str, str], body: str
) -> None:
    server = Server()
    assert (await server.write(body, headers=headers)).status_code == 400
    assert server.node.operations == []


async def test_the_log_quotes_no_line_that_does_not_parse(caplog: pytest.LogCaptureFixture) -> None:
    server = Server()
    assert (await server.write(b"password: hush")).status_code == 400
    assert "a line does not parse" in caplog.text
    assert "hush" not in caplog.text


def test_input_that_was_left_out_is_logged_once_an_hour(caplog: pytest.LogCaptureFixture) -> None:
    left_out = LeftOut()
    for number in range(3):
        left_out.add("http", "text", 2, f'line {number}\n\x1b[31m"text"')
    assert left_out.counts == {("http", "text"): 6}
    [record] = caplog.records
    assert record.getMessage() == "not stored http.text=2 examples='line 0\\n\\x1b[31m\"text\"'"


async def test_influxdb_clients_find_what_they_ask_for() -> None:
    http = Server().http
    assert (await http.get("/ping")).status_code == 204
    assert (await http.head("/ping")).status_code == 204
    assert (await http.get("/ping?verbose=true")).json()["version"].startswith("1.8-raftberry-")
    assert (await http.get("/health")).json()["status"] == "pass"
    assert (await http.get("/ready")).json() == {"status": "ready"}


async def test_every_database_that_a_client_asks_for_exists() -> None:
    http = Server().http
    created = {"results": [{"statement_id": 0}]}
    assert (await http.post("/query", data={"q": 'CREATE DATABASE "glances"'})).json() == created
    assert (await http.post("/query?q=create+database+x")).json() == created
    found = (await http.get("/query", params={"q": "SHOW DATABASES", "db": "glances"})).json()
    assert found["results"][0]["series"][0]["values"] == [["raftberry"], ["glances"]]
    found = (await http.get("/query", params={"q": "show databases;"})).json()
    assert found["results"][0]["series"][0]["values"] == [["raftberry"]]
    assert (await http.get("/query", params={"q": "DROP DATABASE x"})).status_code == 400


async def test_every_answer_names_the_version() -> None:
    server = Server(is_token_required=True)
    for path in ("/ping", "/ping?verbose=true", "/health", "/ready", "/query?q=SHOW+DATABASES", "/query"):
        assert "x-influxdb-version" in (await server.http.get(path)).headers
    assert "x-influxdb-version" in (await server.write("a x=1")).headers


assert appender.RETRY_S < 1, "tests above wait for retries"


async def test_two_spellings_of_a_new_name_are_one_series() -> None:
    server = Server()
    body = f"Tu\u0308r x=1 {THEN}\nT\u00fcr x=2 {THEN + 1}\n"
    assert (await server.write(body)).status_code == 204
    assert list(server.node.state.series_names()) == [("T\u00fcr", "x")]
    assert server.node.readings("T\u00fcr", "x") == [(THEN, 1), (THEN + 1, 2)]
