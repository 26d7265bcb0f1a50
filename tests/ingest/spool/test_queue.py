"""The spool's queue against a list, while its jobs end late or fail, and its process ends. And the file's reads."""

import errno
import io
import random
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from appliance.errors import StorageFailed
from appliance.ingest.spool.spool import SpoolContents, scan
from appliance.storage import spool_frames
from appliance.storage.spool_file import DiskSpoolFile
from appliance.storage.spool_frames import encode_frames, read_slice
from raftberry.internal.v1.spool_pb2 import SpoolRecord
from tests.ingest.spool.memory import MemorySpoolFile, Process
from tests.state.broker import changes

SECOND = 10**9
BLOCK = 4_096


def records_in(file):
    offset, records = 0, []
    while offset < len(file.data):
        found = read_slice(file, offset, len(file.data))
        offset = found.next_offset
        records += found.records
    return records


@pytest.mark.parametrize("seed", range(12))
@pytest.mark.slow
def test_records_leave_in_their_order_and_a_durable_one_is_in_the_file(seed, monkeypatch):
    monkeypatch.setattr(spool_frames, "SLICE_BYTES", 100)
    rng, file = random.Random(seed), MemorySpoolFile()
    process, waiting = Process(file), []
    for step in range(1, 250):
        spool, choice = process.spool, rng.random()
        if choice < 0.3:
            change = changes.retain(rng.choice("abc"), bytes(rng.choice((1, 9, 150))))
            waiting.append(
                SpoolRecord(time_unix_nano=step, readings=[{}] * rng.randint(0, 2), changes=[change])
            )
            spool.add(waiting[-1], write_within_ns=rng.choice((0, 5 * SECOND)))
        elif choice < 0.5:
            process.wait(2 * SECOND)
        elif choice < 0.75 and process.jobs:
            file.is_failing = rng.random() < 0.2
            process.end_job()
        elif choice < 0.97:
            oldest = spool.oldest()[: rng.randint(1, 3)]
            assert oldest == waiting[: len(oldest)]
            if oldest:
                spool.release(oldest)
                del waiting[: len(oldest)]
        else:
            process, waiting = Process(file, writer=step + 1), records_in(file)
        spool, stored = process.spool, records_in(file)
        assert spool.contents.reading_count == sum(len(record.readings) for record in waiting)
        last = {record.changes[0].set_retained.topic: record.changes[0] for record in waiting}
        assert {topic: one.change for topic, one in spool.contents.retained.items()} == last
        for record in waiting:
            assert (record in stored) == (
                record.writer != spool.writer or record.number <= spool.durable_number
            )
        assert spool.size_bytes == len(file.data) + sum(
            16 + one.ByteSize() for one in waiting if one not in stored
        )

    file.is_failing = False
    for _ in range(200):
        process.settle(5 * SECOND)
        spool.release(spool.oldest()[:1])
    assert (spool.is_empty, spool.size_bytes, spool.contents.damaged_bytes, file.data) == (True, 0, 0, b"")


@pytest.mark.parametrize(("is_failing", "due_ns"), [(False, 3 * SECOND), (True, 5 * SECOND)])
def test_records_are_written_at_the_earliest_of_their_times_or_five_seconds_after_a_failure(
    is_failing, due_ns, caplog
):
    file = MemorySpoolFile()
    process, heard = Process(file), []
    process.spool.listeners.append(lambda: heard.append(process.spool.durable_number))
    file.is_failing = is_failing
    for delay_s in (4, 0 if is_failing else 3, 9):
        process.spool.add(SpoolRecord(), write_within_ns=delay_s * SECOND)
        process.settle()
    file.is_failing = False

    process.settle(due_ns - 1)
    assert file.write_count == 0
    process.settle(1)
    assert (file.write_count, heard[0], heard[-1], process.spool.failure) == (1, 0, 3, "")
    assert caplog.text.count("the spool has failed") == is_failing


def test_the_summary_has_the_newest_times_and_the_highest_stamp_of_what_waits():
    contents = SpoolContents()
    assert (contents.newest_ns, contents.broker_newest_ns) == (0, 0)
    records = [
        SpoolRecord(number=time, time_unix_nano=time, source=source, stamp={"epoch": time}, changes=changed)
        for time, source, changed in (
            (9, "WIRED", []),
            (7, "NAMED", [changes.clear("a")]),
            (5, "NAMED", [changes.clear("a")]),
        )
    ]
    for record in records:
        contents.add(record)
    assert (contents.newest_ns, contents.broker_newest_ns, contents.highest_stamps) == (9, 7, {0: (7, 0)})
    for record in records:
        contents.remove(record)
    contents.add(records[-1])
    assert contents.highest_stamps == {0: (5, 0)}


@pytest.mark.parametrize("slice_bytes", range(17, 60, 3))
def test_damage_and_a_cut_cost_the_same_wherever_a_slice_ends(slice_bytes, monkeypatch):
    monkeypatch.setattr(spool_frames, "SLICE_BYTES", slice_bytes)
    file = MemorySpoolFile()
    whole = encode_frames(
        [SpoolRecord(readings=[{}] * count).SerializeToString() for count in (1, 2, 40, 0)], 0
    )
    for data, reading_count, file_bytes, damaged_bytes, cut_bytes in (
        (whole, 43, 150, 0, 0),
        (whole[:20] + b"!" + whole[21:], 41, 150, 20, 0),
        (whole[:133], 3, 38, 0, 95),
        (whole[:53], 3, 38, 0, 15),
        (whole[:38] + bytes(16), 3, 38, 16, 0),
        (whole[:133] + b"!", 3, 38, 96, 0),
    ):
        file.data = data
        found = scan(file)
        assert (found.reading_count, found.file_bytes) == (reading_count, file_bytes)
        assert (found.damaged_bytes, found.cut_bytes) == (damaged_bytes, cut_bytes)
    file.data = whole
    assert read_slice(file, 38, 133).records == [], "what was written after a backup began is not in it"
    file.data = bytes(99)
    assert (scan(file).damaged_bytes, file.data) == (99, b"")


def read_from_card(monkeypatch, bad_blocks, *, failure_count=1_000, number=errno.EIO):
    """Return a part of 20 blocks of ones that begins and ends within a block. Reads of the bad ones fail so often."""
    failures = iter(range(failure_count, 0, -1))

    class Card(io.BytesIO):
        def read(self, size):
            is_bad = any(
                self.tell() // BLOCK <= block <= (self.tell() + size - 1) // BLOCK for block in bad_blocks
            )
            if is_bad and next(failures, 0):
                raise OSError(number, "bad")
            return super().read(size)

    monkeypatch.setattr(Path, "open", lambda *_: Card(b"\1" * 20 * BLOCK))
    return DiskSpoolFile(Path()).read(100, 19 * BLOCK)


def test_a_read_tries_three_times_and_has_zeros_for_up_to_sixteen_bad_blocks(monkeypatch):
    assert read_from_card(monkeypatch, [1], failure_count=5) == b"\1" * 19 * BLOCK
    assert read_from_card(monkeypatch, [1], failure_count=6).count(0) == BLOCK
    expected = b"\1" * (BLOCK - 100) + bytes(16 * BLOCK) + b"\1" * (2 * BLOCK + 100)
    assert read_from_card(monkeypatch, range(1, 17)) == expected
    for failure in ({"bad_blocks": range(17)}, {"bad_blocks": [1], "number": errno.EBADF}):
        with pytest.raises(StorageFailed):
            read_from_card(monkeypatch, **failure)


def test_a_write_replaces_the_files_end_and_leaves_64_mib_of_the_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=(64 << 20) + 4))
    file = DiskSpoolFile(tmp_path)
    file.write(0, b"abcd")
    file.write(2, b"x")
    with pytest.raises(StorageFailed, match="only 64 MiB free"):
        file.write(3, b"large")
    assert (file.read(0, 9), file.size_bytes(), (tmp_path / "spool").stat().st_mode & 0o777) == (
        b"abx",
        3,
        0o600,
    )
    file.delete()
    assert file.size_bytes() == 0
