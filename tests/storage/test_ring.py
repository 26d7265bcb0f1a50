"""The ring in front of the journal, on real files: what a start finds after each crash and each kind of damage."""

from __future__ import annotations

import errno
import fcntl
import os
import random
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import product
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from appliance.errors import CorruptData, StorageFailed
from appliance.limits import MIB
from appliance.model import Entry, HardState, MachineId, MemberId, PeerMemory
from appliance.storage import files, layout, lmdb_journal, ring_file, ring_journal
from appliance.storage.batch import (
    Append,
    JournalOperation,
    Reset,
    SetHardState,
    SetPeers,
    TrimTo,
    TruncateFrom,
)
from appliance.storage.directory import DataDirectory, StorageOptions
from appliance.storage.identity import decode_identity
from appliance.storage.lmdb_journal import LmdbJournal
from appliance.storage.ring_file import FILE_BYTES, PAGE_COUNT, STRIDE_BYTES
from appliance.storage.ring_pages import RING_PAGE_BYTES, RingPage, blank_page, encode_page, pages_of_lap

PEERS = {MemberId(9): PeerMemory(boot_count=2, high_index=3)}
SHOWN_PEERS = {MemberId(n): PeerMemory(2, 3, shown_boot_count=1, shown_high_index=2) for n in range(1, 7)}
COMMAND_BYTES_MAX = 3_962


def sectors_of(kinds: str, *, old: bytes, new: bytes) -> bytes:
    """Return a page whose eight sectors are `o`ld, `n`ew or `g`arbled."""
    sources = {"o": old, "n": new, "g": random.Random(1).randbytes(RING_PAGE_BYTES)}
    return b"".join(sources[kind][512 * number :][:512] for number, kind in enumerate(kinds))


class Card:
    """A data directory, and the log that was committed to it."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.ring = path / "journal/ring"
        self.lmdb = path / "journal/data.mdb"
        self.log: list[Entry] = []
        self._open()

    def _open(self) -> None:
        self.directory = DataDirectory.open(
            self.path,
            name="a",
            machine_id=MachineId("m"),
            founders=["a"],
            draw_member_id=lambda: 1,
            options=StorageOptions(16 * MIB, 16 * MIB),
        )
        self.journal = self.directory.journal

    def reopen(self, meanwhile: Callable[[], object] = lambda: None) -> list[Entry]:
        """Return the entries that the next process finds."""
        self.directory.close()
        meanwhile()
        self._open()
        return self.journal.read(
            self.journal.recover().anchor.index + 1, count_max=1 << 20, bytes_max=1 << 30
        )

    def append(self, count: int = 1, *, size_bytes: int = 600) -> None:
        """Commit entries one by one."""
        for _ in range(count):
            index = len(self.log) + 2
            self.log.append((bytes([index % 251]) * size_bytes, index, 1))
            self.journal.commit([Append((self.log[-1],))])

    def page(self, number: int) -> bytes:
        return self.ring.read_bytes()[number * STRIDE_BYTES :][:RING_PAGE_BYTES]

    def put_page(self, number: int, content: bytes) -> None:
        with self.ring.open("r+b") as file:
            file.seek(number * STRIDE_BYTES)
            file.write(content)

    def writes(self, commit: Callable[[], object]) -> str:
        """Return which of the two files a commit changes."""
        before = {path: path.read_bytes() for path in (self.ring, self.lmdb)}
        commit()
        return " ".join(path.name for path, content in before.items() if path.read_bytes() != content)

    @property
    def format(self) -> int:
        return decode_identity((self.path / "identity").read_bytes()).format


@pytest.fixture
def card(tmp_path: Path) -> Card:
    """Return a card with entry 2 in LMDB, and the entries 3 to 5 in the pages 0 to 2."""
    card = Card(tmp_path / "data")
    card.journal.allow_ring()
    card.append(4)
    return card


def test_a_page_has_golden_bytes() -> None:
    page = RingPage(7, 8, ((b"\0abc", 9, 2), (b"\1", 10, 4)), PEERS)
    content = encode_page(5, page)
    commit = bytes.fromhex(
        "0048 0000000000000008 0000000000000009 001d "
        "0138ae31cb 000000000000000900000000000000020000000000000003 "
        "0000000000000002000400616263 0000000000000004000101 "
    )
    checksums = "0e082416 d413150c 47f6deae 807a9a0f bb4c4fab 7cc00b0a ef25c0a8 28a98409"
    assert content == b"".join(
        (bytes.fromhex(f"01 {checksum} 0000000000000007") + (b"" if sector else commit)).ljust(512, b"\0")
        for sector, checksum in enumerate(checksums.split())
    )
    before = [encode_page(number, RingPage(7)) for number in range(5)]
    assert pages_of_lap([*before, content], 7) == ([RingPage(7)] * 5 + [page], [])
    assert layout.encode_lap(7).hex() == "01680267e90000000000000007"
    assert (PAGE_COUNT, STRIDE_BYTES) == (128, 16_384)


def test_a_small_commit_is_one_page_that_is_flushed_before_it_returns(
    card: Card, monkeypatch: pytest.MonkeyPatch
) -> None:
    flushed: list[bytes] = []
    monkeypatch.setattr(os, "fdatasync", lambda _: flushed.append(card.ring.read_bytes()))
    before = card.ring.read_bytes()
    assert card.writes(card.append) == "ring"
    start = 3 * STRIDE_BYTES
    assert flushed == [before[:start] + card.page(3) + before[start + RING_PAGE_BYTES :]]


def test_every_byte_of_a_new_ring_is_written(tmp_path: Path) -> None:
    ring = ring_file.RingFile(tmp_path / "ring", lambda: None)
    assert ring.create()
    with (tmp_path / "ring").open("rb") as file:
        # An unwritten extent counts as a hole, unless its pages are in the cache.
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        assert os.lseek(file.fileno(), 0, os.SEEK_HOLE) == FILE_BYTES


@pytest.mark.parametrize(
    ("operations", "file"),
    [
        ([Append(((bytes(COMMAND_BYTES_MAX - 1), 6, 1),))], "ring"),
        ([Append(((bytes(COMMAND_BYTES_MAX), 6, 1),))], "ring"),
        ([Append(((bytes(COMMAND_BYTES_MAX + 1), 6, 1),))], "data.mdb"),
        ([Append(((bytes(COMMAND_BYTES_MAX), 6, 1),)), SetPeers(PEERS)], "data.mdb"),
        ([SetHardState(HardState(commit_index=4)), SetPeers(PEERS)], "ring"),
        ([Append(((b"x", 6, 1),)), Append(((b"y", 7, 1),)), SetHardState(HardState(high_index=7))], "ring"),
        ([TrimTo(4, 1)], "data.mdb"),
        ([SetHardState(HardState(term=1))], "data.mdb"),
        ([SetHardState(HardState(vote=MemberId(3)))], "data.mdb"),
        ([SetHardState(HardState(high_index=6))], "data.mdb"),
        ([TruncateFrom(4), Append(((b"x", 4, 2), (b"y", 5, 2), (b"z", 6, 2)))], "data.mdb"),
        ([Reset(9, 2)], "data.mdb"),
    ],
)
def test_a_commit_goes_to_one_file_and_has_the_effect_that_it_has_without_a_ring(
    card: Card, tmp_path: Path, operations: Sequence[JournalOperation], file: str
) -> None:
    plain = LmdbJournal.create(tmp_path / "plain", map_bytes=16 * MIB)
    plain.commit([Append(tuple(card.log)), *operations])
    expected = plain.recover()
    assert card.writes(lambda: card.journal.commit(operations)) == file
    for _ in ("in the ring", "after the drain"):
        assert card.reopen() == plain.read(expected.anchor.index + 1, count_max=99, bytes_max=MIB)
        found = card.journal.recover()
        assert (found.last, found.hard_state, found.peers) == (
            expected.last,
            expected.hard_state,
            expected.peers,
        )
        card.journal.begin_boot()


@pytest.mark.parametrize("excess_bytes", [-1, 0, 1])
@pytest.mark.parametrize("entry_count", [1, 7])
@pytest.mark.parametrize("peers", [None, {}, PEERS, SHOWN_PEERS])
def test_all_that_a_page_holds_counts_against_its_size(peers, entry_count: int, excess_bytes: int) -> None:
    peers_bytes = 0 if peers is None else len(layout.encode_peers(peers))
    # Each further entry takes 10 bytes for its term and length, and has one byte.
    first_bytes = COMMAND_BYTES_MAX - peers_bytes - 11 * (entry_count - 1) + excess_bytes
    commands = [b"\xff" * first_bytes, *[b"\xff"] * (entry_count - 1)]
    page = RingPage(7, 8, tuple((command, 9 + n, 1) for n, command in enumerate(commands)), peers)
    content = encode_page(0, page)
    if excess_bytes > 0:
        assert content is None
    else:
        assert (len(content), pages_of_lap([content], 7)) == (RING_PAGE_BYTES, ([page], []))


def test_entries_that_no_peer_would_miss_go_to_lmdb(card: Card) -> None:
    card.journal.commit([TruncateFrom(4)])
    del card.log[2:]
    assert [card.writes(card.append) for _ in range(3)] == ["data.mdb", "data.mdb", "ring"]


def test_a_full_ring_drains_and_its_pages_do_not_count_in_the_next_lap(card: Card) -> None:
    card.append(PAGE_COUNT - 4)
    assert [card.writes(card.append) for _ in range(3)] == ["ring", "data.mdb", "ring"]
    assert card.reopen() == card.log


def test_a_lap_has_a_limit_on_its_entries(card: Card, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ring_journal, "LAP_ENTRIES_MAX", 4)
    assert [card.writes(card.append) for _ in range(2)] == ["ring", "data.mdb"]


def test_commits_return_to_the_ring_when_the_space_of_a_trim_is_free(
    card: Card, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lmdb_journal, "SWEEP_ENTRIES_MAX", 2)
    card.journal.commit([TrimTo(5, 1)])
    assert [card.writes(card.append) for _ in range(2)] == ["data.mdb", "ring"]


def test_truncated_entries_do_not_come_back_from_their_pages(card: Card) -> None:
    card.journal.commit([TruncateFrom(3)])
    assert card.reopen() == card.log[:1]


def test_a_reader_changes_nothing(card: Card) -> None:
    assert card.writes(card.reopen) == ""


def test_a_start_does_not_rely_on_pages_that_the_last_process_may_not_have_flushed(card: Card) -> None:
    card.reopen()
    card.journal.begin_boot()
    assert card.reopen(lambda: card.put_page(2, blank_page(2))) == card.log


def test_a_start_whose_recovery_has_drained_the_pages_writes_none(card: Card) -> None:
    card.reopen()
    assert card.writes(lambda: card.journal.commit([SetHardState(HardState(commit_index=4))])) == "data.mdb"
    assert card.writes(card.journal.begin_boot) == "data.mdb"


@pytest.mark.parametrize("lap", [1, 2])
def test_a_page_with_an_older_sector_ends_the_log(lap: int) -> None:
    """Try every mix of old and new sectors, and every garbled sector beside them. Lap 1 finds blank pages."""
    old = encode_page(0, RingPage(lap - 1))
    new = encode_page(0, RingPage(lap, entries=((b"x" * COMMAND_BYTES_MAX, 2, 1),)))
    mixes = {"".join(kinds) for kinds in product("on", repeat=8)}
    mixes |= {kinds[:number] + "g" + kinds[number + 1 :] for kinds in mixes for number in range(8)}
    for kinds in mixes:
        if "o" in kinds:
            assert pages_of_lap([sectors_of(kinds, old=old, new=new), blank_page(1)], lap)[0] == [], kinds


@pytest.mark.parametrize(
    ("kinds", "counts"),
    [("oooooooo", False), ("ngoooooo", False), ("onnnnnnn", False), ("nnoooooo", True), ("nnnnnnng", True)],
)
def test_a_torn_page_counts_if_the_sectors_of_its_commit_are_new(
    card: Card, kinds: str, counts: bool
) -> None:
    old = card.page(3)
    card.append()
    card.put_page(3, sectors_of(kinds, old=old, new=card.page(3)))
    assert card.reopen() == (card.log if counts else card.log[:-1])
    assert card.journal.recover().hard_state.high_index == 5 + counts


@pytest.mark.parametrize("is_blanking_cut", [False, True])
def test_a_page_that_is_torn_in_every_lap_is_no_damage(
    card: Card, monkeypatch: pytest.MonkeyPatch, is_blanking_cut: bool
) -> None:
    """A garbled sector that stayed would be the only one that a later write has not reached."""
    card.journal.commit([SetHardState(HardState(term=1))])
    for kinds in ("goonnnnn", "onnnnnnn", "nnnnnngo", "nnnnnnon"):
        old = card.page(0)
        card.append(size_bytes=COMMAND_BYTES_MAX)
        card.put_page(0, sectors_of(kinds, old=old, new=card.page(0)))
        del card.log[-1]
        assert card.reopen() == card.log
        if is_blanking_cut:
            with monkeypatch.context() as patch, suppress(StorageFailed):
                patch.setattr(os, "pwritev", fail(errno.EIO))
                card.journal.begin_boot()
            assert card.reopen() == card.log
        card.journal.begin_boot()


@pytest.mark.parametrize("offset", [0, 4, 12, 13, 99, 511, 512, 4_095])
def test_a_flipped_bit_in_the_last_page_is_damage(card: Card, offset: int) -> None:
    card.append(size_bytes=COMMAND_BYTES_MAX)
    page = bytearray(card.page(3))
    page[offset] ^= 1
    card.put_page(3, page)
    with pytest.raises(CorruptData, match=r"journal ring page 3: .*must not vote"):
        card.reopen()


@pytest.mark.parametrize("byte", [b"\0", b"\xff"])
@pytest.mark.parametrize(("first", "stop"), [(2, 3), (1, 3), (1, PAGE_COUNT), (0, PAGE_COUNT), (3, 4)])
def test_erased_pages_at_the_end_are_damage(card: Card, byte: bytes, first: int, stop: int) -> None:
    """Page 3 was not written in this lap, but nothing shows that any more."""
    card.put_page(first, byte * (stop - first) * STRIDE_BYTES)
    with pytest.raises(CorruptData, match=f"journal ring page {first}: .*must not vote"):
        card.reopen()


def test_the_last_page_of_a_full_ring_counts_or_is_damage(card: Card) -> None:
    card.append(PAGE_COUNT - 3)
    assert card.reopen() == card.log
    card.put_page(PAGE_COUNT - 1, bytes(512))
    with pytest.raises(CorruptData, match=f"journal ring page {PAGE_COUNT - 1}"):
        card.reopen()


def test_a_torn_page_after_a_lost_one_is_damage(card: Card) -> None:
    card.put_page(1, blank_page(1))
    card.put_page(2, sectors_of("ooooooon", old=blank_page(2), new=card.page(2)))
    with pytest.raises(CorruptData, match=r"journal ring page 1: .*page 2 follows it"):
        card.reopen()


def test_a_ring_whose_lap_is_missing_in_lmdb_is_damage(card: Card) -> None:
    with pytest.raises(CorruptData, match=r"of lap 1, but data\.mdb ends in lap 0"):
        card.reopen(lambda: card.lmdb.write_bytes(card.lmdb.read_bytes().replace(b"fring", b"frinf")))


def test_a_crash_during_a_drain_leaves_the_entries_in_the_ring(card: Card) -> None:
    meta_pages = card.lmdb.read_bytes()[:8_192]
    card.append(size_bytes=5_000)
    assert (
        card.reopen(lambda: card.lmdb.write_bytes(meta_pages + card.lmdb.read_bytes()[8_192:]))
        == card.log[:-1]
    )


@pytest.mark.parametrize("number", [0, 1])
@pytest.mark.parametrize("kind", ["flipped", "erased", "stale", "misplaced"])
def test_a_bad_page_before_a_sound_one_is_damage(card: Card, number: int, kind: str) -> None:
    stale = card.page(number)
    card.append(size_bytes=5_000)
    card.append(3)
    page = card.page(number)
    bad = {"flipped": page[:99] + b"\xff", "erased": bytes(4_096), "stale": stale, "misplaced": card.page(2)}
    card.put_page(number, bad[kind])
    with pytest.raises(CorruptData, match=f"journal ring page {number}: .*must not vote"):
        card.reopen()


def test_a_bad_page_of_an_earlier_lap_is_no_damage(card: Card) -> None:
    card.put_page(9, bytes(RING_PAGE_BYTES))
    card.journal.verify_ring()
    assert card.reopen() == card.log


@pytest.mark.parametrize("number", [0, 2])
def test_a_running_node_notices_any_damaged_page_of_its_lap(card: Card, number: int) -> None:
    card.journal.verify_ring()
    card.put_page(number, bytes(RING_PAGE_BYTES))
    with pytest.raises(CorruptData, match=f"journal ring page {number}"):
        card.journal.verify_ring()


def test_a_lap_that_begins_during_a_verification_is_no_damage(
    card: Card, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = ring_file.RingFile.read

    def read_late(ring: ring_file.RingFile) -> list[bytes]:
        card.append(size_bytes=5_000)
        card.append()
        return read(ring)

    monkeypatch.setattr(ring_file.RingFile, "read", read_late)
    card.journal.verify_ring()


def test_a_read_during_a_truncation_does_not_mix_two_logs(
    card: Card, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = LmdbJournal.read

    def read_late(journal: LmdbJournal, first_index: int, *, count_max: int, bytes_max: int) -> list[Entry]:
        card.journal.commit([TruncateFrom(2), Append(((b"new", 2, 2),))])
        return read(journal, first_index, count_max=count_max, bytes_max=bytes_max)

    monkeypatch.setattr(LmdbJournal, "read", read_late)
    assert card.journal.read(2, count_max=9, bytes_max=MIB) == [(b"new", 2, 2)]


def test_an_lmdb_that_is_older_than_its_ring_is_damage(card: Card) -> None:
    older = card.lmdb.read_bytes()
    card.journal.commit([SetHardState(HardState(term=1, vote=MemberId(3)))])
    card.append()
    with pytest.raises(CorruptData, match=r"of lap 2, but data\.mdb ends in lap 1"):
        card.reopen(lambda: card.lmdb.write_bytes(older))


@pytest.mark.parametrize("page", [RingPage(1, entries=((b"x", 7, 1),)), RingPage(1, entries=((b"x", 5, 1),))])
def test_a_page_of_another_log_is_damage(card: Card, page: RingPage) -> None:
    card.put_page(3, encode_page(3, page))
    with pytest.raises(CorruptData, match="journal ring page 3"):
        card.reopen()


@pytest.mark.parametrize("spoil", [os.unlink, lambda path: os.truncate(path, FILE_BYTES - 1)])
def test_a_missing_or_short_ring_is_damage(card: Card, spoil: Callable[[Path], None]) -> None:
    with pytest.raises(CorruptData, match=r"journal/ring: .*must not vote"):
        card.reopen(lambda: spoil(card.ring))


def fail(number: int) -> Callable[..., None]:
    def raising(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    return raising


def test_no_commit_follows_a_failed_flush(card: Card, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(os, "fdatasync", fail(errno.EIO))
        with pytest.raises(StorageFailed, match="Input/output error"):
            card.append()
    with pytest.raises(StorageFailed, match="an earlier commit failed"):
        card.journal.commit([])


def test_a_file_system_that_refuses_direct_writes_has_a_ring_too(
    card: Card, monkeypatch: pytest.MonkeyPatch
) -> None:
    refused: list[str] = []

    def refusing(call: Callable[..., int]) -> Callable[..., object]:
        def transfer(descriptor: int, *arguments: object) -> object:
            is_direct = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_DIRECT
            if is_direct:
                refused.append(call.__name__)
                fail(errno.EINVAL)()
            return call(descriptor, *arguments)

        return transfer

    monkeypatch.setattr(os, "pwritev", refusing(os.pwritev))
    monkeypatch.setattr(os, "preadv", refusing(os.preadv))
    assert card.writes(card.append) == "ring"
    assert card.reopen() == card.log
    assert refused == ["pwritev", "preadv"]


def test_a_short_write_is_a_failed_commit(card: Card, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "pwritev", lambda *_: 512)
    with pytest.raises(StorageFailed, match="only a part of the page"):
        card.append()


@pytest.mark.parametrize(("number", "verdict"), [(errno.EIO, CorruptData), (errno.ENOMEM, StorageFailed)])
def test_an_unreadable_ring_is_damage_if_the_card_fails(
    card: Card, monkeypatch: pytest.MonkeyPatch, number: int, verdict: type[Exception]
) -> None:
    monkeypatch.setattr(os, "preadv", fail(number))
    with pytest.raises(verdict, match=os.strerror(number)):
        card.reopen()


@pytest.mark.parametrize("size_bytes", [470, 1_400, 1_970, COMMAND_BYTES_MAX])
def test_the_drain_of_a_full_ring_needs_no_free_space(card: Card, size_bytes: int) -> None:
    card.append(size_bytes=3 * MIB)
    count = COMMAND_BYTES_MAX // (size_bytes + 10) or 1
    drained = card.lmdb.read_bytes()
    for page in range(min(PAGE_COUNT, ring_journal.LAP_ENTRIES_MAX // count)):
        first = len(card.log) + 2 + page * count
        card.journal.commit([Append(tuple((bytes(size_bytes), first + one, 1) for one in range(count)))])
    assert card.lmdb.read_bytes() == drained
    allocated_bytes = card.lmdb.stat().st_blocks * 512
    card.reopen()
    card.journal.begin_boot()
    assert len(drained) < card.lmdb.stat().st_size <= allocated_bytes


@pytest.mark.parametrize(("number", "file"), [(errno.ENOSPC, "data.mdb"), (errno.EOPNOTSUPP, "ring")])
def test_a_lap_has_no_pages_while_the_space_for_its_drain_is_refused(
    card: Card, monkeypatch: pytest.MonkeyPatch, number: int, file: str
) -> None:
    card.append(size_bytes=3 * MIB)
    with monkeypatch.context() as patch:
        patch.setattr(files, "_fallocate", fail(number))
        assert card.writes(card.append) == file
    assert card.writes(card.append) == "ring"


def test_a_drained_ring_holds_nothing_that_counts(card: Card) -> None:
    assert [card.writes(card.journal.drain_ring) for _ in range(2)] == ["data.mdb", ""]
    assert card.reopen(lambda: card.put_page(1, bytes(RING_PAGE_BYTES))) == card.log


def test_the_closed_lap_has_golden_bytes() -> None:
    record = bytes.fromhex("01 d3c1cf36 0000000000000007")
    assert (layout.CLOSED_KEY, layout.encode_closed_lap(7)) == (b"fclosed", record)
    assert layout.decode_closed_lap(record) == 7


SPOILS: dict[str, Callable[[Card], object]] = {
    "first page zeroed": lambda card: card.put_page(0, bytes(RING_PAGE_BYTES)),
    "all zeroed": lambda card: card.ring.write_bytes(bytes(FILE_BYTES)),
    "cut short": lambda card: os.truncate(card.ring, 100),
    "missing": lambda card: card.ring.unlink(),
}


@pytest.mark.parametrize("spoil", SPOILS.values(), ids=SPOILS)
def test_damage_to_the_ring_after_an_orderly_stop_costs_nothing(
    card: Card, spoil: Callable[[Card], object]
) -> None:
    card.journal.drain_ring()
    assert card.reopen(lambda: spoil(card)) == card.log
    # The power may fail at any step of the next start.
    card.journal.begin_boot()
    card.append()
    assert card.reopen() == card.log
    card.journal.allow_ring()
    card.journal.commit(())
    assert card.reopen() == card.log
    card.journal.begin_boot()
    assert card.writes(card.append) == "ring"
    assert card.reopen() == card.log


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_page_that_follows_an_orderly_stop_is_protected_again(card: Card, is_restarted: bool) -> None:
    card.journal.drain_ring()
    if is_restarted:
        card.reopen()
    assert [card.writes(card.append) for _ in range(2)] == ["data.mdb", "ring"]
    with pytest.raises(CorruptData, match="page 0: has a wrong checksum"):
        card.reopen(lambda: card.put_page(0, bytes(RING_PAGE_BYTES)))


def test_a_release_that_ignores_the_closed_lap_ends_it_too(
    card: Card, monkeypatch: pytest.MonkeyPatch
) -> None:
    card.journal.drain_ring()
    with monkeypatch.context() as older:
        older.setattr(LmdbJournal, "closed_lap", lambda _: 0)
        card.reopen()
        card.journal.begin_boot()
        assert card.writes(card.append) == "ring"
    assert card.reopen() == card.log
    with pytest.raises(CorruptData, match="page 0: has a wrong checksum"):
        card.reopen(lambda: card.put_page(0, bytes(RING_PAGE_BYTES)))


def test_an_lmdb_that_fell_back_to_an_orderly_stop_is_damage(card: Card) -> None:
    card.journal.drain_ring()
    stopped = card.lmdb.read_bytes()
    card.append(2)
    with pytest.raises(CorruptData, match="has lost commits"):
        card.reopen(lambda: card.lmdb.write_bytes(stopped))


def test_the_directory_keeps_format_1_until_the_ring_is_allowed(tmp_path: Path) -> None:
    card = Card(tmp_path / "data")
    card.journal.begin_boot()
    card.append(2)
    assert (card.format, card.ring.exists()) == (1, False)
    card.journal.allow_ring()
    card.append()
    assert (card.format, card.ring.exists()) == (2, True)
    card.directory.remember_members((), 5)
    assert card.format == 2


@pytest.mark.parametrize("obstacle", ["little space", "the write fails", "the identity fails"])
def test_a_node_without_space_for_the_ring_goes_on_and_tries_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, obstacle: str
) -> None:
    monkeypatch.setattr(ring_journal, "RETRY_COMMITS", 3)
    card = Card(tmp_path / "data")
    card.journal.allow_ring()
    card.ring.with_suffix(".bak").touch()
    with monkeypatch.context() as patch:
        if obstacle == "little space":
            patch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=ring_file.FREE_BYTES_MIN - 1))
        elif obstacle == "the write fails":
            patch.setattr(os, "fsync", fail(errno.ENOSPC))
        else:
            patch.setattr(DataDirectory, "_write_identity", fail(errno.ENOSPC))
        card.append(4)
    card.append(2)
    assert (card.format, sorted(os.listdir(card.ring.parent))) == (1, ["data.mdb", "ring.bak"])
    (warning,) = caplog.messages
    assert "space" in warning
    card.append()
    assert card.writes(card.append) == "ring"
    assert card.reopen() == card.log


def test_a_ring_whose_first_lap_never_began_is_made_again(tmp_path: Path) -> None:
    other = Card(tmp_path / "other")
    other.append()
    assert other.reopen(ring_file.RingFile(other.ring, lambda: None).create) == other.log
    other.journal.allow_ring()
    other.append()
    assert other.reopen() == other.log


def test_each_read_gives_what_a_journal_without_a_ring_gives(card: Card, tmp_path: Path) -> None:
    card.append(size_bytes=4_000)
    card.append(4, size_bytes=300)
    card.append(size_bytes=0)
    plain = LmdbJournal.create(tmp_path / "plain", map_bytes=16 * MIB)
    plain.commit([Append(tuple(card.log))])
    for first, count_max, bytes_max in product(range(1, 13), (1, 3, 9), (0, 599, 600, 4_600, MIB)):
        limits = {"count_max": count_max, "bytes_max": bytes_max}
        assert card.journal.read(first, **limits) == plain.read(first, **limits)


def test_the_ring_is_read_and_written_once_and_past_the_page_cache(
    card: Card, monkeypatch: pytest.MonkeyPatch
) -> None:
    card.reopen()
    card.journal.begin_boot()
    set_flags = Mock()
    monkeypatch.setattr(fcntl, "fcntl", set_flags)
    card.append()
    card.journal.verify_ring()
    assert [call.args[1:] for call in set_flags.mock_calls] == [(fcntl.F_SETFL, os.O_DIRECT)] * 2
    monkeypatch.setattr(os, "pwritev", Mock(side_effect=[OSError(errno.EIO, "bad"), RING_PAGE_BYTES]))
    with pytest.raises(StorageFailed):
        card.append()
