"""Promise 4: a node with damaged data reports it and does not vote, and the other two serve."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import grpc
import lmdb
import pytest

from appliance.storage.lmdb_journal import LmdbJournal
from appliance.storage.ring_file import open_journal
from raftberry.v1 import cluster_pb2, key_value_pb2, key_value_pb2_grpc
from tests.process.support.client import key_of, put
from tests.process.support.nodes import Cluster, Node, wait_for

DIGITS = b"0123456789"
MARK = b"a value to be damaged: " + DIGITS * 20


def flip_mark_in_journal(node: Node) -> None:
    """Flip bits in every copy of MARK, in the ring and in LMDB. Both may keep older pages that hold it too."""
    contents = {path: path.read_bytes() for path in node.data.glob("journal/*")}
    assert any(DIGITS in content for content in contents.values()), "the record is not in the journal's files"
    for path, content in contents.items():
        path.write_bytes(content.replace(DIGITS, DIGITS.replace(b"5", b"1")))


def cut_journal_short(node: Node) -> None:
    path = next(node.data.glob("journal*/data.mdb"))
    with path.open("r+b") as file:
        file.truncate(path.stat().st_size // 2)


def cut_store_short(node: Node) -> None:
    path = next(path for path in node.data.glob("store*/**/data.mdb"))
    with path.open("r+b") as file:
        file.truncate(path.stat().st_size // 2)


def flip_bit_in_a_block(node: Node) -> None:
    """Flip a bit in the largest record of the store in use, on the disk of a running node."""
    (path,) = node.data.glob("store.*")
    with lmdb.open(str(path), readonly=True, lock=False) as environment, environment.begin() as transaction:
        record = max((value for _, value in transaction.cursor()), key=len)
    assert len(record) > 4_000, "no block was written"
    file = path / "data.mdb"
    where = file.read_bytes().find(record)
    assert where >= 0
    with file.open("r+b") as content:
        content.seek(where + len(record) // 2)
        (byte,) = content.read(1)
        content.seek(-1, os.SEEK_CUR)
        content.write(bytes([byte ^ 0x10]))


def is_out(node: Node) -> bool:
    """Return whether the node is quarantined, or its process ended with an error."""
    if not node.is_running:
        return node.wait_exit() > 0
    status = node.status()
    return bool(status and status.role == cluster_pb2.ROLE_QUARANTINED and status.alarms)


def assert_does_not_vote(cluster: Cluster, doubtful: Node) -> None:
    """Stop one of the other two nodes, and assert that the last one and the doubtful node form no majority."""
    other, last = cluster.others(doubtful)
    other.kill()
    stub = key_value_pb2_grpc.KeyValueServiceStub(last.channel)
    last.wait_status("miss its majority", lambda status: not status.has_quorum)
    with pytest.raises(grpc.RpcError) as refusal:
        stub.Put(key_value_pb2.PutRequest(key="without-majority", value=b"1"), timeout=2)
    assert refusal.value.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
    other.serve()


@pytest.mark.parametrize(
    ("damage", "words"),
    [
        (flip_mark_in_journal, ("checksum", "journal")),
        (cut_journal_short, ("data.mdb", "journal")),
        (cut_store_short, ("data.mdb", "store")),
    ],
)
def test_a_damaged_node_reports_it_and_does_not_vote(
    cluster: Cluster, damage: Callable[[Node], None], words: tuple[str, ...]
) -> None:
    put(cluster, "before")
    put(cluster, "mark", MARK)
    node = cluster.followers()[0]
    cluster.wait_following(node)
    if damage is cut_store_short:
        node.checkpoint()
    node.kill()
    damage(node)
    said_before = len(node.log)
    node.start()
    wait_for("the node to take itself out", lambda: is_out(node), timeout_s=60)
    said = node.log[said_before:].lower()
    assert all(word in said for word in words), said
    assert "traceback" not in said

    put(cluster, "after", b"2")
    assert_does_not_vote(cluster, node)
    put(cluster, "at-last", b"3")
    assert key_of(cluster.leader().channel, "after").value == b"2"


def entries_in_ring(node: Node) -> list[bytes]:
    """Return the entries that a node that is off has only in its ring."""
    with closing(LmdbJournal.open(node.data / "journal")) as backing:
        drained_index = backing.recover().last.index
    with closing(open_journal(node.data / "journal", raise_directory_format=lambda: None)) as journal:
        return [entry for entry, _, _ in journal.read(drained_index + 1, count_max=9_999, bytes_max=1 << 30)]


def test_a_node_notices_a_damaged_last_page_after_all_nodes_died(cluster: Cluster) -> None:
    node, other = cluster.followers()
    (third,) = cluster.others(node, other)
    # Only this node can make the majority, so it has acknowledged the mark.
    other.kill()

    def dies_after_the_mark() -> bool:
        put(cluster, "mark", MARK)
        node.kill()
        is_last = any(MARK in entry for entry in entries_in_ring(node)[-1:])
        if not is_last:
            node.serve()
            put(cluster, "before", b"1")
        return is_last

    wait_for("the mark to be in the last page", dies_after_the_mark, timeout_s=120)
    third.kill()
    flip_mark_in_journal(node)
    node.start()
    wait_for("the node to take itself out", lambda: is_out(node), timeout_s=60)
    assert "journal ring page" in node.log
    other.start()
    third.start()
    put(cluster, "after", b"2")
    assert key_of(cluster.leader().channel, "mark").value == MARK


def test_a_node_with_an_older_copy_of_its_directory_does_not_vote(cluster: Cluster, tmp_path: Path) -> None:
    put(cluster, "before", b"1")
    node = cluster.followers()[0]
    assert node.terminate() == 0
    image = tmp_path / "image"
    shutil.copytree(node.data, image)
    node.serve()
    for number in range(20):
        put(cluster, f"later/{number}", b"2")
    cluster.wait_following(node)
    node.kill()
    shutil.rmtree(node.data)
    shutil.copytree(image, node.data)
    node.start()
    wait_for("the node to take itself out", lambda: is_out(node), timeout_s=60)
    put(cluster, "after", b"3")
    node.kill()
    node.start()
    wait_for("the node to stay out after a restart", lambda: is_out(node), timeout_s=60)
    assert_does_not_vote(cluster, node)


def test_an_empty_directory_of_a_known_member_does_not_vote(cluster: Cluster) -> None:
    put(cluster, "before", b"1")
    node = cluster.followers()[0]
    node.kill()
    shutil.rmtree(node.data)
    node.start()

    def refuses() -> bool:
        status = node.status()
        return is_out(node) or bool(status and status.role == cluster_pb2.ROLE_FOUNDING and status.alarms)

    wait_for("the node to say that it is not what it was", refuses, timeout_s=60)
    put(cluster, "after", b"2")
    assert_does_not_vote(cluster, node)


def test_an_orderly_stop_leaves_nothing_that_counts_in_the_ring(node: Node) -> None:
    ring = node.data / "journal/ring"

    def has_page() -> bool:
        put(node, "mark", MARK)
        return ring.exists() and DIGITS in ring.read_bytes()

    wait_for("a page of the ring", has_page, timeout_s=60)
    assert node.terminate() == 0
    assert not entries_in_ring(node)
    ring.write_bytes(bytes(ring.stat().st_size))
    node.serve()
    assert key_of(node.channel, "mark").value == MARK
