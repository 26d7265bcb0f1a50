"""The readers of a damaged directory, page by page. tests/node/salvage tests the backup of what they find."""

import os
from contextlib import closing

import pytest

from appliance.errors import CorruptData, DataDirectoryRefused
from appliance.model import HardState, Position
from appliance.storage.batch import Append, SetHardState, TrimTo
from appliance.storage.lmdb_environment import create_environment, open_environment
from appliance.storage.lmdb_extents import reach_bytes
from appliance.storage.lmdb_files import check_data_file, parse_meta
from appliance.storage.lmdb_journal import LmdbJournal
from appliance.storage.lmdb_store import LmdbStore
from appliance.storage.records import encode_record
from appliance.storage.remains.at_rest import at_rest
from appliance.storage.remains.journal import JournalRemains
from appliance.storage.remains.lmdb_pages import ALL_KEYS, LmdbPages, UnreliableFile
from appliance.storage.remains.store import StoreRemains
from appliance.storage.store import StoreBatch
from tests.storage.open_files import open_files

PAGE = 4_096
MAP_BYTES = 16 << 20
KEYS = [b"k%03d" % number for number in range(60)]


def environment_with(directory, values, page_bytes=PAGE):
    """Return the file of an environment with these values, written in one commit."""
    environment = create_environment(directory, map_bytes=MAP_BYTES, page_bytes=page_bytes)
    with closing(environment), environment.begin(write=True) as transaction:
        for key, value in values.items():
            transaction.put(key, encode_record(key, value))
    return directory / "data.mdb"


def overwrite(path, offset, data):
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def found_in(path):
    with closing(LmdbPages(path)) as pages:
        return sorted(pages.records), pages.lost


@pytest.mark.parametrize("value_bytes", [100, PAGE - 21, PAGE - 20, 20 * PAGE])
def test_a_files_reach_is_the_end_of_its_last_page(tmp_path, value_bytes):
    """A page's header and a record's envelope take 21 bytes."""
    path = environment_with(tmp_path / "e", dict.fromkeys(KEYS, bytes(100)) | {b"z": bytes(value_bytes)})
    size_bytes = -(-path.stat().st_size // PAGE) * PAGE
    with path.open("rb") as file:
        roots = parse_meta(file, PAGE, where="", file_bytes=0).roots
        assert reach_bytes(file, roots=roots, page_bytes=PAGE) == size_bytes
        os.truncate(path, 2 * PAGE)
        assert reach_bytes(file, roots=roots, page_bytes=PAGE) == (roots[1] + 1) * PAGE
    assert found_in(path) == ([], [ALL_KEYS])


@pytest.mark.parametrize("page_bytes", [4_096, 16_384, 32_768])
def test_a_file_without_its_first_meta_page_is_whole_at_each_page_size(tmp_path, page_bytes):
    path = environment_with(
        tmp_path / "e", dict.fromkeys(KEYS, bytes(201)) | {b"z": bytes(70_000)}, page_bytes
    )
    overwrite(path, 0, bytes(page_bytes))
    with closing(LmdbPages(path)) as pages:
        assert (pages.page_bytes, pages.is_newest, pages.lost) == (page_bytes, False, [])
        assert (sorted(pages.records), pages.stale) == ([*KEYS, b"z"], {})


@pytest.mark.parametrize("damaged", [0, 30, 59])
def test_a_damaged_record_or_page_is_lost_between_its_sound_neighbours(tmp_path, damaged):
    path = environment_with(tmp_path / "e", {key: key * 50 for key in KEYS})
    content = path.read_bytes()
    with closing(LmdbPages(path)) as pages:
        at = pages.records[KEYS[damaged]].offset + 9
    page = at // PAGE * PAGE
    of_page = [key for key in KEYS if page <= pages.records[key].offset < page + PAGE]
    # The value, and the page's number, its flags, and the end of its index.
    for offset, lost in ((at, [KEYS[damaged]]), (page, of_page), (page + 10, of_page), (page + 13, of_page)):
        path.write_bytes(content)
        overwrite(path, offset, b"\xff")
        start = max((key + b"\0" for key in KEYS if key < lost[0]), default=b"")
        stop = min((key for key in KEYS if key > lost[-1]), default=b"\xff")
        assert found_in(path) == ([key for key in KEYS if key not in lost], [(start, stop)])


def test_a_page_that_two_pointers_of_a_branch_name_is_read_once(tmp_path):
    path = environment_with(tmp_path / "e", {key: key * 50 for key in KEYS})
    with path.open("rb") as file:
        root = parse_meta(file, PAGE, where="", file_bytes=0).roots[1] * PAGE
    overwrite(path, root + 18, path.read_bytes()[root + 16 : root + 18])
    assert found_in(path) == (KEYS, [])


def test_an_unreliable_file_gives_all_of_a_part_or_nothing(tmp_path):
    (tmp_path / "file").write_bytes(b"abc")
    for name, parts in (("file", [b"bc", b""]), ("missing", [b"", b""])):
        with closing(UnreliableFile(tmp_path / name)) as file:
            assert [file.read(1, 2), file.read(1, 3)] == parts
        file.close()
        assert not open_files(tmp_path)


def journal_with(directory, *commits):
    with closing(LmdbJournal.create(directory, map_bytes=MAP_BYTES)) as journal:
        for operations in commits:
            journal.commit(operations)
    return directory / "data.mdb"


def append(first, *terms):
    return Append(tuple((b"entry %d" % index, index, term) for index, term in enumerate(terms, first)))


@pytest.mark.parametrize(
    ("commit_index", "committed"), [(4, (Position(4, 1), b"entry 4")), (3, (Position(3, 1), None))]
)
def test_a_sound_journal_has_all_after_its_anchor(tmp_path, commit_index, committed):
    hard_state = SetHardState(HardState(2, None, commit_index))
    journal_with(tmp_path / "j", [append(2, 1, 1, 1, 2), hard_state], [TrimTo(3, 1)])
    with closing(JournalRemains(tmp_path / "j")) as remains:
        assert (remains.indexes(), remains.last_index, remains.committed()) == ([4, 5], 5, committed)
        assert [remains.has_all_after(2), remains.has_all_after(3), remains.has_dropped_records] == [0, 1, 0]


@pytest.mark.parametrize(
    ("terms", "unproven"), [((1, 1, 1), set()), ((1, 1, 2), {2, 3}), ((1, 2, 2), {2}), ((1, 2, 3), {2, 3})]
)
def test_the_entries_of_a_lost_commit_are_proven_only_by_the_newest_term(tmp_path, terms, unproven):
    path = journal_with(tmp_path / "j", [append(2, *terms)])
    overwrite(path, PAGE, bytes(PAGE))
    with closing(JournalRemains(tmp_path / "j")) as remains:
        assert (remains.indexes(), remains.last_index, remains.unproven) == ([2, 3, 4], 4, unproven)
        assert (remains.is_end_known, remains.has_all_after(4)) == (False, False)


@pytest.mark.parametrize(("terms", "unproven"), [((1, 1, 2), set()), ((1, 2, 2), {2})])
def test_the_stale_copy_of_a_damaged_entry_is_proven_by_a_successor_of_its_term(tmp_path, terms, unproven):
    hard_state = SetHardState(HardState(2, None, 2))
    path = journal_with(tmp_path / "j", [append(2, *terms), append(5, 2), hard_state], [append(6, 2)])
    overwrite(path, path.read_bytes().rindex(b"entry 2"), b"!")
    with closing(JournalRemains(tmp_path / "j")) as remains:
        assert (remains.entry(2), remains.last_index, remains.unproven) == ((b"entry 2", 2, 1), 6, unproven)
        assert (remains.has_all_after(1), remains.committed()[0].index) == (not unproven, 2 - len(unproven))


def store_with(directory, *versions):
    """Make a store whose keys `a`, `b` and `c` have had these values."""
    with closing(LmdbStore.create(directory, map_bytes=MAP_BYTES)) as store:
        for index, version in enumerate(versions, 2):
            store.commit(
                StoreBatch(Position(index, 1), [("keys", key, key + version) for key in (b"a", b"b", b"c")])
            )
    return directory / "store.1/data.mdb"


def test_a_lost_record_of_a_store_is_named_and_comes_back_as_its_stale_version_on_request(tmp_path):
    path = store_with(tmp_path, b" old", b" new")
    overwrite(path, path.read_bytes().index(b"b new"), b"!")
    with StoreRemains.of_data_directory(tmp_path) as remains:
        assert (remains.position, remains.lost_in("keys")) == (Position(3, 1), [(b"a\0", b"c")])
        assert [remains.lost_in("keys", b"b", b"bb"), remains.lost_in("keys", b"c")] == [[(b"b", b"bb")], []]
        assert [remains.has_lost("keys", key) for key in (b"a", b"b", b"d")] == [False, True, False]
        assert (remains.get("keys", b"b"), remains.has_stale) == (None, False)
        remains.restore_stale("keys", lambda value: b"old" in value)
        remains.put([("keys", b"0", b"put")])
        assert [value for _, _, value in remains.records()] == [b"put", b"a new", b"b old", b"c new"]
        assert (list(remains.scan("keys", b"a", b"b")), remains.has_stale) == ([(b"a", b"a new")], True)


@pytest.mark.parametrize(("lost_page", "index", "lost"), [(1, 3, []), (0, 2, [ALL_KEYS])])
def test_a_store_has_lost_a_commit_if_stale_pages_have_a_later_position(tmp_path, lost_page, index, lost):
    overwrite(store_with(tmp_path, b" old", b" new"), lost_page * PAGE, bytes(PAGE))
    with StoreRemains.of_data_directory(tmp_path) as remains:
        remains.assume_later_commit()
        assert (remains.position.index, remains.lost) == (index, lost)


@pytest.mark.parametrize(("current", "index"), [("store.1\n", 2), ("store.7\n", 5)])
def test_the_store_that_is_named_is_read_or_else_the_furthest(tmp_path, current, index):
    store_with(tmp_path, b"1")
    (tmp_path / "other").mkdir()
    store_with(tmp_path / "other", b"1", b"2", b"3", b"4").parent.rename(tmp_path / "store.2")
    (tmp_path / "CURRENT").write_text(current)
    with StoreRemains.of_data_directory(tmp_path) as remains:
        assert remains.position.index == index


def test_damage_in_a_directory_that_has_changed_meanwhile_is_blamed_on_the_change(tmp_path):
    with pytest.raises(DataDirectoryRefused, match="holds no node"), at_rest(tmp_path):
        pass
    path = store_with(tmp_path)
    with pytest.raises(CorruptData), at_rest(tmp_path):
        raise CorruptData("store", "bad")
    with pytest.raises(DataDirectoryRefused, match="has changed"), at_rest(tmp_path):  # noqa: PT012
        os.utime(path, ns=(1, 1))
        raise CorruptData("store", "bad")


@pytest.mark.parametrize(
    ("offset", "data", "words"),
    [
        (PAGE + 41, b"\x20", "4096 in one meta page, 8192 in the other"),
        (41, b"\x01", "no LMDB meta page at byte 0"),
        (10, b"\0", "no LMDB meta page at byte 0"),
        (PAGE + 16, b"\0", "no LMDB meta page at byte 4096"),
    ],
    ids=["another page size", "no page size", "flags", "magic"],
)
def test_a_damaged_meta_page_stops_a_start_and_not_the_readers(tmp_path, offset, data, words):
    path = environment_with(tmp_path / "e", dict.fromkeys(KEYS, b""))
    overwrite(path, offset, data)
    with pytest.raises(CorruptData, match=words):
        check_data_file(path.parent)
    with closing(LmdbPages(path)) as pages:
        assert sorted([*pages.records, *pages.stale]) == KEYS


def test_a_branch_that_leads_to_a_free_page_proves_nothing(tmp_path):
    path = environment_with(tmp_path / "e", {key: key * 50 for key in KEYS})
    with closing(LmdbPages(path)) as pages:
        old_leaf = pages.records[KEYS[0]].offset // PAGE
    with (
        closing(open_environment(path.parent, map_bytes=MAP_BYTES)) as made,
        made.begin(write=True) as transaction,
    ):
        transaction.put(KEYS[0], encode_record(KEYS[0], b"new"))
    with path.open("rb") as file:
        root = parse_meta(file, 0, where="", file_bytes=0).roots[1] * PAGE
    first_node = int.from_bytes(path.read_bytes()[root + 16 : root + 18], "little")
    overwrite(path, root + first_node, bytes([old_leaf]))
    assert found_in(path) == (KEYS, [ALL_KEYS])
