"""The budget of a request to `/query`: what is refused before the work, and what keeps no other client out."""

from __future__ import annotations

import asyncio
import gc
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from unittest.mock import patch
from urllib.parse import urlencode

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from starlette.requests import ClientDisconnect, Request

from appliance.influxql import costs, finding, select, show_rows
from appliance.influxql.engine import texts
from appliance.influxql.engine.slots import QUERIES_AT_ONCE
from appliance.influxql.lexer import StatementError
from appliance.influxql.patterns import WEIGHT_MAX, compile_pattern, weight_of
from appliance.node.budget import Budget, Limit, OverBudget
from appliance.state.operations import delete_series
from appliance.tsdb.index.search import Search
from tests.influxql.server import LINES, Server
from tests.memory_node import NOW_NS

DAY = f"FROM level WHERE time > {NOW_NS} - 1d GROUP BY time(1s)"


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
    server, query: str, reason: str
) -> None:
    assert reason in await server.tables(query)


@pytest.mark.long
@pytest.mark.parametrize("column", ["f{}", "mean(f{})", "non_negative_derivative(last(f{}))"])
async def test_the_largest_answer_fits_in_the_memory(server, column: str) -> None:
    row_count = costs.VALUES_MAX // 10
    for number in range(9):
        values = {k * 10**9: float(k % (7 + number)) for k in range(row_count)}
        await server.node.store("s", f"m.f{number}", values)
    windows = "" if column == "f{}" else f"WHERE time >= 0 AND time < {row_count - 1}s GROUP BY time(1s)"
    answer = await server.ask(f"SELECT {', '.join(map(column.format, range(9)))} FROM m {windows}")
    assert answer.text.count("],[") > row_count - 10, answer.text[:200]


@pytest.mark.slow
async def test_a_subquery_may_have_more_rows_than_an_answer(server) -> None:
    for number in range(4):
        await server.write_ones(f"s{number}", "t", range(100_000))
    inner = "SELECT mean(value) FROM t WHERE time >= 0 AND time < 100000s GROUP BY time(1s), sensor"
    assert await server.rows(f"SELECT sum(mean) FROM ({inner})") == [[0, 400_000]]


async def test_the_statements_of_a_request_share_its_limits(server, monkeypatch) -> None:
    monkeypatch.setattr(select, "RESPONSE_BYTES", Limit(300, "too long"))
    assert await server.rows("SELECT value FROM level;" * 2)
    assert await server.tables("SELECT value FROM level;" * 3) == "too long"


async def test_the_series_of_all_subqueries_count_together(server, monkeypatch) -> None:
    await server.write(LINES)
    monkeypatch.setattr(costs, "SERIES_MAX", 4)
    two_series = "(SELECT v FROM m)"
    assert await server.rows(f"SELECT count(v) FROM {two_series}, {two_series}") == [[0, 10]]
    assert "6 series are meant" in await server.tables(f"SELECT count(v) FROM {', '.join([two_series] * 3)}")
    monkeypatch.setattr(costs, "SERIES_MAX", 1)
    assert "2 series are meant" in await server.tables("SELECT mean(v) FROM m")
    assert await server.rows("SELECT mean(b) FROM m") == [[0, 0.5]]


async def test_the_texts_that_are_sorted_have_a_limit(server, monkeypatch) -> None:
    monkeypatch.setattr(texts, "RANKED_MAX", 2)
    await server.write(LINES)
    assert await server.rows("SELECT mode(s) FROM m") == [[0, "charging slowly"]]
    await server.write('m s="x"')
    assert "more than 2 different texts" in await server.tables("SELECT mode(s) FROM m")


async def test_a_field_of_too_many_measurements_is_refused_in_where(server, monkeypatch) -> None:
    monkeypatch.setattr(show_rows, "WITH_FIELD_MAX", 2)
    await server.write("a,k=v f=1\nb,k=v f=1")
    assert len(await server.tables("SHOW TAG KEYS WHERE f = 'x'")) == 2
    await server.write("c,k=v f=1")
    assert "f is a field of many measurements" in await server.tables("SHOW TAG KEYS WHERE f = 'x'")


async def test_a_refusal_frees_its_turn(server) -> None:
    for _ in range(QUERIES_AT_ONCE + 1):
        assert "DROP" in await server.tables("DROP DATABASE home")
    assert await server.rows("SHOW MEASUREMENTS") == [["level"]]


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
    server, query: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    searches: list[weakref.ref[Search]] = []

    def noted(*arguments) -> Search:
        searches.append(weakref.ref(search := Search(*arguments)))
        return search

    monkeypatch.setattr(finding, "Search", noted)
    # A thread of the pool may still hold its last job, until it takes the next.
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    gc.disable()
    try:
        await server.ask(query)
        await asyncio.to_thread(int)
        assert [search() for search in searches] == [None]
    finally:
        gc.enable()


async def test_a_query_ends_and_frees_its_turn_when_its_client_leaves(
    server,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    reading = asyncio.Event()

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


async def test_answers_that_are_not_read_keep_no_other_query_out(server) -> None:
    for _ in range(QUERIES_AT_ONCE + 1):
        assert (await server.queries.respond(request("SELECT value FROM level", stay))).status_code == 200


async def test_a_client_without_a_token_waits_for_no_turn(server) -> None:
    server = Server(server.node, is_token_required=True)
    for _ in range(QUERIES_AT_ONCE):
        await server.queries._slots._free.acquire()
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


async def test_a_refreshed_panel_takes_one_job_and_sees_changed_series(server) -> None:
    async def total(start_s: int) -> int:
        return (await server.rows(f"SELECT sum(value) FROM panel WHERE time >= {start_s}s"))[0][1]

    await server.write_ones("a", "panel", range(1, 10))
    assert await total(1) == 9
    with patch.object(Budget, "in_thread", autospec=True, side_effect=Budget.in_thread) as in_thread:
        assert (await total(2), in_thread.call_count) == (8, 1)
    await server.write_ones("b", "panel", [5])
    assert await total(2) == 9
    await server.node.commit(delete_series("a", "panel"))
    assert await total(2) == 1
    await server.node.commit(delete_series("b", "panel"))
    assert await server.tables("SELECT sum(value) FROM panel") == []


async def test_a_small_query_has_its_usual_answer_while_all_slots_are_taken(server, monkeypatch) -> None:
    monkeypatch.setattr("appliance.influxql.engine.slots.ADMISSION_RUN_S", 60)
    usual = await server.rows("SELECT count(value) FROM level")
    for _ in range(QUERIES_AT_ONCE):
        await server.queries._slots._free.acquire()
    assert await server.rows("SELECT count(value) FROM level") == usual
