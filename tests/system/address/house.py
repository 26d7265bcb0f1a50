"""The house that moves from Mosquitto: its machines, and the logins of its devices."""

from __future__ import annotations

import os
import re
import shutil
from typing import Any, Final

from tests.process.support.nodes import ROOT
from tests.system.house.holders import Holders
from tests.system.house.house import PIS, House
from tests.system.house.machines import wait_until

BUILD: Final = ROOT / "build/address"
"""Where script/check address has installed the clients."""

PROGRAMS: Final = ROOT / "tests/system/house/programs"
PASSWORDS: Final = {"devices": "tasmota's pass: 1", "homeassistant": "Küche-2", "wall": "short"}
"""The users of the old Mosquitto."""
LOGIN: Final = ("devices", PASSWORDS["devices"])
WAIT_S: Final = 90.0


class MovingHouse(House):
    """Three nodes, the machine `old` with Mosquitto, and the machine `devices`. `address` is at first that of `old`."""

    def __init__(self) -> None:
        super().__init__("address/house", [*PIS, "devices", "old"], patience_s=WAIT_S)
        self.address = self.network.addresses["old"]
        self.authority = self.folder / "raftberry-ca.pem"
        for name in ("devices", "old"):
            self.add(name, base=self.base.with_name("trixie-devices"))
        shutil.copytree(PROGRAMS, self.machines["devices"].root / "srv/programs")
        shutil.copytree(BUILD / "micropython", self.machines["devices"].root / "usr/lib/micropython")
        self.switch_on("devices", "old")
        self.boot(*PIS)
        self.record = Holders(self, self.address)

    def mosquitto(self, program: str, *arguments: str, user: str = "devices", **options: Any) -> str:
        """Run mosquitto_pub or mosquitto_sub at the address, with the options of `run`."""
        command = (f"mosquitto_{program}", "-h", self.address, "-u", user, "-P", PASSWORDS[user], *arguments)
        return self.machines["devices"].sh(*command, timeout_s=WAIT_S, **options)

    def holder(self) -> str:
        wait_until("one node holds the address", lambda: len(self.holders(self.address)) == 1, WAIT_S)
        (name,) = self.holders(self.address)
        return name

    def wait_for_nodes(self) -> None:
        """Wait until each node can read what the cluster has committed."""
        for pi in self.pis:
            wait_until(f"{pi.name} is back", lambda n=pi: n.status_of("raftberry kv list") == 0, WAIT_S)

    def form_cluster(self) -> None:
        package = self.offer(os.environ["RAFTBERRY_PACKAGE"])
        for pi in self.pis:
            pi.install(package)
        self.wait_for_nodes()
        first, *others = self.pis
        (join,) = re.findall(r"raftberry join .*", first.sh("raftberry", "invite", "--uses", "2"))
        for pi in others:
            pi.sh(*join.split())
        self.authority.write_text(first.authority_pem())
