"""The bytes of a log entry: a type byte and the Command, deflated (RFC 1951) if that is much smaller.

Invariant: `command_of` returns the Command that `encode_entry` was given. Pure functions, any thread.

Single readings are alike: sensor names, origins, the upper bytes of times. Deflating them saves space on every SD
card and traffic to every peer. Measured: 48 of them, 3,500 bytes, become 950 in 40 us, and are inflated in 8 us. A
message with one reading of each of 1,000 sensors, 48,000 bytes, becomes 6,400 in 0.4 ms. Readings that pcodec packed
are not deflated.
"""

from __future__ import annotations

import struct
import zlib
from typing import Final

from appliance.errors import Fatal
from appliance.limits import ENTRY_BYTES_MAX
from appliance.model import DEFLATED, REGULAR

_LEVEL: Final = 1
"""zlib's fastest level. Level 6 takes twice the time for 4 % fewer bytes."""

_COMMAND_BYTES: Final = struct.Struct("<I")
"""The length of the Command. It follows the type byte of a deflated entry."""

_WINDOW_BITS: Final = -15
"""A deflate stream without a header or checksum, as the journal and the connections have checksums of their own."""

DEFLATE_BYTES_MIN: Final = 512
"""A smaller entry takes one page of the journal either way."""

DEFLATE_BYTES_MAX: Final = 512 * 1024
"""A larger entry stays as it is. This size takes 4 ms on the loop, a tenth of the time to apply it."""

_HEADER_BYTES: Final = len(DEFLATED) + _COMMAND_BYTES.size

_SAMPLE_BYTES: Final = 1024
"""The part of a large entry that is deflated first, to decide whether the rest is worth it."""


def encode_entry(command: bytes, *, may_deflate: bool) -> bytes:
    """Return the entry for an encoded Command."""
    if may_deflate and DEFLATE_BYTES_MIN <= len(command) <= DEFLATE_BYTES_MAX and _is_promising(command):
        deflated = _deflate(command)
        # Every node must inflate it, which a small saving does not pay for.
        if len(deflated) <= len(command) * 7 // 8:
            return DEFLATED + _COMMAND_BYTES.pack(len(command)) + deflated
    return REGULAR + command


def command_of(index: int, entry: bytes) -> bytes:
    """Return the encoded Command of an entry, or b"" for a NO_OP.

    Raises Fatal if it cannot be read, because a committed entry must not be skipped.
    """
    if entry.startswith(REGULAR):
        return entry[1:]
    if not entry.startswith(DEFLATED):
        return b""
    size = command_bytes(entry)
    if not 0 < size <= ENTRY_BYTES_MAX:
        raise _unreadable(index, entry, f"{size} bytes of operations")
    stream = zlib.decompressobj(_WINDOW_BITS)
    try:
        command = stream.decompress(memoryview(entry)[_HEADER_BYTES:], size)
        is_longer = bool(stream.decompress(stream.unconsumed_tail, 1))
    except zlib.error as error:
        raise _unreadable(index, entry, str(error)) from error
    if len(command) != size or is_longer or not stream.eof or stream.unused_data:
        raise _unreadable(index, entry, f"it does not end after {size} bytes")
    return command


def command_bytes(entry: bytes) -> int:
    """Return the size of a log entry once inflated, which measures its memory and the work to apply it."""
    if not entry.startswith(DEFLATED):
        return len(entry)
    return int(_COMMAND_BYTES.unpack_from(entry.ljust(_HEADER_BYTES, b"\0"), 1)[0])


def _is_promising(command: bytes) -> bool:
    if len(command) < 4 * _SAMPLE_BYTES:
        return True
    return len(_deflate(memoryview(command)[:_SAMPLE_BYTES])) <= _SAMPLE_BYTES * 3 // 4


def _deflate(data: bytes | memoryview) -> bytes:
    # Window and hash table are no larger than the data needs: the largest take 256 KiB of the CPU's cache.
    bits = min(len(data).bit_length(), -_WINDOW_BITS)
    stream = zlib.compressobj(_LEVEL, zlib.DEFLATED, -bits, bits - 7)
    return stream.compress(data) + stream.flush()


def _unreadable(index: int, entry: bytes, why: str) -> Fatal:
    return Fatal(
        f"log entry {index} ({len(entry)} bytes) can't be inflated: {why}; this node stops, it must be rebuilt from "
        "its peers"
    )
