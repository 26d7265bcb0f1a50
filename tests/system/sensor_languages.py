"""The programs of docs/sensors.md in Go, Node and MicroPython, built as the page says, against three secured nodes.

Run by script/check sensors. A node is killed after the second reading of the Go program, which must go on elsewhere.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import google.rpc

from tests.process.support.client import values_of
from tests.process.support.nodes import ROOT, Cluster, free_port
from tests.process.support.sensor_programs import (
    READINGS,
    addressed,
    board_program,
    prepare,
    program,
    run_while_killing,
)


def shell(command: str, folder: Path, environment: dict[str, str]) -> str:
    done = subprocess.run(
        ["bash", "-euc", command], cwd=folder, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout


def go(cluster: Cluster, folder: Path) -> None:
    environment = prepare(cluster, folder, "go")
    environment["GOOGLEAPIS"] = str(Path(next(iter(google.rpc.__path__))).parents[1])
    environment["GOCACHE"] = str(folder.parents[1] / "go-cache")
    (folder / "src" / "sensor").mkdir(parents=True)
    (folder / "proto").symlink_to(ROOT / "proto")
    page = (ROOT / "docs" / "sensors.md").read_text("utf-8")
    shell(re.findall(r"```bash\n(protoc .*?)```", page, re.DOTALL)[0], folder, environment)
    (folder / "src/sensor/main.go").write_text(addressed(program("main.go"), cluster))
    shell(re.findall(r"^    (GO111MODULE=.*)$", page, re.MULTILINE)[0], folder, environment)
    victim = cluster.nodes[0]
    lines = run_while_killing(["./sensor"], folder, environment, victim)
    victim.start()
    print("\n".join(f"  {line}" for line in lines))
    assert values_of(cluster.nodes[1], "greenhouse", "light") == [float(n) for n in range(1, READINGS + 1)]


def node(cluster: Cluster, folder: Path) -> None:
    environment = prepare(cluster, folder, "node")
    (folder / "proto").symlink_to(ROOT / "proto")
    page = (ROOT / "docs" / "sensors.md").read_text("utf-8")
    shell(re.findall(r"^    (npm install .*)$", page, re.MULTILINE)[0], folder, environment)
    text = addressed(program("write.js"), cluster)
    (folder / "write.js").write_text(
        text.replace(cluster.nodes[0].client_address, cluster.nodes[1].client_address)
    )
    print(f"  {shell('node write.js', folder, environment).strip()}")
    assert values_of(cluster.nodes[1], "greenhouse", "humidity") == [61.5]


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
    "node": node, "go": go, "plain_http": plain_http, "micropython": micropython,
}  # fmt: skip


def main(build: Path, names: list[str]) -> None:
    work = build / f"work-{os.getpid()}"
    with Cluster(work / "cluster", secured=True) as cluster:
        cluster.nodes[1].settings["RAFTBERRY_DEVICES__ADDRESS"] = f"127.0.0.1:{free_port()}"
        cluster.form()
        for name in names or PROGRAMS:
            print(f"{name}:", flush=True)
            (work / name).mkdir(parents=True)
            PROGRAMS[name](cluster, work / name)
    shutil.rmtree(work)
    print("all of them wrote, and each reading is there once")


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
