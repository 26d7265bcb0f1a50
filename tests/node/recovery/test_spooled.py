"""A backup holds its node's spool, and a restore brings it back."""

from __future__ import annotations

import io
import struct
import zlib
from collections.abc import Iterable
from pathlib import Path

import pytest

from appliance.daemon.standby_backups import StandbyBackups
from appliance.errors import CorruptData
from appliance.limits import MIB
from appliance.model import Position
from appliance.node.recovery.backup_file import BackupReader, encode_backup
from appliance.node.recovery.restoring import restore
from appliance.node.recovery.spooled import spooled_records
from appliance.node.salvage.backup import Losses, salvage_directory
from appliance.rpc.methods import BACKUP
from raftberry.internal.v1.backup_pb2 import BackupHeader
from raftberry.internal.v1.spool_pb2 import SpoolRecord
from raftberry.v1 import reading_pb2
from tests.api.harness import serving
from tests.ingest.spool.spool_files import file_of, record
from tests.memory_node import NOW_NS, memory_node
from tests.node.recovery.backups import a_header, a_node, a_state
from tests.node.recovery.founders import make_founder
from tests.state.broker import changes as c
from tests.state.fakes import FakeReader

GOLDEN = (
    "5241465442455252594241434b55500a0002000000000000000000000025a88737f80500000000001973706f6f6c09090000"
    "00000000001001420c0a017321000000000000f83f000000003e0b729d9d14f957174f2e7d83f54d8d7dff18cc3079800f79"
    "f0d6e538b618b1"
)


def spool_into(data: Path, count: int) -> list[SpoolRecord]:
    records = [record(float(n), NOW_NS + n) for n in range(count)]
    (data / "spool").write_bytes(file_of(*records).data)
    return records


def spooled_in(chunks: Iterable[bytes]) -> list[SpoolRecord]:
    found: list[SpoolRecord] = []
    list(BackupReader(io.BytesIO(b"".join(chunks))).records(found.append))
    return found


def test_only_a_backup_with_a_spool_has_format_2() -> None:
    spool = [SpoolRecord(writer=9, number=1, readings=[{"sensor": "s", "number": 1.5}])]
    with_it, without = (
        b"".join(encode_backup(BackupHeader(), FakeReader(Position(1, 1), {}), each)) for each in (spool, [])
    )
    assert (with_it.hex(), without[16:18]) == (GOLDEN, b"\0\1")
    assert spooled_in([bytes.fromhex(GOLDEN)]) == spool
    with pytest.raises(CorruptData, match="'spool' is not known"):
        spooled_in([with_it[:17], b"\1", with_it[18:]])


@pytest.mark.parametrize("is_in_quarantine", [False, True])
async def test_a_running_node_gives_the_spool_that_it_had_when_it_was_asked(
    tmp_path: Path, is_in_quarantine: bool
) -> None:
    records = spool_into(tmp_path, 3)
    async with memory_node() as node:
        node._data = tmp_path
        if is_in_quarantine:
            node.core.quarantine("a test")
        with node.without_majority():
            stream = await node.backup(reading_pb2.CONSISTENCY_LOCAL, deadline_ns=None)
        (tmp_path / "spool").unlink()
        assert spooled_in([chunk async for chunks in stream for chunk in chunks]) == records
        await stream.aclose()


async def test_a_client_that_does_not_ask_for_the_spool_gets_the_format_of_the_releases(tmp_path):
    records = spool_into(tmp_path, 3)
    async with memory_node() as node, serving(node) as api:
        node._data = tmp_path
        assert spooled_in(one.data for one in await api.call(BACKUP, with_spool=True)) == records
        assert b"".join(one.data for one in await api.call(BACKUP))[16:18] == b"\0\1"


async def test_a_node_that_stands_by_gives_its_spool(tmp_path: Path) -> None:
    make_founder(tmp_path)
    records = spool_into(tmp_path / "data", 3)
    backups = StandbyBackups(tmp_path / "data", None)
    assert spooled_in([chunk async for chunks in backups.stream() for chunk in chunks]) == records
    await backups.aclose()


def test_a_salvage_gives_the_spool(tmp_path: Path) -> None:
    make_founder(tmp_path)
    records = spool_into(tmp_path / "data", 3)
    assert spooled_in(salvage_directory(tmp_path / "data", Losses(), scratch=tmp_path, wall_ns=1)) == records


@pytest.mark.parametrize(
    ("fault", "kept", "words"),
    [
        ("damage", [0, 2], "are corrupt"),
        ("later format", [], "format 2 is newer"),
        ("folder", [], "directory"),
    ],
)
def test_a_bad_spool_is_named_and_does_not_stop_a_backup(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, fault: str, kept: list[int], words: str
) -> None:
    records, path = spool_into(tmp_path, 3), tmp_path / "spool"
    if fault == "damage":
        data = bytearray(path.read_bytes())
        data[len(data) // 2] ^= 1
        path.write_bytes(data)
    elif fault == "later format":
        path.write_bytes(b"RBS\x02" + struct.pack("<III", 0, zlib.crc32(struct.pack("<QBI", 0, 2, 0)), 0))
    else:
        path.unlink()
        path.mkdir()
    with spooled_records(tmp_path) as found:
        assert list(found) == [records[n] for n in kept]
    assert f"the backup lacks messages of {path}" in caplog.text
    assert words in caplog.text


@pytest.mark.parametrize("count", [0, 5])
@pytest.mark.slow
def test_a_restore_writes_the_spool_for_the_new_cluster(tmp_path: Path, count: int) -> None:
    """The records take several writes. One is of a cluster that the node had left, and stays so."""
    header, foreign_id = a_header(), 77
    records = [
        record(
            1.0, cluster_id=header.cluster_id if n else foreign_id, changes=[c.retain("t", bytes(MIB // 2))]
        )
        for n in range(count)
    ]
    with a_state()[1].snapshot() as reader:
        backup = BackupReader(io.BytesIO(b"".join(encode_backup(header, reader, records))))
    restored = restore(backup, tmp_path / "data", a_node(), set_aside=None)
    for each in records[1:]:
        each.cluster_id = restored.cluster_id
    with spooled_records(tmp_path / "data") as found:
        assert list(found) == records
    assert ((tmp_path / "data" / "spool").exists(), backup.spooled_count) == (bool(count), 2 * count)
