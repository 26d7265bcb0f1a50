"""An element whose columns come in very many pieces, or whose names are repeated very often."""

from random import Random

import pytest
from google.protobuf.message import DecodeError

from appliance.api.write import message_parts
from appliance.api.write.elements import ELEMENT_FIELDS, read_elements
from appliance.times.time_slice import finish
from raftberry.internal.v1.wire_pb2 import WriteRequestParts
from raftberry.v1.reading_pb2 import Readings


@pytest.mark.parametrize("fields", ["time_unix_nano", "value", "int_value", "metric", "sensor metric value"])
@pytest.mark.parametrize("tag", [b"\x0a", b"\x8a\x00"], ids=["usual tag", "padded tag"])
def test_no_step_reads_more_than_a_part(monkeypatch, fields, tag):
    monkeypatch.setattr(message_parts, "SHORT_FIELDS_MAX", 50_000)
    empty = [bytes([Readings.DESCRIPTOR.fields_by_name[name].number << 3 | 2, 0]) for name in fields.split()]
    filling = b"".join(empty) * (60_000 // len(empty))
    first = Readings(time_unix_nano=[1], int_value=[7]).SerializeToString()
    last = Readings(sensor="s", metric="m", time_unix_nano=[2], int_value=[8]).SerializeToString()
    raw = tag + WriteRequestParts(readings=[first + filling + last]).SerializeToString()[1:]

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
    for some in message_parts.parts_by_trial(memoryview(raw), Readings):
        merged.MergeFromString(some)

    assert merged == Readings.FromString(raw)
    with pytest.raises(DecodeError):
        list(map(Readings.FromString, message_parts.parts_by_trial(memoryview(raw[:-1]), Readings)))


@pytest.mark.parametrize("text", ['{"a":"2","b":"*"}\n', "2022-12-22T22:22:22"])
def test_the_characters_of_ordinary_texts_do_not_count_as_fields(text):
    raw = Readings(text_value=[text * 10] * 20_000).SerializeToString()

    assert not message_parts.may_have_too_many(raw, ELEMENT_FIELDS)
