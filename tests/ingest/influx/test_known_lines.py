"""Bodies of series that exist are written by number, with the same effect as line by line."""

from __future__ import annotations

import random

import pytest

from appliance import features
from appliance.errors import NoLeader, OutcomeUnknown
from appliance.ingest.influx import known_lines
from appliance.state.operations import raise_feature_level
from raftberry.internal.v1 import command_pb2
from tests.ingest.influx.server import Server

THEN = 1_700_000_000
ROOMS = 50


def body(step: int, *, rooms: int = ROOMS) -> str:
    """Return lines with a number, a whole number and a boolean of each room."""
    rng = random.Random(step)
    return "\n".join(
        f"air,room=r{room} warmth={rng.uniform(-5, 5):.2f},fans={rng.randrange(9)}i,open={rng.choice('tf')}"
        f" {THEN + step}"
        for room in range(rooms)
    )


def numbering_server(*, is_token_required: bool = False) -> Server:
    """Return a server whose cluster knows series by number."""
    server = Server(is_token_required=is_token_required)
    server.node.apply(raise_feature_level(features.SERIES_REFS))
    return server


def kinds(server: Server) -> list[str]:
    names = ("write", "write_listed", "write_one")
    return [name for one in server.node.operations for name in names if one.HasField(name)]


async def write(server: Server, text: str, precision: str = "s") -> int:
    return (await server.write(text, f"/write?precision={precision}")).status_code


async def test_the_second_body_is_written_by_number_and_gives_the_same_readings():
    server, plain = numbering_server(), Server()
    for step in range(5):
        assert await write(server, body(step)) == 204
        assert await write(plain, body(step)) == 204
    assert kinds(server) == ["write"] + ["write_listed"] * 4
    assert "write_listed" not in kinds(plain)
    for room in (0, ROOMS - 1):
        for metric in ("air.warmth", "air.fans", "air.open"):
            readings = server.node.readings(f"room=r{room}", metric)
            assert len(readings) == 5
            assert readings == plain.node.readings(f"room=r{room}", metric)


@pytest.mark.parametrize(
    "change",
    [
        lambda text: text.replace("r7 ", "r700 "),
        lambda text: text.replace("warmth", "heat", 1),
        lambda text: text.replace(",open=", " open=", 1),
        lambda text: text.replace("fans=", "fans==", 1),
        lambda text: text.replace("warmth=", "warmth=x", 1),
        lambda text: text.replace("warmth=", "warmth=1_", 1),
        lambda text: text.replace("warmth=", "warmth=9e999", 1),
        lambda text: text.replace(str(THEN + 3), "", 1),
        lambda text: text.replace(str(THEN + 3), "12", 1),
        lambda text: text.replace(str(THEN + 3), "9" * 19, 1),
        lambda text: text.replace("\n", "\n\n", 1),
        lambda text: text.replace("\n", "\n# comment\n", 1),
        lambda text: text.replace("air", " air", 1),
    ],
)
@pytest.mark.slow
async def test_changed_lines_get_the_same_result_as_without_the_cache(change):
    server, plain = numbering_server(), Server()
    for step in range(3):
        await write(server, body(step))
    changed = change(body(3))
    assert changed != body(3)
    answer = await server.write(changed, "/write?precision=s")
    alone = await plain.write(changed, "/write?precision=s")
    assert (answer.status_code, answer.text) == (alone.status_code, alone.text)
    assert kinds(server)[-1] == "write"
    for sensor, metric in plain.node.state.series_names():
        new = [one for one in server.node.readings(sensor, metric) if one[0] >= (THEN + 3) * 10**9]
        assert new == plain.node.readings(sensor, metric)


async def test_a_series_of_whole_numbers_stays_exact_and_refuses_fractions():
    server = numbering_server()
    column = command_pb2.SeriesColumns(
        sensor="room=r0",
        metric="m.x",
        count=1,
        integer=True,
        times=(THEN * 10**9).to_bytes(8, "little"),
        values=bytes(8),
    )
    server.node.apply(command_pb2.Operation(write=command_pb2.WriteReadings(columns=[column])))

    def lines(step: int, first: str) -> str:
        others = "\n".join(f"m,room=r{room} x=1 {THEN + step}" for room in range(1, 20))
        return f"m,room=r0 x={first} {THEN + step}\n{others}"

    for step in range(1, 5):
        assert await write(server, lines(step, f"{2**60 + step}i")) == 204
    assert kinds(server)[-1] == "write_listed"
    assert server.node.readings("room=r0", "m.x")[-1] == ((THEN + 4) * 10**9, 2**60 + 4)
    assert await write(server, lines(5, "0.5")) == 400
    assert await write(server, f"m,room=r0 x=0.5 {THEN + 6}") == 400
    assert await write(server, f"m,room=r0 x={-(2**60) - 1}i {THEN + 6}") == 204
    assert kinds(server)[-1] == "write_one"
    assert server.node.readings("room=r0", "m.x")[-1][1] == -(2**60) - 1


async def test_deleted_series_come_back_under_their_names():
    server = numbering_server()
    for step in range(3):
        await write(server, body(step))
    delete = command_pb2.DeleteMatchingSeries(sensor="*", metric="*")
    server.node.apply(command_pb2.Operation(delete_series=delete))
    assert await write(server, body(3)) == 204
    assert server.node.state.find_series("room=r0", "air.warmth") is not None


@pytest.mark.parametrize("error", [NoLeader("an election"), OutcomeUnknown("the leader died")])
async def test_a_write_that_fails_is_tried_again(error: Exception):
    server = numbering_server()
    for step in range(3):
        await write(server, body(step))
    server.node.failures.append(error)
    assert await write(server, body(3)) == 204
    assert server.node.readings("room=r0", "air.fans")[-1][0] == (THEN + 3) * 10**9


@pytest.mark.slow
async def test_random_bodies_have_the_same_answers_and_readings_as_line_by_line():
    rng = random.Random(0)
    server, plain = numbering_server(), Server()
    for step in range(400):
        lines = rng.sample(body(step, rooms=3).splitlines(), rng.randint(1, 3))
        stamps = rng.choice([[""], [f" {THEN + step}"], [f" {THEN + step}", f" {THEN - step}"]])
        text = "\n".join(line.rpartition(" ")[0] + rng.choice(stamps) for line in lines)
        if step % 3 == 2:
            text = lines[0].partition(",fans")[0] + rng.choice(stamps)
        if step % 2:
            place = rng.randrange(len(text))
            text = text[:place] + rng.choice(' ,=\n\r\t#"\\-_e') + text[place + rng.randrange(2) :]
        outcomes = []
        for one in (server, plain):
            count = len(one.node.operations)
            answer = await one.write(text, "/write?precision=s")
            written = [one.node.named(operation) for operation in one.node.operations[count:]]
            outcomes.append((answer.status_code, answer.text, written))
        assert outcomes[0] == outcomes[1], text
    assert kinds(server).count("write_listed") >= 125
    assert kinds(server).count("write_one") >= 60


@pytest.mark.parametrize("more", ["", '\nsystem uptime="1:02"'])
async def test_a_long_body_becomes_several_lists_also_beside_text(monkeypatch, more: str):
    monkeypatch.setattr("appliance.limits.SERIES_PER_REQUEST_MAX", 600)
    server = numbering_server()
    for step in range(2):
        assert await write(server, body(step, rooms=300) + more) == 204
    assert kinds(server) == ["write", "write", "write_listed", "write_listed"]
    assert server.node.state.reading_count == 1_800
    assert len(server.node.readings("room=r299", "air.open")) == 2


async def test_a_series_that_one_token_wrote_stays_closed_to_another():
    server = numbering_server(is_token_required=True)
    server.add_token("wide", write=("*",))
    server.add_token("narrow", write=("b",))
    for token, status in (("wide", 204), ("wide", 204), ("narrow", 403)):
        assert (await server.write("a x=1", f"/write?p={token}")).status_code == status


async def test_a_line_without_a_time_keeps_its_time_when_it_is_tried_again(monkeypatch):
    server = numbering_server()
    monkeypatch.setattr(server.node, "wall_ns", iter(range(THEN, THEN + 9)).__next__)
    await write(server, "a x=1")
    server.node.failures.append(OutcomeUnknown("the leader died"))
    assert await write(server, "a x=-2") == 204
    assert kinds(server) == ["write", "write_one", "write"]
    assert server.node.readings("a", "x") == [(THEN, 1), (THEN + 1, -2)]


@pytest.mark.parametrize("line", ["a x=-1", "a x=1,y=2"])
async def test_a_sequence_counts_once_when_it_comes_again_by_number(line: str):
    server = numbering_server()
    for _ in range(2):
        assert (await server.write(line, headers={"producer": "p", "sequence": "1"})).status_code == 204
    assert len(set(kinds(server))) == 2
    assert server.node.state.reading_count == line.count("=")


async def test_names_beyond_the_memory_limit_are_read_line_by_line(monkeypatch):
    monkeypatch.setattr(known_lines, "KNOWN_BYTES_MAX", 1_000)
    server = numbering_server()
    for text in (body(0), body(1), body(2, rooms=1)):
        assert await write(server, text) == 204
    assert kinds(server) == ["write", "write", "write_listed"]
