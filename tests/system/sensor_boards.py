"""What boards do, against three secured nodes: the MicroPython program, and HTTP/1.1. Run by script/check sensors."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

from tests.process.support.client import values_of
from tests.process.support.nodes import Cluster, free_port
from tests.process.support.sensor_programs import (
    READINGS,
    board_program,
)


def shell(command: str, folder: Path, environment: dict[str, str]) -> str:
    done = subprocess.run(
        ["bash", "-euc", command], cwd=folder, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout


def micropython(cluster: Cluster, folder: Path) -> None:
    """Run the MicroPython program. The first node that it knows does not exist."""
    root, host = folder.parents[1] / "micropython", cluster.nodes[1]
    token = host.token("board", "--write", "balcony/*")
    port = host.settings["RAFTBERRY_DEVICES__ADDRESS"]
    (root / "device.py").write_text(board_program(f"127.0.0.1:{free_port()}", port, token))
    for command in ("micropython -c 'import sys; print(sys.version)'", "micropython /device.py"):
        output = shell(f"chroot {root} {command}", folder, dict(os.environ))
        print("\n".join(f"  {line}" for line in output.splitlines()))
    assert values_of(host, "balcony", "temperature") == [21.75] * READINGS


def plain_http(cluster: Cluster, folder: Path) -> None:
    """Check the answer of a client port to a device that speaks HTTP/1.1."""
    address = cluster.nodes[1].client_address
    for scheme in ("http", "https"):
        done = subprocess.run(
            ["curl", "--silent", "--show-error", "--insecure", "--http1.1", "--max-time", "20", f"{scheme}://{address}/"],
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        print(f"  {scheme}: curl ended with {done.returncode}: {(done.stderr or done.stdout).strip()[:200]}")
        assert done.returncode != 0


PROGRAMS: Final[dict[str, Callable[[Cluster, Path], None]]] = {
    "plain_http": plain_http,
    "micropython": micropython,
}


def main(build: Path) -> None:
    work = build / f"work-{os.getpid()}"
    with Cluster(work / "cluster", secured=True) as cluster:
        cluster.nodes[1].settings["RAFTBERRY_DEVICES__ADDRESS"] = f"127.0.0.1:{free_port()}"
        cluster.form()
        for name in PROGRAMS:
            print(f"{name}:", flush=True)
            (work / name).mkdir(parents=True)
            PROGRAMS[name](cluster, work / name)
    shutil.rmtree(work)
    print("all of them wrote, and each reading is there once")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
