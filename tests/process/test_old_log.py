"""A single node goes on when its disk damages a log entry that it no longer needs."""

from __future__ import annotations

import random
import re

import pytest

from tests.process.support.client import key_of
from tests.process.support.nodes import Node, Program


@pytest.mark.parametrize("is_running", [False, True], ids=["while stopped", "while running"])
def test_a_single_node_trims_a_damaged_old_entry_and_reports_its_disk(start_cluster, is_running):
    (node,) = start_cluster(size=1, settings={"RAFTBERRY_STORAGE__SCRUB_INTERVAL": "1s"})
    mark = random.Random(1).randbytes(16).hex()
    node.command("kv", "put", "note", mark)
    node.command("kv", "put", "later", "1")
    assert node.terminate() == 0
    if is_running:
        node.serve()
    with (node.data / "journal/data.mdb").open("r+b") as file:
        for found in re.finditer(mark.encode(), file.read()):
            file.seek(found.start())
            file.write(bytes(8))
    if not is_running:
        node.start()
    node.wait_problem("the disk has corrupted an old part of the log")
    node.command("kv", "put", "new", "1")
    assert key_of(node.channel, "note").value == mark.encode()
    (node.data / "DISK_DAMAGED").unlink()
    assert "corrupt" not in node.problems()


def test_a_node_that_mends_its_log_shows_its_progress_and_a_stop_leaves_the_log_as_it_is(tmp_path):
    hold = tmp_path / "hold"
    settings = {"HOLD_CHECK": str(hold), "HOLD_STEP": "the search", "RAFTBERRY_STORAGE__SCRUB_INTERVAL": "1s"}
    with Node("pi", tmp_path / "data", program=Program.variant("all_files_large"), settings=settings) as node:
        node.serve()
        mark = random.Random(1).randbytes(16).hex()
        node.command("kv", "put", "note", mark)
        node.command("kv", "put", "later", "1")
        assert node.terminate() == 0
        file = node.data / "journal/data.mdb"
        file.write_bytes(file.read_bytes().replace(mark.encode(), bytes(len(mark))))
        hold.touch()
        node.start()
        status = node.wait_problem("the search for the corruption is ")
        assert (status.problems[0].code, "% done" in status.alarms[0]) == ("starting", True)
        assert node.terminate() == 0
        assert not (node.data / "DISK_DAMAGED").exists()
        node.start()
        node.wait_problem("the search for the corruption is ")
        hold.unlink()
        node.wait_problem("the disk has corrupted an old part of the log")
        node.wait_serving()
        assert key_of(node.channel, "note").value == mark.encode()
