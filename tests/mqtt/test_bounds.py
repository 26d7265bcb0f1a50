"""The limits of a message, and its cost in CPU time and memory: long, deep, wide, repeated and nearly valid."""

from __future__ import annotations

import gc
import json
import tracemalloc
from collections.abc import Callable
from contextlib import suppress

import pytest

from appliance.limits import BROKER_PACKET_BYTES_MAX
from appliance.mqtt.messages.item_labels import KnownLabels
from appliance.mqtt.messages.large_messages import SMALL_VALUES_MAX, VALUES_MAX
from appliance.mqtt.messages.leaves import PATH_CHARACTERS_MAX
from appliance.mqtt.messages.parsed import MessageRefused
from appliance.mqtt.messages.reader import MessageReader, read_message
from appliance.mqtt.messages.topics import Filters
from appliance.state.settings.topic_keys import TopicKeys
from benchmarks.harness.cpu_stopwatch import CpuStopwatch
from tests.memory_node import NOW_NS

SIZE = BROKER_PACKET_BYTES_MAX - 100
STEP_S_MAX = 0.2
"""Decoding the JSON is one step."""


def fields(count: int, pattern: str = "f{}=1") -> str:
    return ",".join(map(pattern.format, range(count)))


PAYLOADS: dict[str, Callable[[int], str]] = {
    "digits and a letter": lambda size: "0" * size + "f",
    "digits and a letter in JSON": lambda size: json.dumps({"raw": "0" * size + "ff"}),
    "one long number": lambda size: '{"time":' + "1" * size + "}",
    "a long number among short ones": lambda size: "[" + "1," * (size // 2 - 10) + "1" * 18 + "]",
    "integers of four digits": lambda size: "[" + "1000," * (size // 5 - 1) + "1]",
    "negative zeros": lambda size: "[" + "-0," * (size // 3 - 1) + "1]",
    "a time with spaces": lambda size: json.dumps({"time": "2026-01-05" + " " * size + "x"}),
    "a long key and a long list": lambda size: json.dumps({"k" * (size // 2): [1] * (size // 6)}),
    "a long key and much text": lambda size: json.dumps({"k" * (size // 20): ["x"] * (size // 6)}),
    "a key that needs escapes": lambda size: json.dumps({"*" * (size // 20): [1] * VALUES_MAX}),
    "a long key of digits": lambda size: json.dumps(
        {"1" * (size // 20): dict.fromkeys(range(VALUES_MAX), 1)}
    ),
    "deep objects": lambda size: '{"a":' * (size // 6) + "1" + "}" * (size // 6),
    "deep lists": lambda size: "[" * (size // 2) + "]" * (size // 2),
    "many deep lists": lambda size: "[" + ("[" * 300 + "]" * 300 + ",") * (size // 601) + "1]",
    "empty objects": lambda size: "[" + "{}," * (size // 3) + "1]",
    "named items": lambda size: "[" + fields(size // 22, '{{"n":"a{}","v":1}}') + "]",
    "rows": lambda size: "[" + fields(size // 28, '{{"t":17676{:05},"a":1}}') + "]",
    "labelled items": lambda size: "[" + fields(size // 22, '{{"k":"a{}","v":1}}') + "]",
    "items with many texts": lambda size: (
        "[" + ('{"v":1,"in":{' + fields(900, '"{}":"x"') + "}},") * (size // 9_000) + "1]"
    ),
    "many identifiers": lambda size: "{" + '"mac":"x",' * (size // 10) + '"t":1}',
    "items of one name": lambda size: "[" + '{"n":"a","v":1},' * (size // 16) + "1]",
    "nested named items": lambda size: (
        "[" + ('{"n":"a","v":[' * 200 + "]}" * 200 + ",") * (size // 3201) + "1]"
    ),
    "one key many times": lambda size: "{" + '"":"x",' * (size // 7) + '"model":"m","id":1,"mic":1}',
    "bare words": lambda size: "[" + "x," * (size // 2) + "x]",
    "open quotes": lambda size: '{"a' + '\\"' * (size // 2),
    "punctuation": lambda size: "{" + ":" * size,
    "collectd": lambda size: "1767607199" + ":1" * (size // 2),
    "nearly collectd": lambda size: "1767607199" + ":1" * (size // 2) + " x",
    "Domoticz": lambda size: json.dumps({"idx": 1, "svalue": "1;" * (size // 2)}),
    "nearly a line": lambda size: "a" + ",b" * (size // 2),
    "nearly a line with escapes": lambda size: "a\\," * (size // 6) + ", " + "b\\ " * (size // 6),
    "many lines": lambda size: "a b=1\n" * (size // 6),
    "broken lines": lambda size: "a b=1\n" + "a\n" * (size // 2),
    "lines of text": lambda size: 'a b=""\n' * (size // 7),
    "many fields": lambda size: "a " + fields(size // 10),
    "a long tag and many fields": lambda size: "a,t=" + "*" * (size // 16) + " " + fields(size // 130),
    "a tag that needs escapes": lambda size: "a,t=" + "*" * size + " f=1",
    "a field that needs escapes": lambda size: "a b=1\na " + "*" * size + "=1",
}
TOPICS: dict[str, Callable[[int], str]] = {
    "many levels": lambda size: "/" * (size // 16),
    "levels that resemble commands": lambda size: "/set/a" * (size // 100) + "/x",
    "levels that resemble openWB's": lambda size: "a/set" + "/get" * (size // 70) + "/x/y",
    "escapes": lambda size: "*" * (size // 16),
    "too long": lambda size: "*" * size,
}
SHAPES = {
    "events of a Shelly": lambda size: (
        "s/events/rpc",
        json.dumps({"params": {"events": [{"data": {"address": "a", "t": 1}}] * (size // 40)}}),
    ),
    "one large event of a Shelly": lambda size: (
        "s/events/rpc",
        '{"params":{"events":[{"data":{"address":"a",' + fields(size // 10, '"{}":1') + "}}]}}",
    ),
    **{name: lambda size, make=make: ("a/b", make(size)) for name, make in PAYLOADS.items()},
    **{
        f"topic: {name}": lambda size, make=make: (make(size), "{" + fields(VALUES_MAX, '"id{}":1') + "}")
        for name, make in TOPICS.items()
    },
}

SAMPLE = {
    "a long key and a long list",
    "deep objects",
    "open quotes",
    "many lines",
    "nearly collectd",
    "topic: escapes",
}
MARKED_SHAPES = [
    pytest.param(each, marks=pytest.mark.slow if each in SAMPLE else pytest.mark.long) for each in SHAPES
]


def step_costs(topic: str, payload: str, keys: TopicKeys | None = None) -> list[float]:
    """Return the CPU time of each step in seconds."""
    reader = MessageReader(
        topic, payload.encode(), NOW_NS, Filters(["#"]), lambda *_: False, keys=keys, labels=KnownLabels()
    )
    costs = []
    gc.disable()
    try:
        stopwatch = CpuStopwatch()
        with suppress(MessageRefused):
            for _ in reader.read():
                costs.append(stopwatch.lap_s())
        return [*costs, stopwatch.lap_s()]
    finally:
        gc.enable()


@pytest.mark.parametrize("shape", MARKED_SHAPES)
def test_steps_are_short_and_the_cost_is_linear(shape: str) -> None:
    large = [step_costs(*SHAPES[shape](SIZE)) for _ in range(2)]
    small = step_costs(*SHAPES[shape](SIZE // 10))
    assert min(map(max, large)) < STEP_S_MAX
    assert min(map(sum, large)) < 40 * sum(small) + STEP_S_MAX


@pytest.mark.long
@pytest.mark.parametrize(
    "shape", ["deep objects", "empty objects", "many identifiers", "items with many texts"]
)
def test_steps_are_short_with_declared_keys(shape: str) -> None:
    keys = TopicKeys("#", ("mac", "in.7"), "at")
    assert min(max(step_costs(*SHAPES[shape](SIZE), keys)) for _ in range(2)) < STEP_S_MAX


@pytest.mark.parametrize("shape", MARKED_SHAPES)
def test_a_message_takes_little_memory(shape: str) -> None:
    topic, payload = SHAPES[shape](SIZE // 16)
    tracemalloc.start()
    try:
        with suppress(MessageRefused):
            read_message(topic, payload.encode(), NOW_NS)
        assert tracemalloc.get_traced_memory()[1] < 8 << 20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("make", "limit"),
    [
        (lambda count: ("a/b", "1".rjust(count)), BROKER_PACKET_BYTES_MAX),
        (lambda count: ("a/b", json.dumps([1] * count)), SMALL_VALUES_MAX),
        (lambda count: ("a/b", "{" + fields(count, '"{}":1') + "}"), VALUES_MAX),
        (lambda count: ("a/b", "a " + fields(count)), VALUES_MAX),
        (lambda count: ("a/b", "a b=1\n" * count), VALUES_MAX),
        (lambda count: ("t" * count, "1"), PATH_CHARACTERS_MAX),
        (lambda count: ("a/b", json.dumps({"a": {"k" * (count - 2): 1}})), PATH_CHARACTERS_MAX),
    ],
)
def test_a_message_is_refused_only_above_a_limit(make: Callable[[int], tuple[str, str]], limit: int) -> None:
    for count in (limit - 1, limit):
        topic, payload = make(count)
        assert read_message(topic, payload.encode(), NOW_NS).values
    topic, payload = make(limit + 1)
    with pytest.raises(MessageRefused, match=f"more than {limit} "):
        read_message(topic, payload.encode(), NOW_NS)


@pytest.mark.parametrize(
    ("topic", "payload", "reason"), [("", b"1", "UTF-8"), ("a", b"[" * 30_000, "too deeply")]
)
def test_a_message_that_cannot_be_read_is_refused(topic: str, payload: bytes, reason: str) -> None:
    with pytest.raises(MessageRefused, match=reason):
        read_message(topic, payload, NOW_NS)
