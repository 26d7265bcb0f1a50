"""A backup file: the whole replicated state at one index and its node's spool, checked from first to last byte.

Invariant: a reader gives out a record only from a block whose checksum is right, and says that the file is whole only
when its end and the hash over all of it were there. Big-endian:

    16 bytes  `RAFTBERRYBACKUP` and a newline
    >HI       format, length of the header; the header (BackupHeader); >I its CRC-32
    blocks    >II length (never 0), CRC-32; that many bytes of the stream of records (consensus/snapshot_chunks.py)
    end       >I 0; 32 bytes SHA-256 over everything before

A block may end anywhere in the stream. In format 2, the stream ends with the records of the spool. A backup without
any has format 1, which every version reads. Any thread, one at a time.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator
from hashlib import sha256
from itertools import chain, groupby, islice
from typing import Final, Protocol

from google.protobuf.message import DecodeError

from appliance.consensus.snapshot_chunks import RecordDecoder, checksum, encode_records
from appliance.errors import CorruptData
from appliance.limits import MIB, SNAPSHOT_CHUNK_BYTES
from appliance.node.recovery.backup_magic import MAGIC
from appliance.storage.store import TABLES, Record, StoreReader
from appliance.tsdb.compaction.backup_records import backup_records
from raftberry.internal.v1 import backup_pb2
from raftberry.internal.v1.spool_pb2 import SpoolRecord

FORMAT: Final = 1
SPOOL_FORMAT: Final = 2
SPOOL_TABLE: Final = "spool"
HEADER_BYTES_MAX: Final = 64 * 1024
BLOCK_BYTES_MAX: Final = MIB

_HEADER: Final = struct.Struct(">HI")
_BLOCK: Final = struct.Struct(">II")
_LENGTH: Final = struct.Struct(">I")
_REMEDY: Final = "this file cannot be restored; take another backup"

assert SNAPSHOT_CHUNK_BYTES <= BLOCK_BYTES_MAX


class BackupInput(Protocol):
    """The source of a backup: a file, or the chunks of a call."""

    def read(self, size: int, /) -> bytes: ...


def encode_backup(
    header: backup_pb2.BackupHeader, reader: StoreReader, spool: Iterable[SpoolRecord] = ()
) -> Iterator[bytes]:
    """Yield the bytes of a backup file with the store's records and the spool's. The caller closes the reader."""
    spooled = ((SPOOL_TABLE, b"", record.SerializeToString()) for record in spool)
    first_spooled = list(islice(spooled, 1))
    number = SPOOL_FORMAT if first_spooled else FORMAT
    digest = sha256()

    def hashed(data: bytes) -> bytes:
        digest.update(data)
        return data

    encoded = header.SerializeToString()
    yield hashed(MAGIC + _HEADER.pack(number, len(encoded)) + encoded + _LENGTH.pack(checksum(encoded)))
    runs = chain(_content_defined_runs(backup_records(reader)), [chain(first_spooled, spooled)])
    for chunk in chain.from_iterable(map(encode_records, runs)):
        if chunk:
            yield hashed(_BLOCK.pack(len(chunk), checksum(chunk)) + chunk)
    yield hashed(_LENGTH.pack(0)) + digest.digest()


def _content_defined_runs(records: Iterable[Record]) -> Iterator[Iterator[Record]]:
    """Split records into runs of about one block, which begin at the same records in every backup.

    Blocks at fixed offsets would all shift with one new record, and their headers would leave a program like restic
    no piece that it has already. A record begins a run by its key's checksum, with a chance in proportion to its size.
    """
    number = 0

    def run_of(record: Record) -> int:
        nonlocal number
        _, key, value = record
        if checksum(key) % SNAPSHOT_CHUNK_BYTES < len(key) + len(value):
            number += 1
        return number

    return (run for _, run in groupby(records, run_of))


class BackupReader:
    """Reads a backup, checking as it goes. header is there at once; records() must be read to its end."""

    def __init__(self, source: BackupInput, *, where: str = "backup") -> None:
        """Read the header. where: the name of the backup in errors.

        Raises CorruptData if this is not a backup, or a damaged one, or of a format that this version does not know.
        """
        self._source = source
        self._where = where
        self._digest = sha256()
        self._offset = 0
        self._tables = set(TABLES)
        self.header = self._read_header()
        self.spooled_count = 0
        """The number of readings and retained messages from a spool that `records` has passed."""

    def records(
        self,
        take_spooled: Callable[[SpoolRecord], None] = lambda _: None,
        count_read: Callable[[int], None] = lambda _: None,
    ) -> Iterator[Record]:
        """Yield table, key and value of each record of the state. Raises CorruptData, at the latest at the end.

        take_spooled: gets each record of the spool, after the last one of the state. count_read: gets the size of each
        block.
        """
        decoder = RecordDecoder(self._tables)
        while block := self._read_block():
            count_read(_BLOCK.size + len(block))
            for record in decoder.feed(block):
                if record[0] == SPOOL_TABLE:
                    take_spooled(self._spooled(record[2]))
                else:
                    yield record
        if not decoder.is_complete:
            raise CorruptData(self._where, f"it ends inside a record, at byte {self._offset}; {_REMEDY}")
        expected = self._digest.digest()
        if self._source.read(len(expected)) != expected:
            raise CorruptData(self._where, f"the hash over its {self._offset} bytes is wrong; {_REMEDY}")
        if self._source.read(1):
            raise CorruptData(self._where, f"something follows its end at byte {self._offset}; {_REMEDY}")

    def _spooled(self, body: bytes) -> SpoolRecord:
        try:
            record = SpoolRecord.FromString(body)
        except DecodeError as error:
            raise CorruptData(self._where, f"its holding file is not readable: {error}; {_REMEDY}") from error
        self.spooled_count += len(record.readings) + len(record.changes)
        return record

    def _read_header(self) -> backup_pb2.BackupHeader:
        if self._source.read(len(MAGIC)) != MAGIC:
            raise CorruptData(
                self._where, "this is no backup of Raftberry: its first bytes are not those of one"
            )
        self._digest.update(MAGIC)
        self._offset = len(MAGIC)
        number, length = _HEADER.unpack(self._read_exactly(_HEADER.size))
        if number == SPOOL_FORMAT:
            self._tables.add(SPOOL_TABLE)
        elif number != FORMAT:
            raise CorruptData(
                self._where,
                f"it has format {number}, this version reads up to {SPOOL_FORMAT}; restore it with the version "
                "that made it or a later one",
            )
        if length > HEADER_BYTES_MAX:
            raise CorruptData(self._where, f"a header of {length} bytes can't be; {_REMEDY}")
        encoded = self._read_exactly(length)
        self._verify_checksum(encoded, *_LENGTH.unpack(self._read_exactly(_LENGTH.size)))
        try:
            return backup_pb2.BackupHeader.FromString(encoded)
        except DecodeError as error:
            raise CorruptData(self._where, f"its header is not readable: {error}; {_REMEDY}") from error

    def _read_block(self) -> bytes:
        (length,) = _LENGTH.unpack(self._read_exactly(_LENGTH.size))
        if length == 0:
            return b""
        if length > BLOCK_BYTES_MAX:
            raise CorruptData(
                self._where, f"a block of {length} bytes at byte {self._offset} can't be; {_REMEDY}"
            )
        (expected,) = _LENGTH.unpack(self._read_exactly(_LENGTH.size))
        block = self._read_exactly(length)
        self._verify_checksum(block, expected)
        return block

    def _verify_checksum(self, data: bytes, expected: int) -> None:
        if checksum(data) != expected:
            raise CorruptData(
                self._where,
                f"a block of {len(data)} bytes that ends at byte {self._offset} is corrupt; {_REMEDY}",
            )

    def _read_exactly(self, size: int) -> bytes:
        data = self._source.read(size)
        if len(data) != size:
            raise CorruptData(
                self._where, f"it ends after {self._offset + len(data)} bytes, too early; {_REMEDY}"
            )
        self._digest.update(data)
        self._offset += size
        return data
