"""A sensor forks while its node fails, in a Debian with the SDK's packages. Run by script/check forks."""

import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.process.support.nodes import Cluster, Node, wait_for

OUTAGES = 6
OUTAGE_S = 7
"""Long enough for a connection to time out, and for readings to reach the spool."""

SENSOR = """
import multiprocessing, os, pty, subprocess, sys, threading, time
from raftberry_grpc import Client

with Client(sys.argv[1], sys.argv[2], "/tmp/spool.db", flush_interval_s=0.1) as client:
    threading.Thread(target=list, args=(client.watch("cellar"),), daemon=True).start()
    turn = 0
    while not os.path.exists("/tmp/stop"):
        value = int(subprocess.check_output(["/bin/echo", str(-turn)], preexec_fn=os.setpgrp))
        with multiprocessing.Pool(1) as pool:
            client.write("cellar", {"turn": pool.apply(abs, (value,))})
        child, terminal = pty.fork()
        if not child:
            os.execv("/bin/true", ["true"])
        assert os.waitpid(child, 0)[1] == 0
        os.close(terminal)
        print(turn, flush=True)
        turn += 1
        time.sleep(0.05)
    assert client.flush(120)
"""
START = "from raftberry_grpc import Client; Client('127.0.0.1:1').close()"


def run_in(root: Path, *command: str) -> str:
    done = subprocess.run(["chroot", root, *command], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def install(root: Path, sdk: str, grpcio: str, *, is_faulty: bool) -> None:
    def python(program: str) -> str:
        return run_in(root, "/usr/bin/python3", "-c", program)

    def add(package: str) -> None:
        shutil.copy(package, root / "tmp")
        run_in(root, "apt-get", "install", "-y", f"/tmp/{Path(package).name}")

    add(sdk)
    assert ("sudo apt install" in python(START)) == is_faulty
    add(grpcio)
    assert python(START) == ""
    assert ("first import" in python(f"import grpc; {START}")) == is_faulty
    assert python("import grpc; print(grpc.__file__)").startswith("/usr/lib/python3/dist-packages/")


def purge(root: Path) -> None:
    run_in(root, "dpkg", "--purge", "python3-raftberry", "python3-grpcio-raftberry")
    assert not (root / "usr/lib/python3-grpcio-raftberry").exists()


def fork_through_outages(root: Path, node: Node) -> int:
    output = root / "tmp/turns"

    def turns() -> list[int]:
        return [int(word) for word in output.read_text().split()]

    def wait_for_turns() -> None:
        before = len(turns())
        wait_for("further forks", lambda: len(turns()) > before + 5)

    token = node.token("cellar", "--write=cellar/*", "--read=cellar/*")
    command = ["chroot", str(root), "/usr/bin/python3", "-c", SENSOR, node.client_address, token]
    with output.open("w") as file:
        sensor = subprocess.Popen(command, stdout=file)
    for outage in range(OUTAGES):
        wait_for_turns()
        is_frozen = outage % 2 == 1
        if is_frozen:
            node.signal(signal.SIGSTOP)
        else:
            node.kill()
        time.sleep(OUTAGE_S)
        wait_for_turns()
        if is_frozen:
            node.signal(signal.SIGCONT)
        else:
            node.serve()
        # It must also deliver while it goes on forking.
        wait_for("the backlog", lambda count=len(turns()): len(node.rows("query", "cellar", "turn")) >= count)  # noqa: B008
    (root / "tmp/stop").touch()
    assert sensor.wait(180) == 0
    assert [row["value"] for row in node.rows("query", "cellar", "turn")] == turns()
    return len(turns())


def main(release: str, folder: str, sdk: str, grpcio: str) -> None:
    mounts = "mount -t tmpfs none tmp && mount -t proc proc proc && mount --rbind /dev dev"
    subprocess.run(f"ip link set lo up && {mounts}", shell=True, cwd=folder, check=True)
    install(Path(folder), sdk, grpcio, is_faulty=release == "trixie")
    with tempfile.TemporaryDirectory() as data, Cluster(Path(data), size=1, secured=True) as cluster:
        cluster.form()
        count = fork_through_outages(Path(folder), cluster.leader())
    purge(Path(folder))
    print(f"{release}: {count} readings are stored, after {3 * count} forks and {OUTAGES} outages")


if __name__ == "__main__":
    main(*sys.argv[1:])
