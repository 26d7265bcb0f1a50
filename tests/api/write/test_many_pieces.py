"""An element whose column comes in very many pieces."""

from random import Random

import pytest
from google.protobuf.message import DecodeError

from appliance.api.write import message_parts
from appliance.api.write.elements import read_elements
from appliance.times.time_slice import finish
from raftberry.internal.v1.wire_pb2 import WriteRequestParts
from raftberry.v1.reading_pb2 import Readings


@pytest.mark.parametrize("column", ["time_unix_nano", "value", "int_value"])
def test_it_is_read_whole_and_a_part_in_each_step(monkeypatch, column):
    monkeypatch.setattr(message_parts, "REPEATS_MAX", 1_000)
    empty_piece = bytes([Readings.DESCRIPTOR.fields_by_name[column].number << 3 | 2, 0])
    first = Readings(sensor="s", time_unix_nano=[1], int_value=[7]).SerializeToString()
    last = Readings(metric="m", time_unix_nano=[2], int_value=[8]).SerializeToString()
    raw = WriteRequestParts(readings=[first + empty_piece * 60_000 + last]).SerializeToString()

    elements = finish(read_elements(raw))

    assert (elements.times.tolist(), elements.bits.tolist()) == ([1, 2], [7, 8])
    assert len(list(read_elements(raw))) >= len(raw) // message_parts.PART_BYTES


@pytest.mark.parametrize("part_bytes", range(1, 40, 3))
def test_parts_add_up_to_the_message_wherever_they_are_cut(monkeypatch, part_bytes):
    monkeypatch.setattr(message_parts, "PART_BYTES", part_bytes)
    random = Random(part_bytes)
    raw = b"".join(
        Readings(value=range(random.randrange(3)), text_value=["ä" * random.randrange(9)]).SerializeToString()
        for _ in range(300)
    )
    merged = Readings()
    for some in message_parts.parsed_parts(memoryview(raw), Readings.FromString):
        merged.MergeFrom(some)

    assert merged == Readings.FromString(raw)
    with pytest.raises(DecodeError):
        list(message_parts.parsed_parts(memoryview(raw[:-1]), Readings.FromString))
