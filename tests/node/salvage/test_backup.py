"""A salvage gives out all that can be read, under the right names, and says what may be missing."""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from appliance import features
from appliance.errors import ApplyFailed, DataDirectoryRefused
from appliance.limits import PAGE_BYTES
from appliance.model import MachineId
from appliance.node.recovery.stored_backup import backup_of_directory
from appliance.node.salvage.backup import Losses, salvage_directory
from appliance.node.salvage.replay import Replay
from appliance.state.forward.receivers import StoredReceiver, set_receiver, store_progress
from appliance.state.operations import encode_command, write_readings
from appliance.state.reading_writes import ReadingWrites
from appliance.state.retention.policies import drop_readings
from appliance.state.small_writes import SmallWrites
from appliance.storage.directory import DataDirectory
from appliance.storage.lmdb_files import parse_meta
from appliance.storage.remains.lmdb_pages import LmdbPages
from appliance.storage.ring_file import STRIDE_BYTES
from appliance.storage.store import TABLE_BYTES
from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from appliance.tsdb.compaction.oldest_readings import Drop
from appliance.tsdb.compaction.series_rewrite import PLACEHOLDER_SENSOR
from raftberry.internal.v1.forwarding_pb2 import PositionChange
from tests.node.salvage.house import START_NS, STORE, House, Readings, salvage, store_state, unexplained
from tests.state.fakes import columns
from tests.storage.memory import MemoryDisk, MemoryStore
from tests.tiers import sampled

pytestmark = pytest.mark.slow

JOURNAL = "journal/data.mdb"
RING = "journal/ring"
ROUND_READINGS = 2_240


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> House:
    """Return a house whose log has lost the first three of its four rounds."""
    house = House(tmp_path_factory.mktemp("house") / "data")
    house.live(rounds=4, trimmed_rounds=3)
    return house


@pytest.fixture
def data(original: House, tmp_path: Path) -> Path:
    return Path(shutil.copytree(original.path, tmp_path / "data"))


def zero(file: Path, offset: int) -> None:
    with file.open("r+b") as opened:
        opened.seek(offset)
        opened.write(bytes(min(PAGE_BYTES, file.stat().st_size - offset)))


def pages_of(data: Path, table: str) -> list[int]:
    """Return the offset of the page in which each record of a table begins."""
    pages = LmdbPages(data / STORE)
    pages.close()
    found = sorted(pair for pair in pages.records.items() if pair[0].startswith(TABLE_BYTES[table]))
    return [location.offset // PAGE_BYTES * PAGE_BYTES for _, location in found]


def check(house: House, data: Path) -> tuple[Readings, Losses]:
    """Salvage, and check that no reading is wrong, that each missing one is announced, and that a node can go on."""
    salvaged = salvage(data)
    found = salvaged.readings()
    for time, (sensor, value) in found.items():
        written_sensor, written_value = house.readings[time]
        assert sensor in (written_sensor, PLACEHOLDER_SENSOR)
        assert value == written_value or (sensor, written_sensor) == (PLACEHOLDER_SENSOR, "door")
    assert salvaged.losses.has_placeholders == any(one[0] == PLACEHOLDER_SENSOR for one in found.values())
    assert not unexplained(house, found, salvaged.losses)
    state = salvaged.state
    state.apply(state.position.index + 1, 9, encode_command([], time_unix_nano=1, elapsed_nano=0))
    store_state(state, salvaged.store)
    state.hash(salvaged.store.snapshot())
    return found, replace(salvaged.losses, has_dropped_records=False, saved_count=0)


def test_a_sound_directory_comes_out_whole(original: House, data: Path) -> None:
    assert check(original, data) == (original.readings, Losses())


def offsets_in(file: Path) -> Iterator[int]:
    if file.name == "ring":
        return iter(range(0, 7 * STRIDE_BYTES, STRIDE_BYTES))
    return iter(range(0, file.stat().st_size, PAGE_BYTES))


@pytest.mark.parametrize("first", sampled(range(4), every=4))
def test_any_zeroed_page_costs_at_most_its_own_records(original: House, data: Path, first: int) -> None:
    names = (STORE, JOURNAL, RING, "identity", "CURRENT", "LOCK")
    pages = [(name, offset) for name in names for offset in offsets_in(data / name)]
    for name, offset in pages[first::4]:
        content = (data / name).read_bytes()
        zero(data / name, offset)
        found, _ = check(original, data)
        # The largest record holds one round's readings.
        assert len(original.readings) - len(found) <= ROUND_READINGS, (name, offset)
        (data / name).write_bytes(content)


@pytest.mark.parametrize("name", [STORE, JOURNAL, RING, "identity", "CURRENT", "LOCK"])
def test_the_other_files_come_out_if_one_is_gone(original: House, data: Path, name: str) -> None:
    (data / name).unlink()
    assert len(check(original, data)[0]) >= (ROUND_READINGS if name == STORE else 4 * ROUND_READINGS)


def test_a_bad_page_of_the_ring_costs_only_its_entry(original: House, data: Path) -> None:
    zero(data / RING, STRIDE_BYTES)
    found, losses = check(original, data)
    assert len(original.readings) - len(found) == 2
    ((after_ns, before_ns),) = losses.gaps
    assert before_ns - after_ns == 2_000_000_000


def test_a_bad_page_after_the_last_one_may_have_held_a_write(original: House, data: Path) -> None:
    zero(data / RING, 5 * STRIDE_BYTES)
    assert check(original, data) == (original.readings, Losses(gaps=[(max(original.arrived_ns.values()), 0)]))


def test_the_stand_in_for_a_lost_entry_leaves_retention_its_time() -> None:
    replay = Replay(MemoryStore(MemoryDisk()).snapshot(), None)
    state = replay.state
    state.apply(2, 1, encode_command([], time_unix_nano=START_NS, elapsed_nano=0))
    replay.skip_to(3)
    assert (state.feature_level, state.retention.clock.time_ns) == (features.LEVEL, START_NS)


def test_no_reading_gets_the_name_of_a_series_that_was_created_after_a_lost_one(tmp_path: Path) -> None:
    house = House(tmp_path / "data")
    for sensor in ("hall", "boiler", "freezer", "boiler", "hall"):
        house.write({sensor: 1})
    house.directory.close()
    zero(house.path / RING, STRIDE_BYTES)
    found, _ = check(house, house.path)
    assert [found[time][0] for time in sorted(found)] == ["hall", "freezer", PLACEHOLDER_SENSOR, "hall"]


def test_the_leaves_below_a_bad_root_come_out(original: House, data: Path) -> None:
    with (data / STORE).open("rb") as file:
        metas = [parse_meta(file, offset, where="", file_bytes=0) for offset in (0, PAGE_BYTES)]
    zero(data / STORE, max(metas, key=lambda meta: meta.transaction).roots[1] * PAGE_BYTES)
    assert check(original, data) == (original.readings, Losses())


def test_a_lost_block_is_named_by_its_series_and_span(original: House, data: Path) -> None:
    zero(data / STORE, pages_of(data, "blocks")[1])
    found, losses = check(original, data)
    missing = sorted(original.readings.keys() - found.keys())
    ((names, first, last),) = losses.series
    assert names == ("cellar", "m")
    # The blocks before and after it bound the span.
    assert missing[0] - first == last - missing[-1] == ROUND_READINGS * SECOND_NS
    assert not losses.settings
    state = salvage(data).state
    assert state.alarms.rules.keys() == {"warm"}
    cellar, written = (one._tables.series.find("cellar", "m") for one in (state, original.state))
    assert cellar.roll_up == written.roll_up is not None


def test_the_log_brings_back_the_readings_of_a_lost_block(original: House, data: Path) -> None:
    zero(data / STORE, pages_of(data, "blocks")[-1])
    # Nothing proves that the last record before the policies was a block.
    losses = Losses(has_stale_readings=True, settings=["tokens", "retention policies"])
    assert check(original, data) == (original.readings, losses)


def test_a_log_from_the_beginning_needs_no_store(tmp_path: Path) -> None:
    house = House(tmp_path / "data")
    house.live(rounds=1, trimmed_rounds=0)
    shutil.rmtree(house.path / "store.1")
    assert check(house, house.path) == (house.readings, Losses())


def test_no_policy_is_kept_if_one_may_be_lost(original: House, data: Path) -> None:
    assert salvage(data).state.retention.policies.policies
    content = (data / STORE).read_bytes()
    # Without its policy, the cellar would fall under the shorter one for all series.
    (data / STORE).write_bytes(content.replace(b"cellar\0*", b"cellas\0*"))
    salvaged = salvage(data)
    assert "retention policies" in salvaged.losses.settings
    assert not salvaged.state.retention.policies.policies


def test_a_receiver_is_kept_and_its_position_only_if_that_is_whole(tmp_path: Path) -> None:
    house = House(tmp_path / "data")
    receiver = StoredReceiver("centre", "https://big.example/")
    changes = (PositionChange(value=b"head"), PositionChange(suffix="/parts/0", value=b"the backlog"))
    house.commit(set_receiver(receiver), *(store_progress(receiver, 1, change=one) for one in changes))
    house.live(rounds=2, trimmed_rounds=1)
    assert salvage(house.path).state.settings.forwarding.suffixes(0) == ["", "/parts/0"]
    store = house.path / STORE
    store.write_bytes(store.read_bytes().replace(b"the backlog", b"the backlof"))
    table = salvage(house.path).state.settings.forwarding
    assert (table.receivers, table.suffixes(0)) == ({"centre": receiver}, [])


def test_a_sector_that_the_disk_cannot_read_is_skipped(
    original: House, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bad = pages_of(data, "blocks")[1]
    pread = os.pread

    def failing(descriptor: int, size_bytes: int, offset: int) -> bytes:
        if (
            offset < bad + PAGE_BYTES
            and bad < offset + size_bytes
            and "store" in os.readlink(f"/dev/fd/{descriptor}")
        ):
            raise OSError(errno.EIO, "Input/output error")
        return pread(descriptor, size_bytes, offset)

    monkeypatch.setattr(os, "pread", failing)
    assert [loss.names for loss in check(original, data)[1].series] == [("cellar", "m")]


def test_a_salvage_changes_nothing(data: Path) -> None:
    def listing() -> dict[Path, tuple[int, bytes]]:
        return {
            path: (path.stat().st_ctime_ns, path.read_bytes() if path.is_file() else b"")
            for path in (data, *data.rglob("*"))
        }

    zero(data / STORE, pages_of(data, "blocks")[1])
    (data / "store.2").mkdir()
    before = listing()
    salvage(data)
    assert listing() == before
    assert list(data.parent.iterdir()) == [data]


def test_a_directory_may_be_in_use_unless_it_is_written(original: House, data: Path) -> None:
    os.utime(data / JOURNAL, ns=(0, 0))
    with DataDirectory.open_as_found(data) as directory:
        assert salvage(data).readings() == original.readings
        chunks = salvage_directory(data, Losses(), scratch=None, wall_ns=1)
        next(chunks)
        directory.journal.begin_boot()
        with pytest.raises(DataDirectoryRefused, match="has changed while it was read"):
            list(chunks)


def test_a_directory_without_data_is_refused(data: Path, tmp_path: Path) -> None:
    with pytest.raises(DataDirectoryRefused, match="holds no node"):
        salvage(tmp_path)
    for name in (STORE, JOURNAL, RING):
        (data / name).write_bytes(bytes(4 * PAGE_BYTES))
    with pytest.raises(DataDirectoryRefused, match="can be read: no backup was written"):
        salvage(data)


@pytest.mark.parametrize("is_store_damaged", [False, True])
def test_only_a_salvage_skips_entries_whose_apply_raises(original, data, monkeypatch, is_store_damaged):
    last = original.state.position.index
    store = ReadingWrites.store

    def store_and_fail(self, *arguments, **options):
        store(self, *arguments, **options)
        if self.tables.position.index in (last - 9, last):
            raise KeyError("a bug")

    monkeypatch.setattr(ReadingWrites, "store", store_and_fail)
    monkeypatch.setattr(SmallWrites, "decode", lambda *_: None)
    directory = DataDirectory.open(
        data, name="pi", machine_id=MachineId("m"), founders=["pi"], draw_member_id=lambda: 1
    )
    with closing(directory), pytest.raises(ApplyFailed, match=f"entry {last - 9} .*KeyError.*--salvage"):
        list(backup_of_directory(directory, wall_ns=1))
    if is_store_damaged:
        zero(data / STORE, pages_of(data, "keys")[20])
    salvaged = salvage(data)
    found, losses = salvaged.readings(), salvaged.losses
    assert losses.failed_entries == dict.fromkeys((last - 9, last), "KeyError('a bug')")
    assert len(losses.gaps) == 2
    assert not unexplained(original, found, losses)
    assert len(found) == len(original.readings) - 42 - 2


def test_without_its_stats_a_series_keeps_the_readings_that_were_written_into_a_dropped_span(
    tmp_path: Path,
) -> None:
    house = House(tmp_path / "data")
    house.write({"cellar": 2_100})
    house.checkpoint()
    house.commit(drop_readings([Drop("cellar", "m", START_NS + 5 * SECOND_NS)]))
    house.checkpoint()
    times = list(range(START_NS + 1, START_NS + 601))
    house.commit(write_readings([columns(times, [1.0] * len(times), "cellar")]))
    house.checkpoint()
    house.trim()
    with house.directory.store.snapshot() as reader:
        assert list(reader.keys("tombstones"))
        ((_, stats),) = reader.scan("facts")
    house.directory.close()
    file = house.path / STORE
    file.write_bytes(file.read_bytes().replace(stats, bytes(len(stats))))
    salvaged = salvage(house.path)
    assert salvaged.readings().keys() >= set(times)
    assert salvaged.losses.has_stale_readings


def test_a_damaged_store_is_salvaged_to_a_stick_without_symbolic_links(
    original: House, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    zero(data / STORE, pages_of(data, "blocks")[0])
    monkeypatch.setattr(os, "symlink", Mock(side_effect=OSError(errno.EPERM, "as on FAT and exFAT")))
    assert check(original, data)[0]


def test_an_emptied_series_outlasts_the_rewrite_of_a_damaged_store(tmp_path: Path) -> None:
    house = House(tmp_path / "data")
    house.write({"meter": 2, "cellar": 2_100})
    house.commit(write_readings([columns([0], [2.0], "meter", "m@1h.max")]))
    house.commit(drop_readings([("meter", "m", START_NS + DAY_NS)]))
    house.checkpoint()
    house.trim()
    house.directory.close()
    zero(house.path / STORE, pages_of(house.path, "blocks")[0])
    salvaged = salvage(house.path)
    assert salvaged.losses.series, "nothing was damaged"
    before, after = (state.find_series("meter", "m") for state in (house.state, salvaged.state))
    assert after is not None
    assert after.is_emptied
    assert (after.dropped_before, after.last_value) == (START_NS + DAY_NS, before and before.last_value)
