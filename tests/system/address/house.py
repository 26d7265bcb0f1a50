"""The machines of the house, its devices, and the faults that they meet."""

from __future__ import annotations

import re
import shutil
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from tests.system.address.devices import Device
from tests.system.address.holders import Holders
from tests.system.machines import Machine, Network, wait_until

NODES: Final = ("pi-1", "pi-2", "pi-3")
PREFIX: Final = "house-"
PROGRAMS: Final = Path(__file__).with_name("programs")
PASSWORDS: Final = {"devices": "tasmota's pass: 1", "homeassistant": "Küche-2", "wall": "short"}
"""The users of the old Mosquitto."""
LOGIN: Final = ("devices", PASSWORDS["devices"])
WAIT_S: Final = 90.0


class House:
    """Three nodes, the machine `old` with Mosquitto, and the machine `devices`. `address` is at first that of `old`."""

    def __init__(
        self, bases: dict[str, Path], package: Path, build: Path, folder: Path, ends: ExitStack
    ) -> None:
        self.package, self.build, self.folder, self._ends = package, build, folder, ends
        self.network = Network([*NODES, "devices", "old"], prefix=PREFIX)
        ends.callback(self.network.close)
        self.address = self.network.addresses["old"]
        self.machines: dict[str, Machine] = {}
        for name in self.network.addresses:
            base = bases["nodes" if name in NODES else "devices"]
            self.machines[name] = Machine(name, base, folder, package.parent, prefix=PREFIX)
            ends.callback(self.machines[name].close)
        self.nodes = {name: self.machines[name] for name in NODES}
        ends.callback(self._save_journals)
        self.holders = Holders(self.nodes, self.address)
        ends.callback(self.holders.close)
        self.devices: dict[str, Device] = {}
        self.authority = folder / "raftberry-ca.pem"
        shutil.copytree(PROGRAMS, self.machines["devices"].root / "srv/programs")
        shutil.copytree(build / "micropython", self.machines["devices"].root / "usr/lib/micropython")

    def boot(self) -> None:
        for machine in self.machines.values():
            machine.boot()
            machine.add_user()

    def in_network(self, *command: str | Path) -> list[str]:
        """Return the words that run a program of this host in the network of the devices' machine."""
        return ["ip", "netns", "exec", f"{PREFIX}devices", *map(str, command)]

    def python(self, program: str, *arguments: str | Path) -> list[str]:
        return self.in_network(sys.executable, "-m", f"tests.system.address.programs.{program}", *arguments)

    def on_machine(self, *command: str) -> list[str]:
        """Return the words that run a program of the devices' machine."""
        return self.machines["devices"].inside(*command)

    def start(self, name: str, command: list[str], *signs: str, is_once: bool = False) -> Device:
        device = Device(command, self.folder / f"{name}.log", signs=signs, is_once=is_once)
        self._ends.callback(device.close)
        self.devices[name] = device
        return device

    def mosquitto(self, program: str, *arguments: str, user: str = "devices") -> str:
        """Run mosquitto_pub or mosquitto_sub at the address, and return its output."""
        login = ("-h", self.address, "-u", user, "-P", PASSWORDS[user])
        return self.machines["devices"].sh(f"mosquitto_{program}", *login, *arguments, timeout_s=WAIT_S)

    def wait_for_devices(self, since_s: float) -> None:
        for name, device in self.devices.items():
            wait_until(
                f"{name} works; see {self.folder}/{name}.log", lambda d=device: d.works(since_s), WAIT_S
            )

    def holder(self) -> str:
        wait_until("one node holds the address", lambda: len(self.holders.now()) == 1, WAIT_S)
        (name,) = self.holders.now()
        return name

    def make_leader(self, name: str) -> None:
        self.nodes[name].sh("raftberry", "transfer", name)
        wait_until(f"{name} leads", lambda: "leader of" in self.nodes[name].unit("StatusText")["StatusText"])

    def wait_for_nodes(self) -> None:
        """Wait until each node can read what the cluster has committed."""
        for name, node in self.nodes.items():
            wait_until(f"{name} is back", lambda n=node: n.status_of("raftberry kv list") == 0, WAIT_S)

    def form_cluster(self) -> None:
        for node in self.nodes.values():
            node.sh("apt-get", "install", "-y", "-q", f"/srv/repository/{self.package.name}")
        self.wait_for_nodes()
        first, *others = self.nodes.values()
        join = re.search(r"raftberry join .*", first.sh("raftberry", "invite", "--uses", "2"))
        assert join
        for node in others:
            node.sh(*join[0].split())
        self.authority.write_text(first.sh("raftberry", "token", "ca"))

    def token(self, name: str, *rights: str) -> str:
        return (
            self.nodes["pi-1"]
            .sh("raftberry", "token", "create", name, *rights)
            .partition("token: ")[2]
            .strip()
        )

    def cut_power(self, *names: str) -> None:
        """Switch machines off. No packet tells their peers, and their kernels forget all connections."""
        for name in names:
            self.cut(name)
        for name in names:
            self.nodes[name].kill()
            self.network.reset(name)

    def switch_on(self, *names: str) -> None:
        for name in names:
            self.mend(name)
            self.nodes[name].boot()

    def cut(self, name: str, *, keeps_link: bool = False) -> None:
        (self.network.isolate if keeps_link else self.network.cut)(name)
        self.holders.unreachable.add(name)

    def mend(self, name: str) -> None:
        self.network.mend(name)
        self.holders.unreachable.discard(name)

    def _save_journals(self) -> None:
        for name, machine in self.machines.items():
            (self.folder / f"{name}.journal").write_text(machine.journal())
