"""The manual's daily copy off the site, with a real restic. A shared folder stands in for the other site."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path
from typing import Final

from tests.docs.pages import code_of
from tests.system.commands import enter
from tests.system.house.machines import Machine, wait_until
from tests.system.recipes.house import NAS, DiskHouse
from tests.system.recipes.manual import Manual, Passage

PASSAGE: Final = Passage("run/backups.md", "Keep a copy off the site", "Restore a backup")
JOB: Final = "/etc/cron.daily/raftberry-off-site"
PASSWORD_FILE: Final = "/root/restic-password"
REPOSITORY_ON_PAGE: Final = "sftp:backup@central.example.org:farm7"
REPOSITORY: Final = "/home/pi/central"
HEARTBEAT_ON_PAGE: Final = "https://hc-ping.com/ID"
SECRET: Final = "a-token-for-the-central-database"


class OffSite:
    def __init__(self, house: DiskHouse, manual: Manual) -> None:
        self._house, self._manual = house, manual
        self._repository = house.home / Path(REPOSITORY).name
        self._password = ""
        blocks = (code.text for code in code_of(PASSAGE.read()) if code.kind != "span")
        self._script, self._setup, self._first_copy, self._fetch = blocks
        # An earlier recipe may have switched the NAS off, which pulls its cable.
        house.mend(NAS)
        server = enter(NAS, sys.executable, "-u", "-m", "http.server", "--directory", house.results, "80")
        self._heartbeats = house.start("heartbeats", server)

    def set_up(self, pi: Machine) -> None:
        """Make the first copy, which must show no secret."""
        assert HEARTBEAT_ON_PAGE in self._script
        script = self._script.replace(HEARTBEAT_ON_PAGE, f"http://{self._house.network.addresses[NAS]}/")
        pi.write(JOB, script.replace(REPOSITORY_ON_PAGE, REPOSITORY))
        pi.sh("raftberry", "kv", "put", "token", SECRET)
        self._type(pi, self._setup)
        self._type(pi, self._first_copy)
        self._password = pi.sh("cat", PASSWORD_FILE)
        assert not any(SECRET.encode() in path.read_bytes() for path in self._files())

    def fail_each_step(self, pi: Machine) -> None:
        for needed in (self._repository, self._house.usb_disk / "off-site"):
            away = needed.rename(needed.with_name("away"))
            assert pi.status_of(JOB) != 0
            away.rename(needed)
        pi.sh("systemctl", "stop", "raftberry")
        assert pi.status_of(JOB) != 0
        pi.sh("systemctl", "start", "raftberry")

    def copy_again(self, pi: Machine) -> None:
        """Make the second copy, which must upload less. No run but the two copies may have sent a heartbeat."""
        first = self._files()
        first_bytes = sum(path.stat().st_size for path in first)
        pi.sh("raftberry", "kv", "put", "second", "day")
        pi.sh(JOB)
        second_bytes = sum(path.stat().st_size for path in self._files() - first)
        print(
            f"  the first copy stored {first_bytes / 1e6:.1f} MB, and the second {second_bytes / 1e6:.1f} MB"
        )
        # restic cuts each repository at random places, into pieces of up to 8 MiB, so no tighter bound always holds.
        assert second_bytes < first_bytes
        # The server's lines are read in their order, so none is under way after this one.
        pi.sh("curl", "--silent", f"http://{self._house.network.addresses[NAS]}/end")
        wait_until("the server has logged all", lambda: self._count_requests("/end"))
        assert self._count_requests("/") == 2

    def restore(self, pi: Machine) -> str:
        """Restore the newest copy on a new machine, and return what the commands have printed."""
        pi.write(PASSWORD_FILE, self._password)
        said = self._type(pi, self._fetch)
        assert "day" in pi.sh("raftberry", "kv", "get", "second")
        shutil.rmtree(self._repository)
        return said

    def _type(self, pi: Machine, block: str) -> str:
        here = {REPOSITORY_ON_PAGE: REPOSITORY}
        return "".join(self._manual.type(pi, line, **here) for line in block.strip().splitlines())

    def _files(self) -> set[Path]:
        return {path for path in self._repository.rglob("*") if path.is_file()}

    def _count_requests(self, path: str) -> int:
        return sum(f"GET {path} " in line.rest for line in self._heartbeats.lines)
