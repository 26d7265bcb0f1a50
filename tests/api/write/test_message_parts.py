"""Large writes are cut into parts and converted in steps, with the result of converting them at once."""

from __future__ import annotations

from itertools import groupby
from unittest.mock import Mock

import pytest
from google.protobuf.message import DecodeError
from hypothesis import given, settings
from hypothesis import strategies as st

from appliance.api.write.message_parts import PART_BYTES, parts_of
from appliance.errors import InvalidArgument, PermissionDenied
from appliance.node.access.access import EVERYONE
from appliance.tsdb.encoding.batch_codec import decode_batch
from raftberry.v1 import reading_pb2
from tests.api.write.writing import WritingNode


def request(lengths: list[int]) -> bytes:
    readings = [
        reading_pb2.Readings(
            sensor=f"s{place}", metric="m", time_unix_nano=range(length), value=range(length)
        )
        for place, length in enumerate(lengths)
    ]
    return reading_pb2.WriteRequest(readings=readings, producer_id="p", sequence=7).SerializeToString()


def stepwise(raw: bytes, check=None):
    return WritingNode().convert(raw, Mock(is_limited=True, check_write=check) if check else EVERYONE)


@settings(max_examples=30)
@given(st.lists(st.sampled_from([1, 2, 200, 511, 512, 2_000]), min_size=1, max_size=40))
def test_steps_give_all_elements_of_a_request(lengths: list[int]) -> None:
    raw = request(lengths)
    parts = list(parts_of(raw))
    assert b"".join(parts) == raw
    assert all(
        len(reading_pb2.WriteRequest.FromString(p).readings) == 1 for p in parts if len(p) > PART_BYTES
    )
    series = decode_batch(stepwise(raw).write_batch).batch.series
    assert [len(list(run)) for _, run in groupby(series.tolist())] == lengths


@settings(max_examples=200)
@given(st.integers(0, 20_000), st.binary(max_size=12))
def test_a_damaged_request_is_cut_whole_or_refused(place: int, damage: bytes) -> None:
    raw = request([1] * 600)
    raw = raw[:place] + damage + raw[place + 3 :]
    try:
        parts = list(parts_of(raw))
    except DecodeError:
        with pytest.raises(InvalidArgument):
            stepwise(raw)
    else:
        assert b"".join(parts) == raw


def test_an_error_names_the_place_in_the_whole_request() -> None:
    with pytest.raises(InvalidArgument, match=r"readings\[900\]\.value"):
        stepwise(request([1] * 900 + [0]))


def test_the_last_series_of_a_large_request_is_checked_too() -> None:
    def check(sensor: str, metric: str) -> None:
        if sensor == "s899":
            raise PermissionDenied("not this one")

    with pytest.raises(PermissionDenied):
        stepwise(request([1] * 900), check)


def test_too_many_series_are_refused_before_the_rest_is_read() -> None:
    with pytest.raises(InvalidArgument, match="at most 10000"):
        stepwise(b"\x0a\x00" * 20_000 + b"\xff")
