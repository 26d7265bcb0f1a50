"""The hardware: Pis whose data is on disks of their own, and the harm that boards and disks come to."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path
from typing import Final

from appliance.limits import PAGE_BYTES
from appliance.storage.remains.lmdb_pages import LmdbPages
from appliance.storage.store import TABLE_BYTES
from tests.system.commands import run
from tests.system.house.house import PIS, House
from tests.system.house.machines import Machine, wait_until

DATA: Final = "/var/lib/raftberry"
NAS: Final = "nas"
FIVE_PIS: Final = (*PIS, "pi-4", "pi-5")


class DiskHouse(House):
    """All machines share pi's home folder, which stands for carrying files between them."""

    def __init__(self, results: str) -> None:
        super().__init__(results, [*FIVE_PIS, NAS, "devices"])
        self._installed = self.installed_layer(NAS)
        self.home = self.folder / "home"
        self.home.mkdir()
        self.usb_disk = self._new_disk()
        self.disks: dict[str, Path] = {}

    @property
    def running(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.is_on]

    def new_pi(self, name: str, *, reads_old_card: bool = False) -> Machine:
        """Start a fresh installation in a place. The old disk goes into its card reader, or is thrown away."""
        pi = self.add(name, layers=[self._installed])
        if reads_old_card:
            pi.bind(self.disks[name], f"/mnt/sd{DATA}")
        elif name in self.disks:
            self.throw_away(self.disks[name])
        self.disks[name] = self._new_disk()
        self.change_board(name)
        pi.bind(self.folder / f"{name}.firmware", "/sys/firmware")
        pi.bind(self.disks[name], DATA)
        pi.bind(self.usb_disk, "/media/usb")
        pi.bind(self.home, "/home/pi")
        self.switch_on(name)
        pi.sh("chown", "pi:", "/home/pi")
        wait_until(f"the node of {name} runs", pi.is_active)
        return pi

    def change_board(self, name: str) -> None:
        serial = self.folder / f"{name}.firmware/devicetree/base/serial-number"
        serial.parent.mkdir(parents=True, exist_ok=True)
        serial.write_text(f"{os.urandom(8).hex()}\0")

    def move_cards(self, *names: str) -> None:
        self.cut_power(*names)
        for name in names:
            self.change_board(name)
        self.switch_on(*names)

    def store_of(self, name: str) -> Path:
        return self.disks[name] / (self.disks[name] / "CURRENT").read_text().strip() / "data.mdb"

    def zero_leaf(self, name: str, share: float) -> None:
        """Zero the page of a stopped node's store that names the block at this share of all blocks."""
        with closing(LmdbPages(self.store_of(name))) as pages:
            keys = sorted(key for key in pages.records if key.startswith(TABLE_BYTES["blocks"]))
            key = keys[int(share * len(keys))]
            (number,) = (
                one for one in pages._tree if any(node.key == key for node in pages._sound_nodes(one))
            )
        with self.store_of(name).open("r+b") as file:
            file.seek(number * PAGE_BYTES)
            file.write(bytes(PAGE_BYTES))

    def take_image(self, name: str, *, cutting: str = "") -> None:
        """Copy a machine's disk. cutting: a machine whose cable is pulled before it can see anything newer."""
        self.machines[name].freeze()
        run("cp", "-a", self.disks[name], self.folder / "image")
        if cutting:
            self.cut(cutting)
        self.machines[name].freeze(False)

    def return_to_image(self, name: str) -> None:
        run("find", self.disks[name], "-mindepth", "1", "-delete")
        run("cp", "-a", f"{self.folder}/image/.", self.disks[name])
        run("rm", "-r", self.folder / "image")

    def throw_away(self, disk: Path) -> None:
        run("find", disk, "-mindepth", "1", "-delete")

    def _new_disk(self) -> Path:
        """Mount a new file system. Its loop device ends with the mount, and deleted files free the host's space."""
        disk = self.folder / f"disk-{os.urandom(4).hex()}"
        image = disk.with_suffix(".img")
        run("mkfs.ext4", "-q", image, "16G")
        run("mount", "--mkdir", "-o", "loop,discard,noinit_itable", image, disk)
        image.unlink()
        self.callback(run, "umount", "--lazy", disk)
        return disk
