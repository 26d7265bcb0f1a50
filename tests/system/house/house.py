"""A house: its LAN, its machines and devices, the faults that they meet, and the ledger of acknowledged readings."""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from tests.process.support.nodes import ROOT
from tests.system.commands import enter, run
from tests.system.house.devices import Device
from tests.system.house.machines import WAIT_S, Machine, Network, wait_until

PIS: Final = ("pi-1", "pi-2", "pi-3")
REPOSITORY: Final = "/srv/repository"
"""Where the machines see the house's packages."""

_SOURCES: Final = f"""\
Types: deb
URIs: file:{REPOSITORY}
Suites: bookworm
Components: main
Signed-By: {REPOSITORY}/raftberry-archive-keyring.gpg
"""
_INSTALLED_FOLDERS: Final = ("appliance", "clients", "proto", "packaging", "script")


class House(ExitStack):
    """Everything in it ends with its `with` block. Journals, the devices' logs and pictures stay in `results`."""

    def __init__(
        self, results: str, places: Sequence[str], *, has_dhcp: bool = False, patience_s: float = WAIT_S
    ) -> None:
        """Make the LAN, with a network namespace for each place. A place need not get a machine.

        `results` is a folder below build/, which is emptied. `patience_s` limits each wait of this class.
        """
        super().__init__()
        assert b"in_house" in Path("/proc/1/cmdline").read_bytes(), "run this by script/check"
        self.base = Path(os.environ["RAFTBERRY_BASE"])
        self.results = ROOT / "build" / results
        shutil.rmtree(self.results, ignore_errors=True)
        self.results.mkdir(parents=True)
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(dir=self.base.parent)))
        self._repository = self.folder / "repository"
        self._repository.mkdir()
        self._patience_s = patience_s
        self.network = Network(places, has_dhcp=has_dhcp)
        self.callback(self.network.close)
        self.machines: dict[str, Machine] = {}
        self.callback(self._discard_all)
        self.devices: dict[str, Device] = {}
        self._unreachable: set[str] = set()

    @property
    def pis(self) -> list[Machine]:
        return [self.machines[name] for name in PIS if name in self.machines]

    # machines --------------------------------------------------------------------------------------------

    def add(self, name: str, *, base: Path | None = None, layers: Sequence[Path] = ()) -> Machine:
        """Put a new machine in a place, in place of the one that was there. It is still off."""
        if name in self.machines:
            self._discard(name)
        machine = self.machines[name] = Machine(name, self.folder / name, [*layers, base or self.base])
        machine.bind(self._repository, REPOSITORY)
        return machine

    def boot(self, *names: str) -> list[Machine]:
        """Add machines, and switch them on."""
        machines = [self.add(name) for name in names]
        self.switch_on(*names)
        return machines

    def switch_on(self, *names: str) -> None:
        for name in names:
            self.mend(name)
            self.machines[name].power_on()
        for name in names:
            self.machines[name].await_boot()

    def cut_power(self, *names: str) -> None:
        """Switch machines off. No packet tells their peers, and their kernels forget all connections."""
        for name in names:
            self.cut(name)
        for name in names:
            self.machines[name].kill()
            self.network.reset(name)

    def cut(self, name: str, *, keeps_link: bool = False) -> None:
        (self.network.isolate if keeps_link else self.network.cut)(name)
        self._unreachable.add(name)

    def mend(self, name: str) -> None:
        self.network.mend(name)
        self._unreachable.discard(name)

    def holders(self, address: str) -> set[str]:
        """Return the Pis that have an address, without those that `cut` has cut off."""
        return {pi.name for pi in self.pis if pi.has_address(address)} - self._unreachable

    def _discard(self, name: str) -> None:
        machine = self.machines.pop(name)
        with (self.results / f"{name}.journal").open("a") as file:
            file.write(machine.journal())
        machine.close()

    def _discard_all(self) -> None:
        for name in list(self.machines):
            self._discard(name)

    # installing ------------------------------------------------------------------------------------------

    def offer(self, package: str | Path) -> str:
        """Let the machines see a package's file, and return its path there."""
        shutil.copy(package, self._repository)
        return f"{REPOSITORY}/{Path(package).name}"

    def publish(self, package: str | Path) -> None:
        """Put a package into a signed repository, and make that the only source of the Pis' apt."""
        run(ROOT / "packaging/scripts/repo", self._repository, package)
        for pi in self.pis:
            pi.write("/etc/apt/sources.list", "")
            pi.write("/etc/apt/sources.list.d/raftberry.sources", _SOURCES)
            pi.sh("apt-get", "update", "-q")

    def installed_layer(self, place: str) -> Path:
        """Return what script/install adds to a disk. It is made in an empty place, once for each state of sources."""
        digest = hashlib.sha256(str(self.base.stat().st_ino).encode())
        for folder in _INSTALLED_FOLDERS:
            for file in sorted((self.base / "srv/raftberry" / folder).rglob("*")):
                digest.update(file.name.encode() + (file.read_bytes() if file.is_file() else b""))
        layers = self.base.with_name(f"{self.base.name}.installed")
        layer = layers / digest.hexdigest()[:16]
        if not layer.exists():
            print("installing on a disk, which the Pis then copy", flush=True)
            shutil.rmtree(layers, ignore_errors=True)
            layers.mkdir()
            (machine,) = self.boot(place)
            machine.sh("/srv/raftberry/script/install")
            machine.shut_down()
            for path in ("var/lib/raftberry", "var/log/journal"):
                shutil.rmtree(machine.changes / path)
            machine.changes.rename(layer)
            self._discard(place)
        return layer

    # devices ---------------------------------------------------------------------------------------------

    def start(self, name: str, command: Sequence[str], *signs: str, is_once: bool = False) -> Device:
        """Start a device that runs for as long as the house."""
        device = self.devices[name] = Device(command, self.results / f"{name}.log", signs, is_once=is_once)
        self.callback(device.close)
        return device

    def await_devices(self, *names: str, count: int = 5) -> None:
        """Wait until these devices, or all, have shown each of their signs that often from now on.

        The default is more than messages that are under way can explain.
        """
        since_s = time.time()
        for name in names or self.devices:
            wait_until(
                f"{name} works; see {self.results}/{name}.log",
                lambda device=self.devices[name]: device.works(since_s, count),
                self._patience_s,
            )

    def acknowledged(self, since_s: float = 0.0) -> dict[str, set[int]]:
        """Return the numbers that were acknowledged to each device."""
        return {name: device.acknowledged(since_s) for name, device in self.devices.items()}

    def check_stored(self, pi: Machine, since_s: float = 0.0) -> int:
        """Check that a node has every acknowledged reading, and return their number."""
        acknowledged = self.acknowledged(since_s)
        self.compare(f"the readings of {pi.name}", acknowledged, stored(pi))
        return sum(map(len, acknowledged.values()))

    def compare(
        self, what: str, acknowledged: Mapping[str, set[int]], found: Mapping[str, list[int]]
    ) -> None:
        """Check that each device's numbers are found, and only once where that is promised."""
        for name, numbers in acknowledged.items():
            counts = Counter(found.get(name, ()))
            missing = sorted(number for number in numbers if not counts[number])
            assert not missing, f"{what} lack {len(missing)} of {name}: {missing[:20]}"
            repeated = sorted(number for number in numbers if counts[number] > 1)
            assert not (repeated and self.devices[name].is_once), f"{what} repeat {name}: {repeated}"


def program(place: str, name: str, *arguments: str | Path) -> list[str]:
    """Return the words that run a Python program of `programs/` on this host, in the network of a place."""
    return enter(place, sys.executable, "-m", f"tests.system.house.programs.{name}", *arguments)


def stored(pi: Machine) -> dict[str, list[int]]:
    """Return the numbers of each device that the cluster has, in the order of their times."""
    return numbers_in(pi.rows("query", "house/*", "count"))


def numbers_in(rows: Sequence[Mapping[str, Any]]) -> dict[str, list[int]]:
    numbers = defaultdict(list)
    for row in rows:
        numbers[row["sensor"].removeprefix("house/")].append(int(row["value"]))
    return numbers
