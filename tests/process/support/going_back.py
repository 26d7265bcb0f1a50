"""The previous release goes on with whatever this tree has written, so that an update can be undone.

`python -m tests.process.support.going_back TREE OLDEST` takes the previous release from the source tree TREE. OLDEST is
the tree of the oldest release that upgrades directly. script/check upgrade runs this, and `upgrading --reverse`, in
which the nodes of a cluster go back one by one.
"""

from __future__ import annotations

import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from msgspec.structs import replace

from tests.host.roots import make_root
from tests.process.support import stored_content_19
from tests.process.support.client import values_of
from tests.process.support.membership import restored
from tests.process.support.mqtt import Device, serving_node
from tests.process.support.nodes import ROOT, Cluster, Node, Program, free_address, wait_for
from tests.process.support.stored_data import Stored, record
from tests.process.support.upgrading import program_in

SPOOLING = """
import os, signal, sys
from raftberry_client import Writer
from raftberry_grpc import Client

kind, spool, nowhere = sys.argv[1:]
client = {"Writer": Writer, "Client": Client}[kind](nowhere, spool=spool)
for number in range(1000):
    if kind == "Writer":
        client.write(kind, number=number)
    else:
        client.write(kind, {"number": number})
client.close(0)
os.kill(os.getpid(), signal.SIGKILL)
"""

SENDING = """
import sys
from raftberry_client import Writer
from raftberry_grpc import Client

kind, spool, node = sys.argv[1:]
with {"Writer": Writer, "Client": Client}[kind](node, spool=spool) as client:
    assert client.flush(120)
"""


def check_stored_data(folder: Path, previous: Program, oldest: Program) -> None:
    """Let the release open, salvage and restore every kind of content, as this tree has stored it."""
    # With any other glob, the release begins the position of a forwarding anew, as docs/run/upgrade.md says.
    stored_content_19.MARKED_GLOB += "*"
    record(program_in(ROOT), [oldest], folder / "made", folder / "stored.tar.xz")
    stored = Stored(folder / "stored.tar.xz", folder / "unpacked", program=previous)
    stored.check_backup()
    print(f"{previous.name} restores this tree's backup whole", flush=True)
    for name in stored.directories:
        stored.check_salvage(name)
        stored.check_opens(name)
        print(f"{previous.name} opens and salvages this tree's {name} directory whole", flush=True)


def check_holding_file(folder: Path, previous: Program) -> None:
    """Kill all nodes while one holds what it has acknowledged alone, and start them as the release."""
    with Cluster(folder) as cluster:
        cluster.start()
        cluster.command("mqtt", "broker", "on", "--acknowledge-alone")
        last = serving_node(cluster)
        with Device(last.broker_address) as meter:
            meter.publish("meter/total", "1", retain=True)
            for node in cluster.others(last):
                node.kill()
            meter.publish("meter/total", "2", retain=True)
            last.command("backup", str(folder / "backup"), "--local")
        cluster.kill_all()
        assert (last.data / "spool").exists()
        for node in cluster:
            node.program = previous
        cluster.start()
        _check_merged(last)
        cluster.wait_equal_state()
    with restored(folder / "backup", folder / "restored", program=previous) as single:
        _check_merged(single)
    print(f"{previous.name} merges this tree's holding file, also from a backup", flush=True)


def _check_merged(node: Node) -> None:
    wait_for("the merge", lambda: not (node.data / "spool").exists())
    assert values_of(node, "meter", "total") == [1, 2]


def check_clients(folder: Path, previous: Program) -> None:
    """Let the release's clients send the spools of this tree's, and this tree's SDK call the release's node."""

    def run(tree: Path, *words: str | Path, status: int = 0, token: str = "") -> None:
        environment = {"PYTHONPATH": str(tree / "clients/python"), "RAFTBERRY_TOKEN": token}
        done = subprocess.run([sys.executable, "-B", *words], env=environment, cwd=folder, check=False)
        assert done.returncode == status

    with Node("n1", folder / "open", program=previous) as node:
        node.serve()
        for kind, address in (("Writer", node.web_address), ("Client", node.client_address)):
            run(ROOT, "-c", SPOOLING, kind, f"{kind}.db", free_address(), status=-signal.SIGKILL)
            run(previous.root, "-c", SENDING, kind, f"{kind}.db", address)
            assert values_of(node, kind, "number") == list(range(1000))
    with Cluster(folder, size=1, secured=True, program=previous) as cluster:
        cluster.form()
        (node,) = cluster.nodes
        token = node.token(
            "new", *(f"--{right}=new/*" for right in ("write", "read", "key-write", "key-read"))
        )
        run(ROOT, ROOT / "tests/process/support/sdk_tour.py", "new", node.client_address, token=token)
    print(f"the clients of {previous.name} send this tree's spools, and its node serves this SDK", flush=True)


def check_new_root(folder: Path, previous: Program) -> None:
    """Upgrade, change /etc/machine-id, and go back on that root. A node that felt moved would get a new cluster id."""
    launcher = str(Path(__file__).with_name("on_board.py"))
    roots = {name: make_root(folder / name, machine=name, serial="10000000abcd") for name in ("old", "new")}
    this = program_in(ROOT)
    cluster_ids = set()
    with Node("n1", folder / "n1") as node:
        for program, root in ((previous, "old"), (this, "old"), (this, "new"), (previous, "new")):
            node.program = replace(program, command=(program.command[0], "-P", launcher, str(roots[root])))
            node.serve()
            cluster_ids.add(node.wait_status().cluster_id)
            node.kill()
    assert len(cluster_ids) == 1
    print(f"{previous.name} knows its machine after this tree has run under a new root", flush=True)


def check_configuration(folder: Path, previous: Program) -> None:
    with Node("n1", folder / "n1", program=previous) as node:
        node.start(arguments=("--config", str(ROOT / "packaging/systemd/raftberry.toml")))
        node.wait_serving()
        assert node.terminate() == 0
    print(f"{previous.name} starts with this tree's raftberry.toml", flush=True)


def main() -> None:
    previous, oldest = (program_in(Path(tree).resolve()) for tree in sys.argv[1:3])
    for check in (check_configuration, check_new_root, check_clients, check_holding_file):
        with tempfile.TemporaryDirectory(prefix="raftberry-nodes-") as folder:
            check(Path(folder), previous)
    with tempfile.TemporaryDirectory(prefix="raftberry-stored-") as folder:
        check_stored_data(Path(folder), previous, oldest)


if __name__ == "__main__":
    main()
