"""Programs find the cluster by name, with TLS and a token, while nodes are killed. Run by script/check connect."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

from tests.process.support.client import readings_of
from tests.process.support.network import NAME
from tests.process.support.nodes import ROOT, Node, wait_for
from tests.system.home_network import form_cluster, start_network

Nodes = dict[str, Node]

WRITER: Final = """
import os, sys, time, requests
name = sys.argv[1]
url = f"https://{name}:7442/write?u=me&p={os.environ['RAFTBERRY_TOKEN']}"
for number in range(10_000):
    line = f"kitchen {name}={number} {time.time_ns()}"
    began_s = time.monotonic()
    try:
        if requests.post(url, line, verify="raftberry-ca.pem", timeout=5).status_code == 204:
            print(number, began_s, time.monotonic(), flush=True)
    except requests.RequestException:
        pass
    time.sleep(0.2)
"""
"""A program that writes on. It prints number, begin and end of each write that was answered 204."""


def example_of(page: str) -> str:
    """Return the first Python program of a page."""
    return (ROOT / page).read_text("utf-8").split("```python\n")[1].partition("```")[0]


def resolved_leader(nodes: Nodes) -> Node | None:
    """Return the node that avahi-resolve names, if it leads."""
    command = ["avahi-resolve", "-4", "--name", f"{NAME}.local"]
    found = subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()
    node = nodes[found[-1]] if found else None
    status = node.status() if node and node.is_running else None
    return node if node and status and status.leader == node.name else None


def answered(name: str) -> list[list[float]]:
    """Return the complete lines that a WRITER has printed."""
    return [list(map(float, line.split())) for line in Path(name).read_text().split("\n")[:-1]]


def next_answer_s(name: str, after_s: float) -> float:
    """Wait for a write that began after a time, and return when it was answered."""
    return wait_for(name, lambda: next((end for _, began, end in answered(name) if began > after_s), None))


def move_name(nodes: Nodes, python: Path) -> None:
    """Kill the leader while one program writes to the name in .local, and one to the name with all addresses."""
    leader = wait_for("avahi-resolve to name the leader", lambda: resolved_leader(nodes))
    writers = {}
    for name in (f"{NAME}.local", NAME):
        with Path(name).open("w") as output:
            writers[name] = subprocess.Popen([python, "-c", WRITER, name], stdout=output)
        next_answer_s(name, 0)
    leader.kill()
    killed_s = time.monotonic()
    successor = wait_for("avahi-resolve to name the next leader", lambda: resolved_leader(nodes))
    print(
        f"avahi-resolve: {successor.name}, {time.monotonic() - killed_s:.1f} s after {leader.name} was killed"
    )
    for name, writer in writers.items():
        gap_s = next_answer_s(name, killed_s) - killed_s
        writer.kill()
        writer.wait()
        stored = [value for _, value in readings_of(successor.channel, "kitchen", name)]
        assert all(stored.count(number) == 1 for number, *_ in answered(name))
        print(f"requests to {name}: wrote on after {gap_s:.1f} s; all {len(answered(name))} are there once")
    leader.serve()


def read_with_pandas(node: Node, python: Path) -> None:
    count = sum(len(readings_of(node.channel, "kitchen", name)) for name in (f"{NAME}.local", NAME))
    program = example_of("docs/use/queries.md") + "print(len(readings), readings.time.dtype)"
    printed = subprocess.check_output([python, "-c", program], text=True).strip()
    assert printed == f"{count} datetime64[ns, UTC]", printed
    print(f"pandas: {count} rows, with times as times")


def restart_device(nodes: list[Node], python: Path) -> None:
    """Run the client's three lines before an outage of all nodes, twice during it, and after it."""
    program = example_of("clients/python/README.md")
    program = program.replace("rbt1_…", nodes[0].token("greenhouse", "--write", "greenhouse/*"))

    def measure(value: int) -> None:
        subprocess.run([python, "-I", "-c", program.replace("21.5", str(value))], check=True)

    measure(1)
    for node in nodes:
        node.kill()
    measure(2)
    measure(3)
    for node in nodes:
        node.start()
    for node in nodes:
        node.wait_serving()
    measure(4)
    stored = [value for _, value in readings_of(nodes[2].channel, "greenhouse", "temperature")]
    assert stored == [1, 2, 3, 4], stored
    print("raftberry-client: started 4 times, twice during an outage: each reading is there once")


def use_sdk(node: Node) -> None:
    """Make each call of the SDK with nothing but a token and a name in .local."""
    rights = [f"--{right}=sdk*" for right in ("write", "read", "key-write", "key-read")]
    settings = os.environ | {
        "PYTHONPATH": str(ROOT / "clients/python"),
        "RAFTBERRY_TOKEN": node.token("sdk", *rights),
    }
    for number, python in enumerate((sys.executable, "/usr/bin/python3")):
        tour = [python, ROOT / "tests/process/support/sdk_tour.py", f"sdk{number}", f"{NAME}.local:7450"]
        subprocess.run(tour, env=settings, check=True, timeout=300)
    print("raftberry_grpc: finds the cluster by its name, also with Debian's libraries")


def main(build: Path) -> None:
    folder = build / "names"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    os.chdir(folder)
    # Otherwise the clients' default spools would outlast this run, in the home folder.
    os.environ["XDG_STATE_HOME"] = str(folder)
    start_network(folder, build / "debian")
    nodes = form_cluster(folder)
    first = next(iter(nodes.values()))
    os.environ["RAFTBERRY_TOKEN"] = first.token("programs", "--write", "*", "--read", "*")
    Path("raftberry-ca.pem").write_text(first.command("token", "ca").stdout)
    use_sdk(first)
    move_name(nodes, build / "python/bin/python")
    read_with_pandas(first, build / "python/bin/python")
    restart_device(list(nodes.values()), build / "client/bin/python")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
