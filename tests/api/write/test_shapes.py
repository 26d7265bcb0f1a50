"""A request becomes the same batch in any shape and encoding, whichever way it is read."""

from __future__ import annotations

import random

import pytest

from appliance import limits
from appliance.api.watch_messages import WantedSeries, WatchMessages
from appliance.api.write import known_requests, layout
from appliance.api.write import request as write_request
from appliance.errors import ConditionFailed, InvalidArgument, NotApplied, PermissionDenied
from appliance.node.access.access import EVERYONE
from appliance.node.reads.watches import AppliedEffects
from appliance.state.operations import delete_series, set_series, write_readings
from appliance.times.time_slice import finish
from appliance.tsdb.encoding.series_keys import key_of, text_key
from raftberry.internal.v1.command_pb2 import DeleteReadings, Operation
from raftberry.v1.reading_pb2 import Readings, WatchResponse, WriteRequest
from tests.api.write.writing import (
    NOW,
    WritingNode,
    delimited,
    random_readings,
    request_of,
    rows_of,
    unusually,
)
from tests.state.fakes import columns

MANY = 2 * layout.ELEMENTS_MIN


def single(number, value=1.0, **fields):
    return Readings(
        **{"sensor": f"s{number}", "metric": "m", "time_unix_nano": [5], "value": [value]} | fields
    )


def gateway(value=1.0, count=MANY):
    return [single(number, value) for number in range(count)]


def texts(*values, sensor="door"):
    return Readings(sensor=sensor, metric="m", time_unix_nano=range(len(values)), text_value=values)


def written_rows(node, raw):
    index = node.write(raw).index
    told = WatchMessages().of(
        AppliedEffects(index, node.effects(index)), WantedSeries(lambda *_: True, True, "")
    )
    return rows_of([one for message in told for one in WatchResponse.FromString(message).readings])


def outcome(node, raw):
    try:
        return node.convert(raw)
    except NotApplied as error:
        return type(error), str(error)


class Token:
    """A caller that may write all sensors but one. It records what it is asked."""

    is_limited = True
    name = "token"

    def __init__(self, denied=""):
        self.denied = denied
        self.asked = []

    def check_write(self, sensor, _metric):
        self.asked.append(sensor)
        if sensor == self.denied:
            raise PermissionDenied(sensor)


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 3, 200])
@pytest.mark.parametrize("unusual_share", [0, 0.1, 1])
def test_the_readings_arrive_in_their_order(count, unusual_share):
    rng, node = random.Random(count), WritingNode()
    for _ in range(max(4, 100 // count)):
        elements = random_readings(rng, count)
        raw = b"".join(
            unusually(rng, one) if rng.random() < unusual_share else request_of(one) for one in elements
        )
        assert written_rows(node, raw) == rows_of(elements)


def test_many_elements_of_any_form_are_not_read_one_by_one(monkeypatch):
    rng = random.Random(1)
    elements = random_readings(rng, 300)
    monkeypatch.delattr(write_request, "read_elements")
    raw = b"".join(unusually(rng, one) if rng.random() < 0.3 else request_of(one) for one in elements)
    assert written_rows(WritingNode(), raw) == rows_of(elements)


@pytest.mark.slow
@pytest.mark.parametrize(("count", "new_count"), [(1, 0), (3, 0), (MANY, 5)])
def test_a_damaged_request_has_the_outcome_of_reading_it_one_by_one(monkeypatch, count, new_count):
    rng, node = random.Random(count), WritingNode()
    candidates = random_readings(rng, 10 * MANY, has_text=new_count > 0)
    elements = [one for one in candidates if one.ByteSize() < 70 and one.time_unix_nano][:count]
    whole = request_of(*elements, sequence=3)
    node.write(request_of(*elements[new_count:]))
    for _ in range(500):
        at = rng.randrange(len(whole))
        byte = rng.choice([0, 8, 0x0A, 0x12, 0x1A, 0x22, 0x2A, 0x32, 0x3A, 0x80, rng.randrange(256)])
        raw = whole[:at] + bytes([byte]) + whole[at + 1 : rng.choice([None] * 9 + [at + 9])]
        found = outcome(node, raw)
        with monkeypatch.context() as patch:
            patch.setattr(layout, "ELEMENTS_MIN", 10**6)
            patch.setattr(write_request, "read_few", lambda _: None)
            patch.setattr(node, "requests", write_request.WriteRequests(node))
            assert outcome(node, raw) == found


def test_long_columns_of_series_that_exist_are_read_in_place_up_to_the_limit(monkeypatch):
    node, half = WritingNode(), range(limits.READINGS_PER_REQUEST_MAX // 2)
    elements = [Readings(sensor=name, metric="m", time_unix_nano=half, int_value=half) for name in "ab"]
    first = node.write(request_of(*elements, sequence=1))
    with pytest.raises(InvalidArgument, match="more than 200000 readings"):
        node.convert(
            request_of(*elements, Readings(sensor="a", metric="m", time_unix_nano=[1], int_value=[1]))
        )
    monkeypatch.delattr(write_request, "read_together")
    assert node.write(request_of(*elements, sequence=1)).results[0].index == first.index
    with pytest.raises(PermissionDenied):
        node.convert(request_of(*elements), Token(denied="b"))


@pytest.mark.parametrize("before", [0, MANY])
@pytest.mark.parametrize(
    ("wrong", "field", "words"),
    [
        (single(0, sensor="a*"), "sensor", "none of * ? ["),
        (single(0, metric="m" * 201), "metric", "201 bytes long"),
        (single(0, time_unix_nano=[1, 2]), "time_unix_nano", "2 times for 1 values"),
        (single(0, int_value=[1]), "int_value", "both set"),
        (single(0, text_value=["a"]), "text_value", "value and text_value are both set"),
        (texts("a", "b" * (limits.TEXT_BYTES_MAX + 1)), "text_value[1]", "1025 bytes long"),
        (Readings(sensor="s", metric="m", text_value=["a", "b"]), "time_unix_nano", "empty for 2 values"),
        (
            Readings(sensor="s", metric="m", text_value=["a"], time_unix_nano=[1, 2]),
            "time_unix_nano",
            "2 times",
        ),
    ],
)
def test_an_error_names_its_element(before, wrong, field, words):
    with pytest.raises(InvalidArgument) as caught:
        WritingNode().convert(request_of(texts("a", "b"), *gateway(count=before), wrong, single(1)))
    assert caught.value.field == f"readings[{before + 1}].{field}"
    assert words in caught.value.description


@pytest.mark.parametrize("before", [0, MANY])
def test_a_text_that_is_not_utf8_is_refused(before):
    raw = request_of(*gateway(count=before)) + delimited(1, key_of("s", "m") + delimited(7, b"\xff"))
    with pytest.raises(InvalidArgument, match=rf"readings\[{before}\].text_value\[0\]: not UTF-8"):
        WritingNode().convert(raw)


@pytest.mark.slow
def test_the_limits_of_text_are_reached_and_not_passed():
    node = WritingNode()
    most = [str(number) for number in range(limits.TEXTS_PER_REQUEST_MAX)]
    for taken in (texts("ü" * (limits.TEXT_BYTES_MAX // 2)), texts(*most, *most)):
        assert written_rows(node, request_of(taken)) == rows_of([taken])
    with pytest.raises(InvalidArgument, match="more than 10000 different texts"):
        node.convert(request_of(texts(*most, "one more")))
    with pytest.raises(InvalidArgument, match="more than 200000 readings"):
        node.convert(delimited(1, key_of("s", "m") + delimited(7, b"") * 1_000_000))


def test_the_key_of_a_series_of_text_does_not_pass_for_names():
    node = WritingNode()
    node.write(request_of(texts("open")))
    element = delimited(1, text_key(key_of("door", "m")) + delimited(5, bytes(8)))
    for count in (1, MANY):
        with pytest.raises(InvalidArgument, match=r"readings\[0\].sensor: empty"):
            node.convert(element * count)


def test_only_new_series_are_given_by_name():
    node = WritingNode()
    node.cluster.apply(set_series("named", "m", unit="C", labels={}))
    node.write(request_of(*gateway()))
    raw = request_of(single("new"), *gateway(), single("new"), single(0, sensor="named"))
    assert node.convert(raw).write_batch.names == [key_of("snew", "m"), key_of("named", "m")]


@pytest.mark.parametrize("count", [0, MANY])
def test_the_other_kind_of_number_is_refused_with_the_name_of_its_series(count):
    node = WritingNode()
    node.write(request_of(single("x")))
    with pytest.raises(ConditionFailed, match="sx/m holds floats"):
        node.write(request_of(*gateway(count=count), Readings(sensor="sx", metric="m", int_value=[1])))


def test_both_spellings_of_a_name_reach_one_series():
    node = WritingNode()
    raw = request_of(*gateway(), single("a\u0308"), single("ä"))
    assert [row[0] for row in written_rows(node, raw)[-2:]] == ["sä", "sä"]
    assert not node.convert(raw).write_batch.names


@pytest.mark.parametrize("sensor", ["s", "s" * 200])
@pytest.mark.parametrize("times", [[], [-7]])
def test_a_single_number_is_written_without_a_batch(monkeypatch, sensor, times):
    node = WritingNode()
    readings = Readings(sensor=sensor, metric="m", time_unix_nano=times, int_value=[-3])
    node.write(request_of(readings))
    monkeypatch.delattr(write_request, "Batch")
    assert written_rows(node, request_of(readings, sequence=4)) == [(sensor, "m", *(times or [NOW]), -3)]
    with pytest.raises(PermissionDenied):
        node.convert(request_of(readings), Token(denied=sensor))


def test_the_bytes_after_a_first_reading_are_not_overlooked():
    node = WritingNode()
    first = request_of(single(1)) + WriteRequest(producer_id="p").SerializeToString()
    node.write(first)
    assert len(written_rows(node, first + request_of(single(2)))) == 2
    with pytest.raises(InvalidArgument, match="not a raftberry"):
        node.convert(first + b"\xff")


@pytest.mark.parametrize("lengths", [[1], [1] * MANY, [2, 1], [1, 3] * MANY])
def test_a_write_by_name_is_recognised_in_its_retry_as_a_batch(lengths):
    node = WritingNode()
    parts = [(f"s{number % 5}", list(range(length))) for number, length in enumerate(lengths)]
    first = write_readings([columns(values, values, sensor) for sensor, values in parts])
    first.producer_id, first.sequence = "p", 1
    node.cluster.apply(first)
    elements = [
        Readings(sensor=name, metric="m", time_unix_nano=values, value=values) for name, values in parts
    ]
    assert node.write(request_of(*elements, sequence=1)).results[0].is_duplicate


def test_a_series_that_is_deleted_between_two_steps_is_given_by_name():
    node = WritingNode()
    node.write(request_of(*gateway()))
    token = Token()
    steps = node.requests.steps(request_of(*gateway(count=1_000)), token)
    while not token.asked:
        next(steps)
    node.cluster.apply(delete_series("s3", "m"))
    assert key_of("s3", "m") in finish(steps).write_batch.names


def test_many_runs_are_compressed_in_many_steps():
    run = range(limits.ENCODE_READINGS_MIN)
    raw = request_of(
        *[Readings(sensor=f"s{one}", metric="m", time_unix_nano=run, value=run) for one in range(MANY)]
    )
    assert list(WritingNode().requests.steps(raw, EVERYONE)).count(None) >= MANY


def test_a_series_of_text_keeps_its_spelling_without_the_numbers():
    node = WritingNode()
    node.cluster.apply(write_readings([columns([1], [1.0], "a\u0308")]))
    raw = request_of(texts("open", sensor="a\u0308"))
    node.write(raw)
    numbers = DeleteReadings(sensor="a\u0308", metric="m", last_unix_nano=9, reading_count=1)
    node.cluster.apply(Operation(delete_readings=numbers))
    assert (node.state.series_count, node.state.text_series_count) == (0, 1)
    assert node.state.keeps_spelling("a\u0308", "m")


def test_a_token_is_asked_once_about_a_series_that_exists():
    rng, node, token = random.Random(3), WritingNode(), Token(denied="s0")
    node.write(request_of(*gateway()))
    for _ in range(5):
        node.convert(request_of(*rng.choices(gateway()[1:], k=MANY)), token)
    assert len(token.asked) == len(set(token.asked))
    for _ in range(2):
        with pytest.raises(PermissionDenied):
            node.convert(request_of(*gateway()), token)
    with pytest.raises(PermissionDenied):
        node.convert(request_of(*gateway()[1:]), Token(denied="s1"))


def known(node, raw, *caller):
    """Send a request until the node knows it."""
    node.write(raw)
    node.convert(raw, *caller)
    node.convert(raw, *caller)
    node.convert(raw, *caller)


@pytest.mark.parametrize("count", [2, 200])
def test_a_request_with_the_same_series_is_not_read_anew(monkeypatch, count):
    rng, node = random.Random(count), WritingNode()
    elements = [one for one in random_readings(rng, 2 * count, has_text=False) if len(one.time_unix_nano) < 4]
    known(node, request_of(*elements, sequence=1))
    monkeypatch.delattr(write_request, "read_few")
    for one in elements:
        for column in (one.time_unix_nano, one.value, one.int_value):
            column[:] = [rng.randrange(10**8) for _ in column]
    assert written_rows(node, request_of(*elements, sequence=2)) == rows_of(elements)


@pytest.mark.parametrize(
    "last", [single("a\u0308"), Readings(sensor="s", metric="m", time_unix_nano=[1, 2], value=[1, 2])]
)
@pytest.mark.parametrize("count", [2, MANY])
def test_a_known_request_has_the_operation_that_another_node_makes(monkeypatch, count, last):
    node = WritingNode()
    known(node, request_of(*gateway(1.0, count), last, sequence=1))
    raw = request_of(*gateway(2.0, count), last, sequence=2)
    expected = finish(write_request.WriteRequests(node).steps(raw, EVERYONE))
    monkeypatch.delattr(write_request, "read_few")
    assert node.convert(raw) == expected


def test_a_request_that_looks_like_a_known_one_is_told_apart():
    node = WritingNode()
    producer = WriteRequest(producer_id="p" * 28).SerializeToString()
    known(node, request_of(*gateway()) + producer)
    assert len(request_of(single(10))) == len(producer)
    assert len(written_rows(node, request_of(*gateway(), single(10)))) == MANY + 1
    twin = [*gateway()[:-1], single(10)]
    assert written_rows(node, request_of(*twin) + producer) == rows_of(twin)


def test_a_known_request_is_checked_for_another_token_and_after_a_delete():
    node = WritingNode()
    raw = request_of(*gateway())
    known(node, raw, Token())
    with pytest.raises(PermissionDenied):
        node.convert(raw, Token(denied="s7"))
    node.cluster.apply(delete_series("s7", "m"))
    assert node.convert(raw).write_batch.names == [key_of("s7", "m")]


def test_the_known_requests_stay_below_their_limit(monkeypatch):
    monkeypatch.setattr(known_requests, "KNOWN_BYTES_MAX", 20_000)
    node, elements = WritingNode(), gateway()
    for first in range(MANY):
        known(node, request_of(*elements[first:], *elements[:first]))
    assert 10_000 < node.requests._known._seen.size_bytes <= 20_000
