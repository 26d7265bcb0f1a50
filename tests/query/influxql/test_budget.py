"""The budget of a request to `/query`: what is refused before the work, and what keeps no other client out."""

from __future__ import annotations

import asyncio
import gc
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from urllib.parse import urlencode

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from starlette.requests import ClientDisconnect, Request

from appliance.limits import MIB
from appliance.node.budget import Budget, Limit, OverBudget
from appliance.query.influxql import costs, finding, select, stored
from appliance.query.influxql.handler import QUERIES_AT_ONCE
from appliance.query.influxql.lexer import StatementError
from appliance.query.influxql.patterns import WEIGHT_MAX, compile_pattern, weight_of
from appliance.tsdb.index.search import Search
from tests.ingest.fake_node import NOW_NS
from tests.query.influxql.server import Server, count_readings
from tests.state.fakes import write

DAY = f"FROM level WHERE time > {NOW_NS} - 1d GROUP BY time(1s)"


def server_with_reading(**options: bool) -> Server:
    server = Server(**options)
    server.node.apply(write([NOW_NS], [1.0], "cellar/room=south", "level"))
    return server


def request(query: str, receive) -> Request:
    scope = {"type": "http", "method": "GET", "headers": [], "query_string": urlencode({"q": query}).encode()}
    return Request(scope, receive)


async def stay():
    await asyncio.Event().wait()


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        (f"SELECT count(value){'*1' * 300} {DAY}", "computes more than"),
        (f"SELECT {'mean(value),' * 200}max(value) {DAY}", "1000000 values"),
        (
            f"SELECT {','.join(f'percentile(value, {50 + k / 9})' for k in range(200))} {DAY}",
            "1000000 values",
        ),
        (f"SELECT max(max) FROM (SELECT {'max(value),' * 200}min(value) {DAY} fill(0))", "MiB of memory"),
        (r"SELECT value FROM /\pL{200}/", "too large"),
        (
            "SELECT value FROM level WHERE " + " OR ".join(rf"a =~ /\pL{{20}}{n}/" for n in range(6)),
            "too many or too large",
        ),
    ],
)
async def test_a_request_beyond_its_budget_is_refused_and_leaves_no_memory_taken(
    query: str, reason: str
) -> None:
    server = server_with_reading()
    answer = await server.ask(query)
    assert (answer.status_code, reason in answer.json()["error"]) == (400, True)
    assert server.queries._memory.used_bytes == 0


@pytest.mark.parametrize("column", ["f{}", "mean(f{})", "non_negative_derivative(last(f{}))"])
async def test_the_largest_answer_fits_in_the_memory(column: str) -> None:
    server = Server()
    times = list(range(0, costs.ROWS_MAX * 10**9, 10**9))
    for number in range(9):
        server.node.apply(
            write(times, [float(k % (7 + number)) for k in range(len(times))], "s", f"m.f{number}")
        )
    windows = "" if column == "f{}" else f"WHERE time >= 0 AND time < {costs.ROWS_MAX - 1}s GROUP BY time(1s)"
    query = f"SELECT {', '.join(map(column.format, range(9)))} FROM m {windows}"
    answer = await server.http.get("/query", params={"q": query, "epoch": "s"})
    assert answer.text.count("],[") > costs.ROWS_MAX - 10, answer.text[:200]


@pytest.mark.parametrize(
    "query",
    [
        "SELECT median(value) FROM level WHERE room =~ /s/ GROUP BY *",
        f"SELECT count(value){'*1' * 300} {DAY}",
        "SHOW TAG VALUES WITH KEY =~ /./",
    ],
    ids=["answered", "refused", "shown"],
)
async def test_a_query_frees_its_search_without_the_garbage_collector(
    query: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    searches: list[weakref.ref[Search]] = []

    def noted(*arguments) -> Search:
        searches.append(weakref.ref(search := Search(*arguments)))
        return search

    monkeypatch.setattr(finding, "Search", noted)
    server = server_with_reading()
    # A thread of the pool may still hold its last job, until it takes the next.
    with ThreadPoolExecutor(1) as pool:
        asyncio.get_running_loop().set_default_executor(pool)
        gc.disable()
        try:
            await server.ask(query)
            await asyncio.to_thread(int)
            assert [search() for search in searches] == [None]
        finally:
            gc.enable()


async def test_a_subquery_may_have_more_rows_than_an_answer() -> None:
    server = Server()
    for number in range(4):
        server.node.apply(write(list(range(0, 10**14, 10**9)), [1.0] * 10**5, f"s{number}", "t"))
    inner = "SELECT mean(value) FROM t WHERE time >= 0 AND time < 100000s GROUP BY time(1s), sensor"
    assert (await server.rows(f"SELECT sum(mean) FROM ({inner})"))["t"][0][1] == 400_000


async def test_the_statements_of_a_request_share_its_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(select, "RESPONSE_BYTES", Limit(300, "too long"))
    server = Server()
    assert (await server.ask("SELECT value FROM level;" * 2)).status_code == 200
    assert (await server.ask("SELECT value FROM level;" * 3)).json() == {"error": "too long"}


async def test_too_many_readings_are_refused_before_all_are_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(costs, "ROWS_MAX", 5)
    server = Server()
    for sensor in "ab":
        server.node.apply(write([1, 2, 3], [1.0] * 3, sensor, "t"))
    assert len((await server.rows("SELECT value FROM t LIMIT 5"))["t"]) == 5
    assert (await server.ask("SELECT value FROM t LIMIT 6")).status_code == 400
    server.node.apply(write(list(range(4, 1_000)), [1.0] * 996, "a", "t"))
    monkeypatch.setattr(stored, "BATCH_READINGS", 10)
    counts = count_readings(monkeypatch)
    assert (await server.ask("SELECT value FROM t WHERE time < 900")).status_code == 400
    assert len(counts) < 20


async def test_a_window_that_cannot_be_merged_is_refused_before_it_fills_the_memory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(costs, "MEMORY_BYTES", MIB)
    monkeypatch.setattr(stored, "BATCH_READINGS", 1_000)
    server = Server()
    server.node.apply(write(list(range(30_000)), [1.0] * 30_000, "a", "t"))
    assert (await server.ask("SELECT median(value) FROM t WHERE time < 10000")).status_code == 200
    counts = count_readings(monkeypatch)
    assert (await server.ask("SELECT median(value) FROM t")).status_code == 400
    assert sum(count for count in counts if count <= stored.BATCH_READINGS) < 20_000


@pytest.mark.parametrize(("order", "times"), [("ASC", [1, 2, 2]), ("DESC", [18, 17, 17])])
async def test_a_limit_holds_across_series_and_batches(
    order: str, times: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stored, "BATCH_READINGS", 12)
    server = Server()
    for number in (5, 1, 9, 3, 7, 2, 8, 4, 6):
        server.node.apply(write(list(range(number, number + 10)), [1.0] * 10, f"s{number * 7 % 10}", "t"))
    answer = await server.http.get(
        "/query", params={"q": f"SELECT value FROM t ORDER BY time {order} LIMIT 3", "epoch": "ns"}
    )
    assert [row[0] for row in answer.json()["results"][0]["series"][0]["values"]] == times


async def test_a_query_ends_and_frees_its_turn_when_its_client_leaves(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    server, reading = Server(), asyncio.Event()

    @asynccontextmanager
    async def endless():
        reading.set()
        yield await stay()

    async def leave():
        await reading.wait()
        return {"type": "http.disconnect"}

    monkeypatch.setattr(server.node, "open_store", endless)
    for _ in range(QUERIES_AT_ONCE + 1):
        reading.clear()
        with pytest.raises(ClientDisconnect):
            await server.queries.respond(request("SELECT value FROM level", leave))


async def test_answers_that_are_not_read_keep_no_other_query_out() -> None:
    server = Server()
    for _ in range(QUERIES_AT_ONCE + 1):
        assert (await server.queries.respond(request("SELECT value FROM level", stay))).status_code == 200


async def test_a_client_without_a_token_waits_for_no_turn() -> None:
    server = Server(is_token_required=True)
    for _ in range(QUERIES_AT_ONCE):
        await server.queries._turns.acquire()
    assert (await server.ask("SHOW DATABASES")).status_code == 200
    assert (await server.ask("SHOW DATABASES;" * 100)).status_code == 401
    assert (await server.ask("SHOW MEASUREMENTS")).status_code == 401


@pytest.mark.parametrize(
    ("pattern", "text"),
    [
        (r"^\d{1,3}(\.\d{1,3}){3}$", "192.168.1.20"),
        (r"^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$", "123e4567-e89b-12d3-a456-426614174000"),
        (r"(?i)^\pL+ \p{Greek}{1,8}$", "Küche αβ"),
        (r"^.{1,200}$", "ä" * 200),
        (r"^[[:alpha:]]\W\S\Q(\E$", "a-b("),
        ("(?i)^(" + "|".join(f"küche\\.{number}" for number in range(4_000)) + ")$", "KÜCHE.3999"),
    ],
    ids=lambda value: value[:20],
)
def test_patterns_of_real_dashboards_are_within_the_budget(pattern: str, text: str) -> None:
    assert compile_pattern(pattern, Budget())(text)


@pytest.mark.parametrize(
    "pattern",
    [
        r"\pL{200}",
        r"[\pL]{200}",
        r"(\pL\Q(\E){200}",
        r"\pL(?i){200}",
        "a?" * 3_000,
        "(?:a?b?c?){1000}",
        "[[:" * 3_000,
    ],
    ids=lambda value: value[:20],
)
def test_patterns_that_compile_slowly_weigh_too_much(pattern: str) -> None:
    assert weight_of(pattern) > WEIGHT_MAX


@settings(max_examples=200)
@given(st.text(r"()[]{}\|?*+.,^:-019apLQEx", max_size=30))
def test_any_text_is_compiled_or_refused(pattern: str) -> None:
    try:
        assert compile_pattern(pattern, Budget())("a") in (True, False)
    except (StatementError, OverBudget) as error:
        assert "refused" in str(error)
