"""From lines to batches: their order, value types, texts and origins, with cold and warm caches."""

import random
from unittest.mock import Mock

import pytest

from appliance.errors import NoLeader, OutcomeUnknown
from appliance.ingest.influx.handler import LineCache
from appliance.ingest.influx.vocabulary import Vocabulary
from appliance.ingest.series_lookup import SWITCHES_MAX
from appliance.limits import CLOCK_AGREEMENT_NS
from appliance.names.origins import FieldType, Origin
from appliance.tsdb.encoding.batch_codec import decode_batch
from tests.ingest.influx import generated_bodies
from tests.ingest.line_port import THEN, LinePort, line_port
from tests.memory_node import NOW_NS


def before_the_next_write(node, act):
    """Let another client get its write in after a batch was built, as at a follower that lags."""

    async def write_after(*arguments, **options):
        del node.write
        await act()
        return await node.write(*arguments, **options)

    node.write = write_after


async def test_a_body_is_one_batch_in_the_order_of_its_lines(port):
    await port.write("a x=0\nb x=0")
    await port.write(f'a x=1 {THEN + 1}\nnew x=2,t="on"\nb  x=3\na x=4 {THEN}\n' * 100)
    [_, operation] = port.node.operations
    batch = decode_batch(operation.write_batch).batch
    # The 0 is the place of the text.
    assert batch.bits.view(float).tolist() == [1, 2, 0, 3, 4] * 100
    assert batch.series.tolist() == [*batch.series[:4], batch.series[0]] * 100
    assert (len(operation.write_batch.names), operation.write_batch.texts) == (2, [b"on"])


async def outcome_of(port, body):
    """Return the answer to a write with all numbers afterwards, and all texts."""
    answer = await port.write(body)
    chunks = await port.node.chunks("*", "*")
    numbers, texts = (
        [
            (one.sensor, one.metric, one.times.tolist(), one.values.tolist())
            for one in chunks
            if one.is_text == is_text
        ]
        for is_text in (False, True)
    )
    return (answer.status_code, answer.text, repr(numbers)), texts


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "count"), [(0, 10), *(pytest.param(seed, 80, marks=pytest.mark.long) for seed in range(2))]
)
async def test_caches_change_no_answer_and_no_number(seed, count):
    rng = random.Random(seed)
    async with line_port() as warm, line_port() as cold:
        for port in (warm, cold):
            await port.node.store("a", "x", {1: 0})
        for _ in range(count):
            body = generated_bodies.body(rng, 1, rng.choice([1, 1, 5, 60]))
            cold.writing._cache = LineCache()
            expected = await outcome_of(warm, body)
            assert await outcome_of(cold, body) == expected, body


async def test_a_write_adapts_to_a_series_that_became_one_of_integers_meanwhile(port):
    before_the_next_write(port.node, lambda: port.node.store("a", "x", {1: 0}))
    assert (await port.write(f"a x=7 {THEN}")).status_code == 204
    assert repr(await port.node.readings("a", "x")) == repr({1: 0, THEN: 7})


@pytest.mark.parametrize(
    ("text", "is_rounded"),
    [
        (f"{2**53 - 1}i", False), (f"{2**53}i", False), (f"{2**53 + 1}i", True), (f"{-(2**53) - 1}i", True),
        (f"{2**60}i", False), (f"{-(2**63)}i", False), (f"{2**63 - 1}i", True), (f"{2**63}u", False),
        (f"{2**64 - 1}u", True),
    ],
)  # fmt: skip
@pytest.mark.slow
async def test_an_integer_that_a_series_of_floats_rounds_is_named(port, text, is_rounded, caplog):
    for _ in range(3):
        answer = await port.write(f"a x={text}")
        assert answer.status_code == 204
        assert answer.headers.get("x-raftberry-rounded") == ("1" if is_rounded else None)
    assert await port.node.readings("a", "x") == {NOW_NS: float(int(text[:-1]))}
    assert port.tallies.left_out.counts["http", "rounded"] == 3 * is_rounded
    assert (f"a/x holds floats, which round {text[:-1]}" in caplog.text) == is_rounded


@pytest.mark.parametrize("error", [NoLeader("an election"), OutcomeUnknown("the leader died")])
@pytest.mark.parametrize("line", ["a x={}", "a x={},y=1"])
async def test_a_line_without_a_time_keeps_its_time_when_it_is_tried_again(port, line, error):
    node = port.node
    # The clock goes on with each write, and with the try that fails.
    node.wall_ns = lambda: THEN + 10 * len(node.operations) - len(node.write_errors)
    for number, errors in enumerate([[], [], [error]]):
        node.write_errors += errors
        assert (await port.write(line.format(number))).status_code == 204
    assert await node.readings("a", "x") == {THEN: 0, THEN + 10: 1, THEN + 19: 2}


@pytest.mark.parametrize(
    ("line", "lead_ns", "status"),
    [
        ("a x=1", CLOCK_AGREEMENT_NS, 204),
        ("a x=1", CLOCK_AGREEMENT_NS + 1, 503),
        (f"a x=1 {THEN}", 10**16, 204),
    ],
)
async def test_a_line_that_was_dated_ahead_is_not_tried_again(port, line, lead_ns, status):
    port.node.write_errors.append(NoLeader("no leader"))
    port.node.wall_ns = lambda: NOW_NS + lead_ns * len(port.node.write_errors)
    assert (await port.write(line)).status_code == status
    assert (port.node.state.find_series("a", "x") is None) is (status == 503)


@pytest.mark.parametrize("line", ["a x=-1", "a x=1i,y=2", 'a x=1,t="on"\na t="off"'])
async def test_a_sequence_counts_once_when_its_series_have_become_known(line):
    counts = set()
    async with line_port() as port:
        for _ in range(3):
            assert (await port.write(line, producer="p", sequence="1")).status_code == 204
            counts.add(port.node.state.reading_count)
            port.node.pass_time(1_000)
        assert port.node.state.producer_highest("p") == 1
    assert len(counts) == 1


async def test_without_room_for_new_series_those_that_exist_are_written():
    async with line_port(series_max=1) as port:
        assert (await port.write(f"a x=1 {THEN}")).status_code == 204
        answer = await port.write(f"b x=2 {THEN}\na x=3 {THEN + 1}\nc x=4 {THEN}")
        assert answer.status_code == 400
        assert answer.json()["error"].startswith("partial write: there are 1 series (limit 1)")
        assert answer.json()["error"].endswith("dropped=2")
        assert await port.node.readings("a", "x") == {THEN: 1, THEN + 1: 3}


async def test_the_limit_on_series_of_text_refuses_no_number():
    async with line_port(series_max=2) as port:
        await port.write('a s="x",t="x"')
        answer = await port.write(f'a u="y",n=1,t="y" {THEN}')
        assert (answer.status_code, answer.headers["x-raftberry-left-out"]) == (400, "1")
        assert (await port.node.readings("a", "n"), await port.texts("a", "t")) == ({THEN: 1}, ["y", "x"])


async def test_the_limit_on_series_of_numbers_refuses_no_text():
    async with line_port(series_max=2) as port:
        await port.write("a x=1,y=1")
        assert (await port.write('a z=1,t="on"')).json()["error"].endswith("dropped=1")
        assert await port.texts("a", "t") == ["on"]


async def test_text_and_origins_are_stored():
    line = 'climate,room=hall mode="heat",target=21i'
    async with line_port() as port:
        assert "x-raftberry-left-out" not in (await port.write(line)).headers
        for field, kind in (("target", FieldType.INTEGER), ("mode", FieldType.STRING)):
            series = port.node.state.find_series("room=hall", f"climate.{field}", is_text=field == "mode")
            assert series.origins == [Origin("climate", (("room", "hall"),), field, kind)]


async def test_each_origin_is_sent_once(port):
    for _ in range(3):
        await port.write("kitchen t=1\nt,sensor=kitchen value=t\nm,b=x\\ y,a=1 f\\,=1u\n" * 3)
    assert [len(operation.write_batch.origins) for operation in port.node.operations] == [7, 0, 0]


async def test_a_series_is_looked_up_once(port, monkeypatch):
    await port.write('a x=1,t="on"\nb,k=v y=1i')
    monkeypatch.setattr(Vocabulary, "describe", Mock(side_effect=AssertionError))
    assert (await port.write('b,k=v y=2i\na t="off"\na x=2')).status_code == 204
    assert (await port.write("a x=3\n" * 1_000)).status_code == 204


def plug(areas, more=""):
    return "\n".join(f"W,area={area},domain=sensor,entity_id=plug value=1{more}" for area in areas)


def area_of(node):
    [origin] = node.state.find_series("sensor.plug", "W").origins
    return dict(origin.tags)["area"]


@pytest.mark.slow
@pytest.mark.parametrize("count", [40, pytest.param(200, marks=pytest.mark.long)])
@pytest.mark.parametrize("node_count", [1, 2])
async def test_home_assistants_further_tags_are_those_of_the_newest_line(port, node_count, count):
    rng = random.Random(2)
    ports = [LinePort(port.node) for _ in range(node_count)]
    for _ in range(count):
        areas = "".join(rng.choices("AAAABC", k=rng.choice([1, 1, 3, 5])))
        await rng.choice(ports).write(plug(areas))
        assert area_of(port.node) == areas[-1]


@pytest.mark.parametrize(
    "areas",
    [
        "ABABA",
        "AB" * 500,
        "AB" * 500 + "CA",
        "".join(map(chr, range(256, 500))),
        pytest.param("".join(map(chr, range(256, 4_000))), marks=pytest.mark.long),
    ],
    ids=len,
)
async def test_tags_that_keep_changing_within_a_body_are_noticed(port, areas):
    await port.write(plug(areas))
    assert area_of(port.node) == areas[-1]
    assert port.node.state.origins.last_changing.times
    sent = [origin for operation in port.node.operations for origin in operation.write_batch.origins]
    assert len(sent) <= SWITCHES_MAX + len(set(areas))


@pytest.mark.parametrize("more", ["", ",n=2", ',t="on"'])
async def test_a_follower_that_lags_still_gives_a_series_the_newest_tags(port, more):
    for _ in range(3):
        await port.write(plug("A", more))
    before_the_next_write(port.node, lambda: LinePort(port.node).write(plug("B", more)))
    assert (await port.write(plug("A", more))).status_code == 204
    assert area_of(port.node) == "A"
