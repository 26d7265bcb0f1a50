"""A sensor's message becomes the operation that the general reader makes of it, the first time and later."""

from __future__ import annotations

import random

import pytest

from appliance import limits
from appliance.api.write import known_requests
from appliance.api.write import request as write_request
from appliance.errors import InvalidArgument, PermissionDenied
from appliance.node.access.access import EVERYONE
from appliance.state.operations import delete_series
from appliance.times.time_slice import finish
from raftberry.v1.reading_pb2 import Readings, WriteRequest
from tests.api.write.test_shapes import Token, outcome
from tests.api.write.writing import NOW, WritingNode, request_of


def message(rng, counts, *, sensor="hall", has_one_time=True):
    """Return elements with these numbers of readings. Every third holds integers."""
    time = rng.choice([NOW + rng.randrange(10**9), -5, 0])
    elements = []
    for number, count in enumerate(counts):
        times = [time + place + (0 if has_one_time else number) for place in range(count)]
        values = [rng.randrange(-(2**40), 2**40) for _ in times]
        column = "int_value" if number % 3 == 2 else "value"
        elements.append(
            Readings(sensor=sensor, metric=f"m{number}", time_unix_nano=times, **{column: values})
        )
    return elements


def read_generally(node, raw):
    return finish(write_request.WriteRequests(node).steps(raw, EVERYONE))


@pytest.mark.parametrize("sensor", ["hall", "ü" * 100])
@pytest.mark.parametrize("counts", [[1] * 2, [1] * 5, [1] * 20, [2], [3, 1, 2], [20] * 3, [63]])
def test_a_message_has_the_operation_of_the_general_reader(monkeypatch, counts, sensor):
    rng, node = random.Random(1), WritingNode()
    node.write(request_of(*message(rng, counts, sensor=sensor)))
    for sequence in (0, 1, 300, 2**63):
        for number in range(4):
            raw = request_of(*message(rng, counts, sensor=sensor, has_one_time=number % 2), sequence=sequence)
            expected = read_generally(node, raw)
            with monkeypatch.context() as patch:
                patch.delattr(write_request, "Batch")
                if number:
                    patch.delattr(write_request, "read_few")
                assert node.convert(raw) == expected


def test_a_message_that_is_long_enough_to_be_compressed_is_compressed():
    node, raw = WritingNode(), request_of(*message(random.Random(1), [limits.ENCODE_READINGS_MIN]))
    node.write(raw)
    assert all(node.convert(raw).write_batch.runs for _ in range(3))


def test_a_message_with_any_changed_byte_is_read_as_if_its_form_were_unknown():
    rng, node = random.Random(2), WritingNode()
    whole = request_of(*message(rng, [1, 2, 1]), sequence=70_000)
    node.write(whole)
    for at in range(len(whole)):
        for mask in (1, 0x18, 0x80):
            raw = whole[:at] + bytes([whole[at] ^ mask]) + whole[at + 1 :]
            node.requests = write_request.WriteRequests(node)
            expected = outcome(node, raw)
            node.convert(whole)
            node.convert(whole)
            assert outcome(node, raw) == expected


def test_sensors_whose_metrics_change_are_told_apart():
    rng, node = random.Random(3), WritingNode()
    elements = message(rng, [1] * 6)
    node.write(request_of(*elements))
    for _ in range(30):
        raw = request_of(elements[0], *rng.sample(elements[1:], 2), sequence=1)
        assert node.convert(raw) == read_generally(node, raw)


def test_a_known_message_is_checked_for_its_token_its_producer_and_after_a_delete():
    node, token, elements = WritingNode(), Token(), message(random.Random(4), [1, 1])
    raw = request_of(*elements)
    numbered = raw + WriteRequest(producer_id="p", sequence=1).SerializeToString()
    node.write(raw)
    node.convert(numbered, token)
    with pytest.raises(PermissionDenied):
        node.convert(numbered, Token(denied="hall"))
    with pytest.raises(InvalidArgument, match="producer_id"):
        node.convert(raw + WriteRequest(producer_id="*", sequence=1).SerializeToString(), token)
    node.cluster.apply(delete_series("hall", "m1"))
    assert node.convert(numbered, token).write_batch.names


def test_the_forms_of_many_sensors_stay_within_their_limit(monkeypatch):
    monkeypatch.setattr(known_requests, "KNOWN_BYTES_MAX", 10 * limits.KIB)
    rng, node = random.Random(5), WritingNode()
    requests = [request_of(*message(rng, [1] * 5, sensor=f"s{number}")) for number in range(20)]
    node.write(b"".join(requests))
    for raw in requests * 2:
        assert node.convert(raw) == read_generally(node, raw)
    assert 0 < len(node.requests._known._seen) < 6
