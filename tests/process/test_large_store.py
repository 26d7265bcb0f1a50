"""Real nodes whose files outgrow their maps, or whose quota exceeds their addresses."""

from __future__ import annotations

import os
import signal
import struct

import numpy as np
import pytest

from appliance.limits import GIB
from tests.process.support.client import values_of, write
from tests.process.support.nodes import Node, Program, raftberry, wait_for
from tests.process.support.small_maps import MAP_BYTES

ADDRESSES_OF_A_PI_4 = ("prlimit", f"--as={512 * GIB}")
LAST_PAGE_OFFSET = 136
COUNT = 60_000


def write_noise(target, number):
    """Store about half a megabyte."""
    values = np.random.default_rng(number).normal(size=COUNT).tolist()
    write(target, "press", f"force{number}", values, range(10**18, 10**18 + COUNT))
    return values


def extend_by_a_hole(path, size_bytes):
    """Let LMDB write behind a hole, which stands for years of readings."""
    with path.open("r+b") as file:
        for meta_page in (0, 4_096):
            os.pwrite(file.fileno(), struct.pack("<Q", size_bytes // 4_096 - 1), meta_page + LAST_PAGE_OFFSET)
        file.truncate(size_bytes)


@pytest.mark.parametrize(
    ("quota", "store_gib"), [("250GiB", 200), pytest.param("0", 64, marks=pytest.mark.long)]
)
def test_a_sparse_store_takes_writes_restarts_and_is_backed_up_on_a_pi_4(tmp_path, quota, store_gib):
    with Node("pi", tmp_path / "data", settings={"RAFTBERRY_STORAGE__SIZE_MAX": quota}) as node:
        node.serve()
        node.terminate()
        extend_by_a_hole(node.data / "store.1/data.mdb", store_gib * GIB)
        extend_by_a_hole(node.data / "journal/data.mdb", 4 * GIB)
        node.prefix = ADDRESSES_OF_A_PI_4
        node.serve()
        values = write_noise(node, 1)
        assert "lowered" not in node.problems()
        assert node.terminate() == 0
        assert (node.data / "store.1/data.mdb").stat().st_size > store_gib * GIB
        node.serve()
        node.command("backup", str(tmp_path / "backup"))
    raftberry("restore", str(tmp_path / "backup"), "--data", str(tmp_path / "restored"), "--name", "pi")
    with Node("pi", tmp_path / "restored") as node:
        node.serve()
        assert values_of(node, "press", "force1") == values


def test_a_reload_maps_a_raised_quota_and_names_what_it_cannot_map(tmp_path):
    file = tmp_path / "raftberry.toml"
    file.write_text('storage.size_max = "1GiB"')
    with Node("pi", tmp_path / "data", settings={"NOTIFY_SOCKET": f"{tmp_path}/notify"}) as node:
        node.start(arguments=("--config", str(file)))
        node.wait_serving()
        write(node, "press", "force", [1.5])
        file.write_text('storage.size_max = "1000000GiB"\njournal.size_max = "1000000GiB"')

        def is_reloaded():
            node.signal(signal.SIGHUP)
            return "reloaded" in node.log

        wait_for("the reload", is_reloaded)
        node.wait_status("use a larger quota", lambda status: status.store_limit_bytes > 100 * GIB)
        node.wait_problem("storage.size_max is lowered from 1000000.0 to")
        assert "journal.size_max is lowered" in node.problems()
        write(node, "press", "force", [2.5])
        assert values_of(node, "press", "force") == [1.5, 2.5]


def test_a_cluster_grows_past_its_maps_and_sends_a_snapshot(start_cluster):
    settings = {"RAFTBERRY_STORAGE__CHECKPOINT_BYTES": "1MiB", "RAFTBERRY_WATCH__KEEP_BYTES": "64KiB"}
    cluster = start_cluster(size=3, program=Program.variant("small_maps"), settings=settings)
    absent = cluster.followers()[0]
    absent.kill()
    for number in range(22):
        write_noise(cluster, number)
        for node in cluster.others(absent):
            # No checkpoint may outgrow the scaled headroom.
            index = node.wait_status().commit_index
            node.wait_status(
                "write a checkpoint",
                lambda status, node=node, index=index: (
                    status.checkpoint_index >= index or node.request_checkpoint()
                ),
            )
    # Otherwise a node could be opening its store anew during the comparison.
    assert [node.terminate() for node in cluster.others(absent)] == [0, 0]
    cluster.start()
    cluster.wait_following(absent)
    cluster.wait_equal_state()
    assert "installed" in absent.log
    assert all(node.wait_status().store_size_bytes > MAP_BYTES for node in cluster)
    assert all("reopened with a larger one" in node.log for node in cluster.others(absent))
