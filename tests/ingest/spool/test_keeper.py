"""The spool in its process: what the owner is told, and how long a node that stops waits for it."""

import asyncio
from contextlib import nullcontext

import pytest

from appliance.ingest.left_out import LeftOut
from appliance.ingest.spool.keeper import SpoolKeeper
from appliance.ingest.spool.spool import WRITE_DELAY_NS
from appliance.storage import spool_file
from tests.ingest.spool.spool_files import file_of, record
from tests.memory_node import SettableClock, memory_node
from tests.virtual_loop import in_virtual_time, timed

FOUND = "found a spool readings=1 retained=0"


@pytest.mark.parametrize(
    ("frame_count", "rest", "messages"),
    [
        (0, b"", []),
        (1, b"", [FOUND]),
        (1, b"RBS", ["the spool is not whole damaged_bytes=0 cut_bytes=3", FOUND]),
        (0, bytes(20), ["the spool is not whole damaged_bytes=20 cut_bytes=0"]),
    ],
)
@in_virtual_time
async def test_a_file_is_read_once_and_the_log_says_what_it_had(
    tmp_path, caplog, frame_count, rest, messages
):
    caplog.set_level("INFO")
    (tmp_path / "spool").write_bytes(file_of(*[record(1.0)] * frame_count).data + rest)
    keeper = SpoolKeeper(tmp_path)
    keeper.spool.add(record(2.0), write_within_ns=WRITE_DELAY_NS)
    for _ in range(2):
        await keeper.open()
    assert (caplog.messages, keeper.spool.contents.reading_count) == (messages, frame_count + 1)


@in_virtual_time
async def test_a_file_that_cannot_be_read_is_a_problem_of_the_node_until_it_can(tmp_path, caplog):
    (tmp_path / "spool").mkdir()
    (tmp_path / "spool/file").touch()
    keeper = SpoolKeeper(tmp_path)
    await keeper.open()
    assert caplog.messages[0].startswith("the spool cannot be used: reading")
    async with memory_node() as node:
        with keeper.merging(node.core, node, LeftOut(), print):
            assert [problem.code for problem in node.status().problems] == ["no_copy", "spool_failed"]
            (tmp_path / "spool").rename(tmp_path / "other")
            await keeper.open()
            assert [problem.code for problem in node.status().problems] == ["no_copy"]


@pytest.mark.parametrize(
    ("fault", "wait_s", "is_merged"), [(None, 0, True), ("without_majority", 0, False), ("stalled_disk", 1, False)]
)  # fmt: skip
@in_virtual_time
async def test_a_node_that_stops_waits_up_to_a_second_for_a_merge_that_is_possible(
    tmp_path, fault, wait_s, is_merged
):
    keeper = SpoolKeeper(tmp_path)
    async with memory_node() as node:
        with (
            getattr(node, fault)() if fault else nullcontext(),
            keeper.merging(node.core, node, LeftOut(), print),
        ):
            keeper.spool.add(record(1.0), write_within_ns=WRITE_DELAY_NS)
            seconds, _ = await timed(asyncio.gather(*(work() for work in node.before_release)))
            assert (round(seconds, 1), keeper.spool.is_empty) == (wait_s, is_merged)
    assert keeper.spool.listeners == []


@pytest.mark.parametrize(("disk", "wait_s"), [("sound", 0), ("full", 0), ("hung", 10)])
@in_virtual_time
async def test_a_process_that_ends_waits_up_to_ten_seconds_for_its_disk_and_names_a_loss(
    tmp_path, monkeypatch, caplog, disk, wait_s
):
    keeper = SpoolKeeper(tmp_path)
    await keeper.open()
    if disk == "full":
        monkeypatch.setattr(spool_file, "DISK_FREE_BYTES_MIN", 1 << 60)
    elif disk == "hung":
        asyncio.get_running_loop().run_in_executor = lambda *_: asyncio.Future()
    for _ in range(2):
        keeper.spool.add(record(1.0), write_within_ns=WRITE_DELAY_NS)
    seconds, _ = await timed(keeper.close())
    assert (round(seconds), "2 messages and samples are lost" in caplog.text) == (wait_s, disk != "sound")


@in_virtual_time
async def test_a_record_that_no_majority_takes_is_on_the_disk_after_five_seconds(tmp_path, monkeypatch):
    monkeypatch.setattr("appliance.ingest.spool.keeper.system_clock", SettableClock())
    keeper = SpoolKeeper(tmp_path)
    await keeper.open()
    keeper.spool.add(record(1.0), write_within_ns=WRITE_DELAY_NS)
    for pause_s, exists in ((4.99, False), (0.02, True)):
        await asyncio.sleep(pause_s)
        assert (tmp_path / "spool").exists() is exists


@in_virtual_time
async def test_a_record_that_is_due_before_the_file_is_read_is_written_after_that(tmp_path):
    keeper = SpoolKeeper(tmp_path)
    keeper.spool.add(record(1.0), write_within_ns=0)
    await asyncio.sleep(1)
    assert not (tmp_path / "spool").exists()
    await keeper.open()
    assert (tmp_path / "spool").exists()
