"""The endpoint `/query`: SHOW statements, tokens and refusals."""

from __future__ import annotations

import pytest

from appliance.node.access.tokens import hash_token
from appliance.query.influxql import show
from appliance.query.influxql.handler import QUERIES_AT_ONCE
from appliance.state.access import TokenRecord, token_message
from raftberry.internal.v1 import command_pb2
from tests.query.influxql.server import Server
from tests.state.fakes import write


@pytest.mark.parametrize(
    ("query", "rows"),
    [
        ("SHOW DATABASES", {"databases": [["raftberry"]]}),
        ("SHOW RETENTION POLICIES", {"": [["autogen", "0s", "168h0m0s", 1, True]]}),
        ("SHOW MEASUREMENTS", {"measurements": [["climate"], ["level"]]}),
        ("SHOW MEASUREMENTS LIMIT 1", {"measurements": [["climate"]]}),
        ("SHOW MEASUREMENTS WHERE room = 'south'", {"measurements": [["level"]]}),
        ("SHOW MEASUREMENTS WHERE room = 'west'", {}),
        ("SHOW FIELD KEYS FROM climate", {"climate": [["fans", "integer"], ["temperature", "float"]]}),
        ("SHOW FIELD KEYS FROM level", {"level": [["value", "float"]]}),
        ("SHOW TAG VALUES WITH KEY = room", {"climate": [["room", "north"]], "level": [["room", "south"]]}),
        (
            "SHOW TAG VALUES FROM level WITH KEY IN (room, host)",
            {"level": [["host", "cellar"], ["room", "south"]]},
        ),
        ("CREATE DATABASE home", {}),
    ],
)
async def test_a_statement_shows_what_is_stored(query: str, rows: dict[str, list[list[object]]]) -> None:
    assert await Server().rows(query) == rows


async def test_tag_keys_are_those_of_the_sensors_name() -> None:
    assert ["room"] in (await Server().rows("SHOW TAG KEYS FROM level"))["level"]


async def test_a_form_may_hold_several_statements() -> None:
    answer = await Server().http.post("/query?db=home", data={"q": "SHOW DATABASES; SHOW MEASUREMENTS"})
    assert [result["statement_id"] for result in answer.json()["results"]] == [0, 1]
    assert answer.json()["results"][0]["series"][0]["values"] == [["raftberry"], ["home"]]


async def test_a_token_sees_only_its_series() -> None:
    server = Server(is_token_required=True)
    for name, rights in (("reader", {"read": ("cellar/*",)}), ("writer", {"write": ("*",)})):
        record = TokenRecord(name=name, hash=hash_token(name), **rights)  # type: ignore[arg-type]
        server.node.apply(command_pb2.Operation(create_token=token_message(record)))
    asked = "SHOW MEASUREMENTS"
    assert await server.rows(asked, headers={"Authorization": "Token reader"}) == {
        "measurements": [["level"]]
    }
    assert (await server.ask(asked, headers={"Authorization": "Token writer"})).status_code == 403
    assert (await server.ask(asked)).status_code == 401
    assert (await server.ask(f"SHOW DATABASES; {asked}")).status_code == 401
    assert (await server.ask("SHOW DATABASES")).status_code == 200
    server.node.serving = False
    assert (await server.ask(asked)).status_code == 503


async def test_a_refusal_names_the_reason_and_frees_the_query_slot() -> None:
    server = Server()
    for _ in range(QUERIES_AT_ONCE + 1):
        answer = await server.ask("DROP DATABASE home")
        assert answer.status_code == 400
        assert "SHOW" in answer.json()["error"]
    assert (await server.ask("SHOW TAG VALUES WITH KEY =~ /(/")).status_code == 400
    assert (await server.http.get("/query")).json() == {"error": 'missing required parameter "q"'}
    assert (await server.http.post("/query", data={"q": "x" * 70_000})).status_code == 400
    assert await server.rows("SHOW MEASUREMENTS") == {"measurements": [["climate"], ["level"]]}


async def test_a_long_result_is_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(show, "SORTED_AT_ONCE", 70)
    server = Server()
    for number in range(900):
        server.node.apply(write([1], [1.0], f"s{number % 7}", f"m{number % 600:03}"))
    rows = await server.rows("SHOW MEASUREMENTS WITH MEASUREMENT =~ /^m/")
    assert rows == {"measurements": [[f"m{number:03}"] for number in range(600)]}
