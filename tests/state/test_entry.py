"""A log entry's bytes survive a round trip, deflated or not. Damage is reported, and uses bounded memory."""

from __future__ import annotations

import zlib
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.errors import Fatal
from appliance.limits import ENTRY_BYTES_MAX
from appliance.model import CONFIGURATION, DEFLATED, NO_OP, REGULAR, ValueType
from appliance.state.entry import (
    DEFLATE_BYTES_MAX,
    DEFLATE_BYTES_MIN,
    command_bytes,
    command_of,
    encode_entry,
)
from appliance.state.operations import encode_columns, encode_command, write_readings


def single_readings(count: int) -> bytes:
    operations = []
    for number in range(count):
        time = (1_700_000_000_000_000_000 + number * 1_000_003).to_bytes(8, "little")
        columns = encode_columns(
            f"room-{number % 7}", "temperature", time, bytes(8), value_type=ValueType.FLOAT
        )
        operation = write_readings([columns])
        operation.origin_member, operation.origin_boot, operation.origin_request = 1 << 60, 1 << 61, number
        operations.append(operation)
    return encode_command(operations, time_unix_nano=1, elapsed_nano=1)


def deflated(content: bytes, *, size: int | None = None) -> bytes:
    """Return a deflated entry. size: the uncompressed size that it claims."""
    stream = zlib.compressobj(wbits=-15)
    said = len(content) if size is None else size
    return DEFLATED + said.to_bytes(4, "little") + stream.compress(content) + stream.flush()


@given(content=st.binary(max_size=3_000), repeat=st.integers(1, 200), may_deflate=st.booleans())
def test_encoded_entries_decode_to_the_same_content(content: bytes, repeat: int, may_deflate: bool) -> None:
    command = content * repeat
    entry = encode_entry(command, may_deflate=may_deflate)
    assert command_of(7, entry) == command
    assert len(entry) <= len(command) + 1
    assert may_deflate or entry == REGULAR + command
    assert command_bytes(entry) in (len(command), len(entry))


def test_single_readings_become_a_third_at_most() -> None:
    command = single_readings(48)
    entry = encode_entry(command, may_deflate=True)
    assert entry.startswith(DEFLATED)
    assert len(entry) * 3 < len(command)


@pytest.mark.parametrize("size", [DEFLATE_BYTES_MIN - 1, DEFLATE_BYTES_MAX + 1])
def test_very_small_and_very_large_entries_are_not_deflated(size: int) -> None:
    assert encode_entry(bytes(size), may_deflate=True) == REGULAR + bytes(size)


@pytest.mark.parametrize(
    ("noise_bytes", "size", "is_deflated"),
    [
        (0, DEFLATE_BYTES_MIN, True),
        (0, DEFLATE_BYTES_MAX, True),
        (800, 1_000, True),
        (900, 1_000, False),
        # Of a large entry, the first KiB decides whether the rest is tried.
        (1_024, 4_095, True),
        (700, 4_096, True),
        (800, 4_096, False),
    ],
)
def test_an_entry_is_deflated_if_that_saves_an_eighth(noise_bytes: int, size: int, is_deflated: bool) -> None:
    entry = encode_entry(Random(1).randbytes(noise_bytes).ljust(size, b"\0"), may_deflate=True)
    assert (entry.startswith(DEFLATED), command_bytes(entry)) == (is_deflated, size + (not is_deflated))


@pytest.mark.parametrize("size", [1, ENTRY_BYTES_MAX])
def test_the_smallest_and_the_largest_entry_are_inflated(size: int) -> None:
    assert command_of(2, deflated(bytes(size))) == bytes(size)


def test_a_deflated_entry_has_golden_bytes() -> None:
    """Journals stay readable: these bytes were written once, and zlib may compress differently today."""
    assert (
        command_of(2, bytes.fromhex("04 80020000 2b4a4d4cc9cc4b57281aa547c36100d20100")) == b"reading " * 80
    )


def test_other_types_carry_no_command() -> None:
    assert command_of(2, NO_OP) == b""
    assert command_of(2, CONFIGURATION + b"x") == b""


@pytest.mark.parametrize(
    "entry",
    [
        DEFLATED,
        DEFLATED + b"\x00" * 4,
        DEFLATED + b"\x10\x00\x00\x00" + b"\xff" * 20,
        deflated(bytes(1_000))[:-1],
        deflated(bytes(1_000)) + b"x",
        deflated(bytes(1_000), size=999),
        deflated(bytes(1_000), size=1_001),
        deflated(b"", size=0),
        deflated(bytes(ENTRY_BYTES_MAX + 1)),
    ],
    ids=[
        "empty",
        "no end",
        "nonsense",
        "cut",
        "more",
        "too long",
        "too short",
        "nothing",
        "larger than may be",
    ],
)
def test_an_entry_that_cannot_be_inflated_stops_the_node(entry: bytes) -> None:
    with pytest.raises(Fatal, match=r"log entry 9 .* can't be inflated: .*it must be rebuilt"):
        command_of(9, entry)
