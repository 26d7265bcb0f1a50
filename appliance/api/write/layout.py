"""Reads all elements of a WriteRequest together: numpy finds each field in all of them at once.

It expects an element as protobuf writes it: the key of the series, the packed times if there are any, and the values.
Protobuf rewrites the other elements to that form first. A wrong request is left to elements.py, which says
what is wrong with it. Pure functions.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np
from google.protobuf.message import DecodeError
from numpy.typing import NDArray

from appliance import limits
from appliance.api import validate
from appliance.api.write.elements import ELEMENT_FIELDS, Column, Elements, in_usual_form
from appliance.api.write.message_parts import has_more_fields, may_have_too_many
from appliance.times.time_slice import Steps
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND, NO_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import text_key
from raftberry.internal.v1 import wire_pb2

ELEMENTS_MIN: Final = 24
"""The fewest elements that are read faster together than one by one."""

ELEMENT_BYTES_MAX: Final = 4 * limits.KIB
"""The mean size of elements above which they are read faster one by one."""

_SENSOR_TAG: Final = 0x0A
_METRIC_TAG: Final = 0x12
_TIMES_TAG: Final = 0x22
_KINDS: Final = np.full(256, NO_KIND, np.int64)
_KINDS[[0x2A, 0x32, 0x3A]] = FLOAT_KIND, INTEGER_KIND, TEXT_KIND
"""The kind of an element by the tag of its values."""

_KEY_BYTES_MAX: Final = 2 * (limits.NAME_BYTES_MAX + 3)
_LENGTH_BYTES_MAX: Final = 4
"""The most bytes of a length within MESSAGE_BYTES_MAX."""

Mask = NDArray[np.bool_]


class ElementLayout(NamedTuple):
    """The offsets of the fields in each element, counted from its beginning.

    time_at is 0 for an element without times. is_usual is false for one that has another form, is wrong, or has
    several texts: its other columns mean nothing.
    """

    key_size: Column
    kinds: Column
    lengths: Column
    time_at: Column
    value_at: Column
    is_usual: Mask


class Joined(NamedTuple):
    """The bytes of elements one after the other, with the beginning and size of each."""

    body: bytes
    begins: Column
    sizes: Column


def read_together(raw: bytes) -> Steps[Elements | None]:
    """Parse all elements of a WriteRequest at once with numpy, in steps of a few milliseconds.

    None means that `read_elements` must parse it: it is invalid, or has too few or too large elements.
    """
    try:
        request = _with_many_elements(raw)
        if request is None:
            return None
        parts = request.readings[:]
        joined = join(parts)
        layout = layout_of(joined)
        if not layout.is_usual.all():
            yield
            rewritten = yield from _rewrite_unusual(parts, joined, layout)
            if rewritten is None:
                return None
            joined = rewritten
    except DecodeError:
        return None
    reading_count = int(layout.lengths.sum())
    if reading_count > limits.READINGS_PER_REQUEST_MAX:
        return None
    yield
    keys = [part[:size] for part, size in zip(parts, layout.key_size.tolist(), strict=True)]
    texts = []
    if with_text := np.flatnonzero(layout.kinds == TEXT_KIND).tolist():
        for position in with_text:
            keys[position] = text_key(keys[position])
        # Protobuf merges messages that follow each other, so this gives all texts as one list.
        merged = b"".join(map(parts.__getitem__, with_text))
        texts.append(wire_pb2.ReadingsColumns.FromString(merged).text_value)
    lengths = layout.lengths if reading_count > len(parts) else None
    time_at, value_at, untimed = reading_offsets(layout, joined.begins, lengths)
    words = at_each_byte(joined.body)
    return Elements(
        validate.producer(request.producer_id, request.sequence),
        request.sequence,
        keys,
        layout.kinds,
        lengths,
        words[time_at],
        words[value_at],
        untimed,
        texts,
    )


def _with_many_elements(raw: bytes) -> wire_pb2.WriteRequestParts | None:
    """Split a request into the bytes of its elements, if they are many and small enough for numpy to pay off.

    Returns None otherwise. Raises DecodeError.
    """
    if len(raw) > ELEMENT_BYTES_MAX and not has_more_fields(raw, ELEMENTS_MIN - 1):
        return None
    if may_have_too_many(raw, ELEMENT_FIELDS):
        return None
    request = wire_pb2.WriteRequestParts.FromString(raw)
    count = len(request.readings)
    is_worth = (
        ELEMENTS_MIN <= count <= limits.SERIES_PER_REQUEST_MAX and len(raw) <= count * ELEMENT_BYTES_MAX
    )
    return request if is_worth else None


def join(parts: list[bytes]) -> Joined:
    """Concatenate encoded elements, with eight bytes of padding so that a word can be read at every offset."""
    sizes = np.fromiter(map(len, parts), np.int64, len(parts))
    return Joined(b"".join([*parts, bytes(8)]), sizes.cumsum() - sizes, sizes)


def layout_of(joined: Joined, *, are_rewritten: bool = False) -> ElementLayout:
    """Find the offsets of the fields in all elements, and which elements have the usual encoding.

    Several texts in an element count as usual only with `are_rewritten`: protobuf puts no other field after a text.
    """
    body = np.frombuffer(joined.body, np.uint8)
    begins = joined.begins
    sensor_tag, sensor_at, sensor_size = _fields(body, begins)
    metric_tag, metric_at, metric_size = _fields(body, sensor_at + sensor_size)
    key_end = metric_at + metric_size
    tag, time_at, time_size = _fields(body, key_end)
    is_timed = tag == _TIMES_TAG
    time_size *= is_timed
    value_tag, value_at, value_size = _fields(body, np.where(is_timed, time_at + time_size, key_end))
    kinds = _KINDS.take(value_tag)
    lengths = np.where(is_timed, time_size >> 3, 1)
    left = begins + joined.sizes - value_at - value_size
    is_text = kinds == TEXT_KIND
    has_values = (left == 0) & np.where(is_text, lengths == 1, value_size == lengths << 3)
    if are_rewritten:
        has_values |= is_text & (left >= 0)
    key_size = key_end - begins
    is_usual = (sensor_tag == _SENSOR_TAG) & (metric_tag == _METRIC_TAG) & (key_size <= _KEY_BYTES_MAX)
    # A key has lengths of one or two bytes.
    is_usual &= (sensor_at - begins <= 3) & (metric_at - sensor_at - sensor_size <= 3)
    is_usual &= has_values & (kinds != NO_KIND) & (lengths > 0) & (time_size & 7 == 0)
    time_at = (time_at - begins) * is_timed
    return ElementLayout(
        key_size, kinds, lengths, time_at, np.where(is_text, time_at, value_at - begins), is_usual
    )


def _fields(body: NDArray[np.uint8], at: Column) -> tuple[NDArray[np.uint8], Column, Column]:
    """Decode the length-delimited field at each offset in `at`. Return the tags, content offsets and content sizes."""
    tags = body.take(at, mode="clip")
    begins = at + 2
    byte = body[1:].take(at, mode="clip")
    sizes = byte.astype(np.int64)
    if byte.max() > 127:
        longer = np.flatnonzero(byte > 127)
        for shift in range(7, 7 * _LENGTH_BYTES_MAX, 7):
            more = body.take(begins[longer], mode="clip").astype(np.int64)
            # The last bit of a length that goes on stays set, so it is too long for any element.
            sizes[longer] += (more - 1) << shift
            begins[longer] += 1
            longer = longer[more > 127]
            if not len(longer):
                break
    return tags, begins, sizes


def _rewrite_unusual(parts: list[bytes], joined: Joined, layout: ElementLayout) -> Steps[Joined | None]:
    """Let protobuf re-encode the unusual elements, and update `parts` and `layout` in place.

    Returns `joined` with the new encodings appended, or None if an element is invalid. Raises DecodeError.
    """
    unusual = np.flatnonzero(~layout.is_usual)
    positions = unusual.tolist()
    raw = wire_pb2.WriteRequestParts(readings=list(map(parts.__getitem__, positions))).SerializeToString()
    raw = in_usual_form(raw)
    yield
    new_parts = wire_pb2.WriteRequestParts.FromString(raw).readings[:]
    new = join(new_parts)
    new_layout = layout_of(new, are_rewritten=True)
    if not new_layout.is_usual.all():
        return None
    if len(with_text := np.flatnonzero(new_layout.kinds == TEXT_KIND)):
        yield
        elements = wire_pb2.WriteRequestColumns.FromString(raw).readings
        counts = [len(elements[position].text_value) for position in with_text.tolist()]
        if (new_layout.lengths[with_text] != counts).any():
            return None
    for position, part in zip(positions, new_parts, strict=True):
        parts[position] = part
    for column, new_column in zip(layout, new_layout, strict=True):
        column[unusual] = new_column
    joined.begins[unusual] = new.begins + len(joined.body)
    joined.sizes[unusual] = new.sizes
    return joined._replace(body=joined.body + new.body)


def reading_offsets(
    layout: ElementLayout, begins: Column, lengths: Column | None
) -> tuple[Column, Column, NDArray[np.intp] | None]:
    """Return the byte offsets of each reading's time and value, and the indexes of readings without a time.

    `begins` holds the offset of each element. A missing time gets the offset of its value.
    """
    value_at = begins + layout.value_at
    time_at = begins + layout.time_at
    untimed = None
    if not layout.time_at.all():
        untimed = np.flatnonzero(layout.time_at == 0)
        time_at[untimed] = value_at[untimed]
    if lengths is None:
        return time_at, value_at, untimed
    firsts = lengths.cumsum() - lengths
    steps = np.arange(0, 8 * int(firsts[-1] + lengths[-1]), 8)
    return (
        (time_at - 8 * firsts).repeat(lengths) + steps,
        (value_at - 8 * firsts).repeat(lengths) + steps,
        None if untimed is None else firsts[untimed],
    )


def at_each_byte(raw: bytes | bytearray) -> Column:
    """Return an int64 view of `raw` whose item N is the eight bytes from offset N on."""
    return np.ndarray(len(raw) - 7, np.int64, raw, strides=1)
