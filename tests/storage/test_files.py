"""The small files of a data directory, the space that is reserved, and the readers over a store."""

import errno
import os
import random
import shutil
from contextlib import closing, nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from appliance.errors import CorruptData, DataDirectoryRefused, InDoubt, StorageFailed
from appliance.model import Inheritance, MachineId, Member, Ownership, Position, ReturnedMember
from appliance.storage import files, layout, lmdb_files
from appliance.storage.batch import Append, JournalState
from appliance.storage.directory import DataDirectory, discard, kept_from_others, mark_diverged, page_sizes
from appliance.storage.identity import Identity, stored_name
from appliance.storage.lmdb_environment import create_environment
from appliance.storage.lmdb_journal import LmdbJournal
from appliance.storage.lmdb_store import POSITION_KEY, LmdbStore, decode_position
from appliance.storage.overlay import Overlay
from appliance.storage.records import encode_record
from appliance.storage.ring_file import RingFile
from appliance.storage.ring_pages import blank_page
from appliance.storage.store import StoreBatch
from appliance.storage.wear import WRITTEN, WriteCount
from tests.storage.damaged_pages import make_unreadable
from tests.storage.memory import MemoryDisk, MemoryStore
from tests.storage.open_files import open_files

KIB = 1_024
MEMBER = Member(1, "pi", 1, "pi:1")
YIELDED = Inheritance(
    version=3, session=4, yielded_session=5, ownership=Ownership.YIELDED, yielded_address="192.0.2.5"
)
RETURNED = ReturnedMember("old", 5, 6)


def open_directory(path, name="pi"):
    return DataDirectory.open(
        path, name=name, machine_id=MachineId("m"), founders=[], draw_member_id=lambda: 1
    )


def test_a_file_is_replaced_whole_over_what_a_failed_write_has_left(tmp_path):
    (tmp_path / "file.tmp").write_bytes(b"a longer rest")
    before_bytes = WRITTEN.total_bytes
    files.write_file(tmp_path / "file", b"new")
    assert ((tmp_path / "file").read_bytes(), WRITTEN.total_bytes - before_bytes) == (b"new", 28 * KIB)
    with pytest.raises(StorageFailed, match=r"failed: No such file or directory \(.*missing/file.tmp\)"):
        files.write_file(tmp_path / "missing/file", b"")


def test_a_link_is_removed_and_not_what_it_names(tmp_path):
    (tmp_path / "folder").mkdir()
    for target in ("folder", "nothing"):
        (tmp_path / "link").symlink_to(target)
        files.remove(tmp_path / "link")
    assert os.listdir(tmp_path) == ["folder"]


def test_the_wear_is_taken_once():
    count = WriteCount()
    taken = []
    for size_bytes in (1, 0, 4 * KIB + 1):
        count.add_flush(size_bytes)
        count.end_interval()
        taken.append(count.take())
    assert taken == [16 * KIB, 0, 20 * KIB]


@pytest.mark.parametrize(("refusal", "is_reserved"), [(errno.ENOSPC, False), (errno.EOPNOTSUPP, True)])
def test_the_journal_reserves_a_mebibyte_more_than_it_needs(tmp_path, monkeypatch, refusal, is_reserved):
    asked = []

    def allocate(_descriptor, size_bytes):
        asked.append(size_bytes // KIB)
        if len(asked) > 1:
            raise OSError(refusal, "refused")

    monkeypatch.setattr(files, "_fallocate", allocate)
    with closing(LmdbJournal.create(tmp_path / "journal")) as journal:
        assert [journal.reserve(kib * KIB) for kib in (4, 1_028, 1_029)] == [True, True, is_reserved]
    assert asked == [8 + 4 + 1_024, 8 + 1_029 + 1_024]


@pytest.mark.parametrize("content", [b"", b"1" * 30])
def test_the_lock_names_its_holder_if_it_can(tmp_path, content):
    (tmp_path / "LOCK").write_bytes(content)
    with kept_from_others(tmp_path):
        assert (tmp_path / "LOCK").read_text().startswith(f"{os.getpid()}\n")
        with pytest.raises(DataDirectoryRefused, match=f"in use by process {os.getpid()};"):
            discard(tmp_path)
        (tmp_path / "LOCK").write_bytes(b"")
        with pytest.raises(DataDirectoryRefused, match="in use by process unknown;"):
            discard(tmp_path)


def test_opening_and_refusing_a_directory_leaves_no_file_open(tmp_path):
    with open_directory(tmp_path) as directory:
        assert open_files(tmp_path)
        assert directory.journal.recover().last == directory.store.checkpoint()
        with pytest.raises(DataDirectoryRefused):
            open_directory(tmp_path)
    with pytest.raises(DataDirectoryRefused):
        open_directory(tmp_path, "other")
    with pytest.raises(DataDirectoryRefused):
        DataDirectory.open_as_found(tmp_path, name="other")
    assert (stored_name(tmp_path), page_sizes(tmp_path)["journal/data.mdb"]) == ("pi", 4 * KIB)
    discard(tmp_path)
    assert (stored_name(tmp_path), stored_name(tmp_path / "none"), page_sizes(tmp_path / "none")) == (
        "",
        "",
        {},
    )
    with pytest.raises(DataDirectoryRefused, match="holds no node"):
        DataDirectory.open_as_found(tmp_path)
    assert not open_files(tmp_path)


def test_a_renewed_cluster_forgets_the_marks_of_the_old_one_and_remembers_the_last_sixteen(tmp_path):
    with open_directory(tmp_path) as directory:
        for name in ("REMOVED", "DIVERGED"):
            (tmp_path / name).write_bytes(bytes(9))
        assert directory.diverged_reason == f"{tmp_path}/DIVERGED exists"
        mark_diverged(tmp_path, "another log")
        assert directory.diverged_reason == "another log"
        for cluster_id in range(1, 19):
            directory.renew_cluster(cluster_id, (), 5, machine_id=MachineId("m"), last=Position(9, 2))
        for cluster_id in (*range(21, 38), 37):
            directory.outlive(cluster_id)
        directory.remember_reached({2: "b:1", 1: "a:1"})
    with open_directory(tmp_path) as directory:
        found = directory.identity
        assert (found.superseded, found.outlived) == (tuple(range(2, 18)), tuple(range(22, 38)))
        assert (found.recovered_index, found.recovered_term, found.reached) == (
            9,
            2,
            ((1, "a:1"), (2, "b:1")),
        )
        assert (directory.removed_reason, directory.diverged_reason) == ("", "")


@pytest.mark.parametrize(
    ("key", "decode"),
    [
        (layout.STATE_KEY, layout.decode_state),
        (layout.PEERS_KEY, layout.decode_peers),
        (layout.LAP_KEY, layout.decode_lap),
        (layout.entry_key(2), lambda record: layout.decode_entry(2, record)),
        (b"e", layout.entry_index),
    ],
)
def test_a_record_of_the_journal_with_a_right_checksum_and_a_wrong_size_is_damage(key, decode):
    with pytest.raises(CorruptData):
        decode(encode_record(key, bytes(7)))


def test_an_overlay_reads_as_the_store_would_after_its_batches():
    rng, store = random.Random(1), MemoryStore(MemoryDisk())
    keys = [(table, key) for table in ("keys", "meta") for key in (b"a", b"aa", b"ab", b"b", b"ba")]
    for index in range(2, 60):
        if index % 5 == 2:
            overlay = Overlay.over(store.snapshot())
        puts = [(*key, b"%d" % index) for key in rng.sample(keys, 3)]
        batch = StoreBatch(Position(index, 1), puts, rng.sample(keys, 1), rng.sample(keys, index % 2))
        store.commit(batch)
        overlay = overlay.after(batch)
        found, expected = (
            [
                one.position,
                *one.records(),
                *one.keys("keys"),
                *one.scan("meta", b"aa", b"b"),
                *(one.get(*key) for key in keys),
            ]
            for one in (overlay, store.snapshot())
        )
        assert found == expected


@pytest.mark.parametrize(("size_bytes", "error"), [(510, None), (511, AssertionError)])
def test_a_key_of_the_store_has_what_lmdb_leaves_beside_the_tables_byte(tmp_path, size_bytes, error):
    with open_directory(tmp_path) as directory, pytest.raises(error) if error else nullcontext():
        directory.store.commit(StoreBatch(Position(2, 1), [("keys", bytes(size_bytes), b"")]))


def test_a_store_takes_no_commit_after_one_has_failed(tmp_path):
    with closing(LmdbStore.create(tmp_path, map_bytes=64 * KIB)) as store:
        for size_bytes, words in ((64 * KIB, "the map is full"), (1, "an earlier commit failed")):
            with pytest.raises(StorageFailed, match=words):
                store.commit(StoreBatch(Position(2, 1), [("keys", b"k", bytes(size_bytes))]))


def test_an_install_fills_its_pages_and_takes_records_in_any_order(tmp_path):
    records = [("keys", b"%03d" % number, bytes(1_300)) for number in range(90)]
    installer = LmdbStore.create(tmp_path).begin_install(Position(2, 1))
    installer.add([*records[:-1], (*records[-1][:2], b"earlier"), records[-1], records[0]])
    with closing(installer.finish()) as store, store.snapshot() as reader:
        assert list(reader.records()) == records
        # Three records fit a page. The others are the branch, and the one that the position has split.
        assert store.size_bytes() == store.pages().used_bytes <= 32 * 4 * KIB


def test_a_term_that_falls_in_the_journal_is_damage():
    chain = layout.EntryChain(JournalState())
    with pytest.raises(CorruptData, match="entry 3: term 1 after term 2"):
        chain.check_all(layout.encode_entry((b"", index, term)) for index, term in ((2, 2), (3, 1)))


def test_the_rings_entries_count_in_the_journals_size_and_the_scrub_misses_a_page(tmp_path):
    with open_directory(tmp_path) as directory:
        journal, sizes = directory.journal, []
        journal.allow_ring()
        for index in (2, 3):
            journal.commit([Append(((bytes(100), index, 1),))])
            sizes.append(journal.size_bytes())
        assert sizes[1] - sizes[0] == 100 + layout.ENTRY_OVERHEAD
        journal.verify_ring()
        with (tmp_path / "journal/ring").open("r+b") as ring:
            ring.write(blank_page(0))
        with pytest.raises(CorruptData, match="of an earlier lap"):
            journal.verify_ring()


@pytest.mark.parametrize(
    ("method", "arguments", "changed"),
    [
        ("bind", [MachineId("n", "b")], {"machine": "n", "board": "b"}),
        (
            "move",
            [MachineId("n"), 8],
            {
                "machine": "n",
                "cluster_id": 8,
                "outlived": (),
                "has_changed_board": True,
                "moved_from": 7,
                "inheritance": Inheritance(version=2, session=7),
            },
        ),
        ("remember_inheritance", [YIELDED], {"inheritance": YIELDED}),
        ("remember_returned", [(RETURNED,)], {"returned": (RETURNED,)}),
        ("remember_members", [[MEMBER], 4], {}),
        ("remember_members", [[MEMBER], 5], {"members": (MEMBER,)}),
        ("set_cluster", [7, [MEMBER]], {"members": (MEMBER,), "members_version": 1}),
    ],
)
def test_each_change_of_the_identity_is_stored_and_changes_nothing_else(tmp_path, method, arguments, changed):
    with open_directory(tmp_path) as directory:
        new = directory.identity
        directory.renew_cluster(7, (), 5, machine_id=MachineId("m"), last=Position(9, 2))
        directory.outlive(3)
        expected = replace(directory.identity, **changed)
        getattr(directory, method)(*arguments)
    with DataDirectory.open_as_found(tmp_path) as directory:
        assert directory.identity == expected
    assert new == Identity(1, "pi", "m", 0, (), (), 1, (), (), 1, 0, 0, (), (), has_changed_board=False)


@pytest.mark.parametrize(
    ("damage", "error", "words"),
    [
        (lambda path: (path / "CURRENT").unlink(), InDoubt, "has an identity but no CURRENT"),
        (
            lambda path: ((path / "identity").unlink(), (path / "identity").mkdir()),
            DataDirectoryRefused,
            "identity cannot be read: Is a dir",
        ),
        (
            lambda path: (path.rename(path.with_name("old")), path.touch()),
            DataDirectoryRefused,
            "is a file, a directory is expected",
        ),
        (shutil.rmtree, DataDirectoryRefused, "does not exist: nothing was changed"),
        (
            lambda path: (shutil.rmtree(path), [(path / name).mkdir(parents=True) for name in "abcdef"]),
            DataDirectoryRefused,
            "holds a, b, c, d, e, which is not",
        ),
    ],
)
def test_a_directory_that_is_opened_as_found_must_be_whole(tmp_path, damage, error, words):
    open_directory(tmp_path / "data").close()
    damage(tmp_path / "data")
    with pytest.raises(error, match=words):
        DataDirectory.open_as_found(tmp_path / "data")


def test_all_that_a_node_stores_is_private_to_its_user(tmp_path):
    open_directory(tmp_path / "data").close()
    discard(tmp_path / "data", keep_in="discarded.1")
    open_directory(tmp_path / "data").close()
    modes = {(path.is_dir(), path.stat().st_mode & 0o777) for path in tmp_path.rglob("*")}
    assert modes == {(True, 0o700), (False, 0o600)}


def test_a_new_environment_gets_the_attribute_against_copy_on_write_beside_its_others(tmp_path, monkeypatch):
    calls = []

    def ioctl(_descriptor, request, flags):
        calls.append((request, flags.value))
        flags.value = 0x10

    monkeypatch.setattr(files.fcntl, "ioctl", ioctl)
    LmdbJournal.create(tmp_path / "journal").close()
    # FS_IOC_GETFLAGS, FS_IOC_SETFLAGS and FS_NOCOW_FL of linux/fs.h.
    assert calls == [(0x80086601, 0), (0x40086602, 0x800010)]


def test_reserving_space_keeps_a_files_size_and_notices_a_refusal(tmp_path):
    (tmp_path / "file").touch()
    assert [files.reserve_space(tmp_path / "file", size_bytes) for size_bytes in (64 * KIB, -1)] == [
        True,
        False,
    ]
    assert (tmp_path / "file").stat().st_size == 0


@pytest.mark.parametrize(("free_bytes", "is_made"), [(8 << 20, True), ((8 << 20) - 1, False)])
def test_a_ring_needs_8_mib_of_free_space_and_its_lack_is_logged_once(
    tmp_path, monkeypatch, caplog, free_bytes, is_made
):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=free_bytes))
    (tmp_path / "ring.tmp").touch()
    ring = RingFile(tmp_path / "ring", lambda: None)
    assert [ring.create(), ring.create(), os.listdir(tmp_path)] == [is_made, is_made, ["ring"] * is_made]
    assert caplog.text.count("small writes wear the card more") == (not is_made)


def test_a_file_is_walked_at_each_start_up_to_its_limit(tmp_path, monkeypatch):
    with closing(LmdbJournal.create(tmp_path / "journal")) as journal:
        journal.begin_boot()
    file = tmp_path / "journal/data.mdb"
    file.write_bytes(file.read_bytes()[: 8 * KIB] + bytes(4 * KIB))
    monkeypatch.setattr(lmdb_files, "WALK_BYTES_MAX", 12 * KIB - 1)
    lmdb_files.check_data_file(tmp_path / "journal")
    monkeypatch.setattr(lmdb_files, "WALK_BYTES_MAX", 12 * KIB)
    with pytest.raises(CorruptData, match="corrupt or cut short: page 2 has a wrong header; "):
        lmdb_files.check_data_file(tmp_path / "journal")


@pytest.mark.parametrize("walk_bytes_max", [0, 8 * KIB])
def test_an_unreadable_sector_is_found_before_its_file_is_mapped(tmp_path, monkeypatch, walk_bytes_max):
    LmdbJournal.create(tmp_path / "journal").close()
    make_unreadable(monkeypatch, 4 * KIB)
    monkeypatch.setattr(lmdb_files, "WALK_BYTES_MAX", walk_bytes_max)
    with pytest.raises(CorruptData, match="unreadable near byte 4096: bad sector"):
        LmdbJournal.open(tmp_path / "journal")


@pytest.mark.parametrize("missing", [2, 4])
def test_a_read_of_the_journal_names_an_entry_that_is_missing(tmp_path, missing):
    environment = create_environment(tmp_path / "journal", map_bytes=1 << 20)
    with closing(LmdbJournal(environment)) as journal:
        journal.commit([Append(tuple((b"", index, 1) for index in (2, 3, 4)))])
        with environment.begin(write=True) as transaction:
            transaction.delete(layout.entry_key(missing))
        with pytest.raises(CorruptData, match=f"entry {missing}: is missing"):
            journal.read(2, count_max=9, bytes_max=9)


def test_a_store_without_its_pointer_or_with_a_position_of_another_size_is_refused(tmp_path):
    with pytest.raises(DataDirectoryRefused, match="CURRENT is missing"):
        LmdbStore.open(tmp_path)
    with pytest.raises(CorruptData, match="store position: 7 bytes"):
        decode_position(encode_record(POSITION_KEY, bytes(7)))
