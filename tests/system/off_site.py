"""Types the manual's recipe for a daily copy off the site: python -m tests.system.off_site

The commands come from the page. Only their paths and addresses are replaced, by a folder and by loopback.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from random import Random

from tests.docs.pages import ROOT, code_of
from tests.process.support.client import key_of, put, write
from tests.process.support.nodes import Node

SECRET = b"a-token-for-the-central-database"
SERIES = ("force", "torque")
READINGS_PER_WRITE = 50_000
WRITES = 60
"""For each series. The backup then has about 45 MB, which restic cuts into dozens of pieces."""


class Heartbeats(BaseHTTPRequestHandler):
    count = 0

    def do_GET(self) -> None:
        Heartbeats.count += 1
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Site:
    """The blocks of the recipe, and a folder in which they run."""

    def __init__(self, folder: Path, node: Node, heartbeat_port: int) -> None:
        section = (ROOT / "docs/run/backups.md").read_text().split("## Keep a copy off the site\n")[1]
        section = section.split("\n## ")[0].replace("sudo ", "")
        self.repository = folder / "central"
        for named, here in {
            " /media/usb": f" {folder}/usb",
            "saved/media/usb": f"saved{folder}/usb",
            " /var/tmp/": f" {folder}/",
            "/root/restic": f"{folder}/restic",
            "/etc/cron.daily": str(folder),
            "sftp:backup@central.example.org:farm7": str(self.repository),
            "https://hc-ping.com/ID": f"http://127.0.0.1:{heartbeat_port}/",
            "apt install restic curl cron": "true",
            "raftberry backup ": f"raftberry backup -e {node.client_address} --timeout 60s ",
            "raftberry restore ": f"raftberry restore --name new --data {folder}/new ",
        }.items():
            assert named in section, f"the recipe no longer has {named!r}"
            section = section.replace(named, here)
        script, self.setup, self.first_copy, self.fetch = (
            code.text for code in code_of(section) if code.kind != "span"
        )
        self.job = folder / "raftberry-off-site"
        self.job.write_text(script)
        (folder / "usb").mkdir()
        self._environment = {
            "HOME": str(folder),
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        }

    def run(self, commands: str, *, works: bool = True) -> None:
        done = subprocess.run(
            ["sh", "-ec", commands], env=self._environment, capture_output=True, text=True, check=False
        )
        assert (done.returncode == 0) == works, f"{commands}\n{done.stdout}{done.stderr}"

    def copies(self) -> set[Path]:
        return {path for path in self.repository.rglob("*") if path.is_file()}


def write_noise(node: Node, rng: Random, steps: range) -> None:
    for step in steps:
        times = range(1 + step * READINGS_PER_WRITE, 1 + (step + 1) * READINGS_PER_WRITE)
        for metric in SERIES:
            write(node, "press", metric, [rng.random() for _ in times], times)


def follow_recipe(site: Site, node: Node, folder: Path) -> None:
    rng = Random(1)
    put(node, "token", SECRET)
    write_noise(node, rng, range(WRITES))
    site.run(site.setup)
    site.run(site.first_copy)
    first = site.copies()
    first_bytes = sum(path.stat().st_size for path in first)
    assert Heartbeats.count == 1
    assert not any(SECRET in path.read_bytes() for path in first)

    write_noise(node, rng, range(WRITES, WRITES + 1))
    put(node, "second", b"day")
    site.run(str(site.job))
    second_bytes = sum(path.stat().st_size for path in site.copies() - first)
    print(f"the first copy stored {first_bytes / 1e6:.1f} MB, and the second {second_bytes / 1e6:.1f} MB")
    assert Heartbeats.count == 2
    # restic cuts each repository at random places, into pieces of up to 8 MiB, so no tighter bound always holds.
    assert second_bytes < first_bytes

    for needed in (site.repository, folder / "usb/off-site"):
        away = needed.rename(folder / "away")
        site.run(str(site.job), works=False)
        away.rename(needed)
    node.terminate()
    site.job.write_text(site.job.read_text().replace("60s", "1s"))
    site.run(str(site.job), works=False)
    assert Heartbeats.count == 2, "a copy that failed has sent a heartbeat"

    site.run(site.fetch)
    with Node("new", folder / "new") as restored:
        restored.serve()
        assert key_of(restored.channel, "second").value == b"day"
        assert restored.wait_status().reading_count == len(SERIES) * (WRITES + 1) * READINGS_PER_WRITE
    print("no failed copy sent a heartbeat, and the newest one is restored whole")


def main() -> None:
    with (
        tempfile.TemporaryDirectory(prefix="raftberry-off-site-") as name,
        HTTPServer(("127.0.0.1", 0), Heartbeats) as server,
        Node("pi", Path(name, "data")) as node,
    ):
        threading.Thread(target=server.serve_forever, daemon=True).start()
        node.serve()
        follow_recipe(Site(Path(name), node, server.server_port), node, Path(name))


if __name__ == "__main__":
    main()
