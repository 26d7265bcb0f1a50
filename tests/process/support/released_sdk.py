"""The Python clients of a release work with this tree's nodes, and this tree's clients send their spools.

`python -m tests.process.support.released_sdk TREE` takes the clients of another source tree.
script/check upgrade runs it.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path

from raftberry_grpc import Client
from tests.process.support.nodes import READY_TIMEOUT_S, Cluster, free_address

REFUSALS = """
import sys
from raftberry_grpc import Client

refused = []
with Client(sys.argv[1:], spool=None, on_error=refused.append, flush_interval_s=3600) as client:
    client.write("released", {"count": 2**60})
    assert client.flush(120)
    client.write("released", {"count": 3})
    assert client.flush(120), refused
    client.write("forbidden", dict.fromkeys("abcdefgh", 1))
    assert not client.flush(120)
    assert [one.count for one in refused] == [8], refused
"""

SPOOLING = """
import sys
from raftberry_client import Writer

with Writer(sys.argv[2], spool=sys.argv[1]) as writer:
    for number in range(1000):
        writer.write("spooled", number=number)
    writer.close(0)
"""


def main(tree: Path) -> None:
    clients = tree / "clients/python"
    if not (clients / "raftberry_client.py").exists():
        print(f"{tree.name} has no Python client")
        return
    with (
        tempfile.TemporaryDirectory(prefix="raftberry-nodes-") as folder,
        Cluster(Path(folder), secured=True) as cluster,
    ):
        cluster.form()
        rights = [f"--{right}=released/*" for right in ("write", "read", "key-write", "key-read")]
        environment = {
            "PYTHONPATH": str(clients),
            "RAFTBERRY_TOKEN": cluster.leader().token("released", *rights),
        }
        nodes = [node.client_address for node in cluster]

        def run(*words: str | Path) -> None:
            subprocess.run([sys.executable, "-B", *words], env=environment, cwd=folder, check=True)

        if (clients / "raftberry_grpc").exists():
            run(tree / "tests/process/support/sdk_tour.py", "released", *nodes)
            run("-c", REFUSALS, *nodes)
            print(f"the SDK of {tree.name} makes each call, and understands the refusals")
        run("-c", SPOOLING, "spool.db", free_address())
        with Client(cluster.leader().socket, spool=f"{folder}/spool.db", timeout_s=READY_TIMEOUT_S) as client:
            assert client.flush(READY_TIMEOUT_S)
            assert [one.value for one in client.query("spooled")] == list(range(1_000))
        print(f"a spool of {tree.name} is sent whole")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
