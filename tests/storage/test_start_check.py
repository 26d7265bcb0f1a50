"""The check of a data.mdb at a start: what it reads, what it finds, and that it passes every sound file."""

import errno
import os
import shutil
from contextlib import closing, suppress
from random import Random
from unittest.mock import Mock

import lmdb
import pytest

from appliance.errors import CorruptData, DataDirectoryRefused, DiskFull, StorageFailed
from appliance.limits import KIB, PAGE_BYTES
from appliance.model import MachineId, Position
from appliance.storage import lmdb_files, lock, recent_commits
from appliance.storage.batch import Append
from appliance.storage.directory import DataDirectory, kept_from_others
from appliance.storage.lmdb_environment import create_environment
from appliance.storage.lmdb_files import CheckCancelled, CheckDepth, FileCheck, check_data_file
from appliance.storage.lmdb_journal import LmdbJournal
from appliance.storage.lmdb_layout import value_page_count
from appliance.storage.lmdb_store import LmdbStore
from appliance.storage.lmdb_tree import TreeWalk
from appliance.storage.records import encode_record
from appliance.storage.store import StoreBatch, full_key
from tests.storage.damaged_pages import FULL, RECENT, USUAL, check, content_of, make_unreadable, overwrite
from tests.tiers import sampled

FATAL = {"full": DiskFull("no space"), "io-error": StorageFailed("bad sector")}


@pytest.fixture
def large(monkeypatch):
    """Let every file count as large, and about the last three commits of `grow` as recent."""
    monkeypatch.setattr(lmdb_files, "WALK_BYTES_MAX", 0)
    monkeypatch.setattr(recent_commits, "RECENT_BYTES", 150 * KIB)
    monkeypatch.setattr(recent_commits, "COMMIT_WEIGHT_BYTES_MIN", 10 * KIB)


def block(series, index):
    return Random(f"{series} {index}").randbytes(8_000)


def grow(store, indexes):
    """Commit like checkpoints: a new block and a replaced tail for each series, and old blocks go."""
    for index in indexes:
        puts = [("blocks", bytes([series, index]) * 20, block(series, index)) for series in range(5)]
        puts += [("heads", bytes([series]), block(-series - 1, index)[: 900 * series]) for series in range(5)]
        store.commit(StoreBatch(Position(index, 1), puts, [("blocks", bytes([0, index // 2]) * 20)]))


@pytest.fixture
def file(tmp_path, large):
    with closing(LmdbStore.create(tmp_path)) as store:
        grow(store, range(2, 40))
    return tmp_path / "store.1/data.mdb"


def commit_at_random(folder, rng):
    """Yield after each commit to a young file with a large delete. Small pages make its free lists long."""
    create_environment(folder, map_bytes=1 << 30, page_bytes=1_024).close()
    with lmdb.Environment(str(folder), map_size=1 << 30, lib_version=0, sync=False) as environment:
        reader = environment.begin()
        for step in range(20):
            with environment.begin(write=True) as transaction:
                transaction.delete(b"bulk")
                if step == 0:
                    transaction.put(b"bulk", bytes(rng.randrange(1_000 * KIB, 3_000 * KIB)))
                for number in rng.sample(range(60), rng.randrange(1, 8)):
                    transaction.delete(b"%d" % number)
                    transaction.put(b"%d" % number, bytes(rng.choice((10, 300, rng.randrange(20_000)))))
            reader.abort()
            if rng.random() < 0.1:
                reader = environment.begin()
            yield


@pytest.mark.slow
@pytest.mark.parametrize("seed", sampled(range(10), 10))
def test_a_sound_file_passes_after_each_commit(tmp_path, monkeypatch, seed, caplog):
    rng, read_overflow, spare_pages = Random(seed), TreeWalk._read_overflow, set()

    def note_spare_pages(walk, values):
        for value, content, page_count in read_overflow(walk, values):
            spare_pages.add(page_count - value_page_count(value.size_bytes, 1_024))
            yield value, content, page_count

    monkeypatch.setattr(TreeWalk, "_read_overflow", note_spare_pages)
    for _ in range(40):
        for _ in commit_at_random(tmp_path / "e", rng):
            check_data_file(tmp_path / "e", FileCheck(FULL))
        shutil.rmtree(tmp_path / "e")
    assert max(spare_pages) > 0, "LMDB has shrunk no free list in place"
    assert caplog.text == ""


def test_a_check_after_a_crash_reads_the_tree_and_the_recent_records(file):
    usual, recent, full = (check(file, depth).read_bytes for depth in CheckDepth)
    assert 150 * KIB < recent - usual < 300 * KIB
    assert 0.9 * file.stat().st_size < full - usual < file.stat().st_size


@pytest.mark.parametrize("is_unreadable", [False, True])
@pytest.mark.parametrize(("index", "depth"), [(39, RECENT), (37, RECENT), (30, FULL)])
def test_a_bad_sector_in_an_older_value_is_left_to_the_full_check(
    file, monkeypatch, index, depth, is_unreadable
):
    offset = file.read_bytes().index(block(3, index)) + 5_000
    if is_unreadable:
        make_unreadable(monkeypatch, offset)
    else:
        overwrite(file, offset, bytes(512))
    check(file, CheckDepth(depth - 1))
    with pytest.raises(CorruptData, match="bad sector" if is_unreadable else "store blocks 03.*checksum"):
        check(file, depth)


@pytest.mark.slow
def test_no_lost_page_of_the_recent_commits_goes_unnoticed(tmp_path, file):
    before = file.read_bytes()
    with closing(LmdbStore.open(tmp_path)) as store:
        grow(store, range(40, 43))
    after, expected = file.read_bytes(), content_of(tmp_path)
    found_count = 0
    for offset in range(2 * PAGE_BYTES, len(after), PAGE_BYTES):
        old, new = (content[offset : offset + PAGE_BYTES] for content in (before, after))
        if old != new:
            overwrite(file, offset, old or bytes(PAGE_BYTES))
            try:
                check(file, RECENT)
            except CorruptData:
                found_count += 1
            else:
                assert content_of(tmp_path) == expected, "only a page that is free again may be lost"
            overwrite(file, offset, new)
    assert found_count > 30


def test_an_older_version_with_a_right_checksum_is_a_lost_write(file):
    newest, older = (encode_record(full_key("heads", b"\4"), block(-5, index)[:3_600]) for index in (39, 36))
    overwrite(file, file.read_bytes().index(newest), older)
    with pytest.raises(CorruptData, match="store heads 04: is an older version"):
        check(file, RECENT)


def test_what_an_earlier_release_has_written_meanwhile_is_no_damage(tmp_path, file):
    key = full_key("heads", b"\4")
    with (
        lmdb.Environment(str(file.parent), map_size=1 << 30, lib_version=0) as old,
        old.begin(write=True) as writing,
    ):
        writing.put(key, encode_record(key, b"other"))
    check(file, FULL)
    with closing(LmdbStore.open(tmp_path)) as store:
        store.commit(StoreBatch(Position(50, 1)))
    check(file, FULL)


@pytest.mark.parametrize("table", ["blocks", "summaries"])
@pytest.mark.usefixtures("large")
def test_the_end_of_an_install_is_recent_and_a_damaged_summary_stops_no_start(tmp_path, table):
    installer = LmdbStore.create(tmp_path).begin_install(Position(9, 1))
    installer.add([(table, bytes([index]), block(1, index)) for index in range(40)])
    installer.finish().close()
    file = tmp_path / "store.2/data.mdb"
    overwrite(file, file.read_bytes().index(block(1, 39)), bytes(9))
    if table == "summaries":
        check(file, FULL)
    else:
        with pytest.raises(CorruptData, match="checksum"):
            check(file, RECENT)


def test_a_manifest_has_its_golden_bytes(tmp_path, monkeypatch):
    monkeypatch.setattr(recent_commits, "RECENT_BYTES", 0)
    with closing(LmdbStore.create(tmp_path)) as store:
        store.commit(StoreBatch(Position(2, 1), [("keys", b"j", b"v")]))
        store.commit(StoreBatch(Position(3, 1), [("keys", b"k", b"v")], [("keys", b"j"), ("keys", b"none")]))
    with lmdb.Environment(str(tmp_path / "store.1"), lib_version=0) as opened, opened.begin() as reading:
        (key, record), _position, _value, (last_key, trailer) = reading.cursor()
    assert (last_key, trailer[5:]) == (b"\xffcommit", key)
    assert key.hex() == "00636f6d6d697400000000000000020000000000040000"
    assert record[5:] == bytes.fromhex(
        "00000000000000 00020000000000046a 000201a19e76c0046b 000901ccff61c000706f736974696f6e"
    )


def test_the_manifests_of_0_7_0_list_no_deletes_and_are_no_damage(tmp_path, monkeypatch):
    with closing(LmdbStore.create(tmp_path)) as store:
        store.commit(StoreBatch(Position(2, 1), [("keys", b"j", b"v")]))
        with monkeypatch.context() as earlier:
            # What 0.7.0 writes for the next commit.
            manifest = bytes.fromhex("000201a19e76c0046b 000901ccff61c000706f736974696f6e")
            earlier.setattr(
                recent_commits,
                "encode_record",
                lambda key, payload: encode_record(
                    key, manifest if recent_commits.is_manifest(key) else payload
                ),
            )
            store.commit(StoreBatch(Position(3, 1), [("keys", b"k", b"v")], [("keys", b"j")]))
        store.commit(StoreBatch(Position(4, 1)))
    check(tmp_path / "store.1/data.mdb", RECENT)


@pytest.mark.slow
@pytest.mark.parametrize("seed", sampled(range(10), 10))
def test_a_file_with_a_changed_byte_is_refused_or_reads_as_before(tmp_path, file, seed):
    rng = Random(seed)
    sound, expected = file.read_bytes(), content_of(tmp_path)
    pages = range(2 * PAGE_BYTES, len(sound), PAGE_BYTES)
    tree_pages = [offset for offset in pages if sound[offset + 8 : offset + 12] in (b"\0\0\1\0", b"\0\0\2\0")]
    for _ in range(200):
        in_tree = rng.choice(tree_pages) + rng.choice(
            (rng.randrange(40), PAGE_BYTES - 1 - rng.randrange(200))
        )
        # A changed number of a transaction may choose the older meta page, which only the peers notice.
        in_meta = rng.choice((0, PAGE_BYTES)) + rng.randrange(144)
        offset = rng.choice((in_tree, in_tree, in_meta, rng.choice(pages) + rng.randrange(16)))
        overwrite(file, offset, bytes([sound[offset] ^ 1 << rng.randrange(8)]))
        try:
            check(file, FULL)
        except (CorruptData, DataDirectoryRefused):
            pass
        else:
            assert content_of(tmp_path) == expected
        overwrite(file, offset, sound[offset : offset + 1])


@pytest.mark.usefixtures("large")
def test_a_long_log_of_small_entries_is_checked_only_at_its_end(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(lmdb_files, "RECENT_BYTES", 100 * KIB)
    with closing(LmdbJournal.create(tmp_path / "journal")) as journal:
        journal.commit([Append(tuple((b"%0900d" % index, index, 1) for index in range(2, 4_000)))])
    file = tmp_path / "journal/data.mdb"
    check_data_file(file.parent, progress := FileCheck(RECENT))
    assert (progress.read_bytes < file.stat().st_size / 3, caplog.text) == (True, "")
    for index, depth in ((100, FULL), (3_950, RECENT)):
        overwrite(file, file.read_bytes().index(b"%0900d" % index) // PAGE_BYTES * PAGE_BYTES, bytes(16))
        check_data_file(file.parent, FileCheck(CheckDepth(depth - 1)))
        with pytest.raises(CorruptData, match="wrong header"):
            check_data_file(file.parent, FileCheck(depth))


def open_directory(data):
    return DataDirectory.open(
        data, name="a", machine_id=MachineId("m"), founders=["a"], draw_member_id=lambda: 1
    )


@pytest.mark.parametrize(
    ("history", "depth"),
    [
        ("run", USUAL),
        ("run command lock", USUAL),
        ("crash", RECENT),
        ("crash command lock", RECENT),
        ("crash boot", RECENT),
        ("crash boot crash", RECENT),
        ("crash crash boot", RECENT),
        ("crash run crash", RECENT),
        ("crash stop-in-check stop-in-check", RECENT),
        ("crash crash-after-scrub", RECENT),
        ("crash-after-scrub crash", FULL),
        ("crash crash", FULL),
        ("crash command crash", FULL),
        ("crash crash crash", FULL),
        ("crash crash stop-in-check boot", FULL),
        ("crash crash run", USUAL),
        ("full", RECENT),
        ("full full full", RECENT),
        ("full crash", RECENT),
        ("crash full full", RECENT),
        ("crash full crash", FULL),
        ("crash crash full", RECENT),
        ("crash crash full crash", FULL),
        ("io-error io-error", FULL),
        ("no-block run", USUAL),
        ("no-block full full full", RECENT),
        ("no-block crash", RECENT),
        ("no-block crash crash", FULL),
        ("crash no-block crash", FULL),
        ("earlier-release boot", FULL),
        ("earlier-release command lock", FULL),
        ("earlier-release crash-in-check boot", FULL),
        ("earlier-release crash", RECENT),
    ],
)
def test_only_a_repeated_crash_or_one_of_an_earlier_release_needs_the_full_check(
    tmp_path, monkeypatch, history, depth
):
    open_directory(tmp_path).close()
    file = tmp_path / "LOCK"
    for event in history.split():
        if event == "boot":
            monkeypatch.setattr(lock, "boot_id", lambda: "b007")
        elif event == "earlier-release":
            file.write_text("7\n")
        elif event == "no-block":
            monkeypatch.setattr(os, "pwrite", Mock(side_effect=OSError(errno.ENOSPC, "full")))
        elif event == "lock":
            with kept_from_others(tmp_path):
                pass
        else:
            with (
                DataDirectory.open_as_found(tmp_path)
                if event == "command"
                else open_directory(tmp_path) as directory
            ):
                assert directory.journal
                directory.check.is_cancelled = event.endswith("in-check")
                with suppress(CheckCancelled):
                    assert directory.store
                if event.endswith("after-scrub"):
                    directory.note_scrubbed()
                if event in FATAL:
                    directory.note_fatal(FATAL[event])
                while_running = file.read_bytes()
            if event.startswith(("crash", *FATAL)):
                file.write_bytes(while_running)
    with open_directory(tmp_path) as directory:
        assert directory.check.depth is depth
