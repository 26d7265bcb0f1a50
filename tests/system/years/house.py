"""The hardware of the house: a router with DHCP, and Pis whose boards and cards can be changed."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import Final

from tests.system.commands import run
from tests.system.house.house import PIS, House
from tests.system.house.machines import Machine, wait_until

SPARE: Final = "pi-4"
INTERNET_HOST: Final = "10.213.0.1"
"""An address behind the router, at which the alarm target listens."""

USB_DISK: Final = "/opt/usb-disk"
"""Where each Pi sees the house's one USB disk, until it is mounted."""

_DHCP_CLIENT: Final = """
[Match]
Name={link}
[Network]
DHCP=ipv4
[DHCPv4]
ClientIdentifier=mac
RouteMetric={metric}
"""
# All machines share the kernel's clock. The rest of the unit stays as it is shipped.
_OWN_CLOCK: Final = """
[Service]
Environment=OTHER_CLOCK=/etc/other-clock
ExecStart=
ExecStart=/opt/raftberry/current/bin/python -P /srv/raftberry/tests/process/support/other_clock.py serve
"""


class DhcpHouse(House):
    """`subnet` is the first three numbers of the router's addresses."""

    def __init__(self) -> None:
        super().__init__("years", [*PIS, SPARE, "router", "phone", "devices"], has_dhcp=True)
        self.subnet = "10.213.1"
        self.usb_disk = self.folder / "usb"
        self.usb_disk.mkdir()
        self._installed = self.installed_layer(SPARE)
        (self.router,) = self.boot("router")
        self.router.sh("ip", "address", "add", f"{INTERNET_HOST}/32", "dev", "lo")
        self.start_router()
        for name in ("phone", "devices"):
            _ask_for_addresses(self.add(name))
        self.switch_on("phone", "devices")

    @property
    def running(self) -> list[str]:
        """The Pis that are on."""
        return [name for name in (*PIS, SPARE) if name in self.machines and self.machines[name].is_on]

    def start_router(self) -> None:
        self.router.sh("ip", "address", "add", f"{self.subnet}.1/24", "dev", "host0")
        self.router.sh(
            "systemd-run", "--collect", "--unit=dhcp", "dnsmasq", "--keep-in-foreground", "--port=0", "--no-ping",
            "--dhcp-authoritative", f"--dhcp-range={self.subnet}.100,{self.subnet}.199,12h",
        )  # fmt: skip

    def stop_router(self) -> None:
        self.router.sh("systemctl", "stop", "dhcp")
        self.router.sh("ip", "-4", "address", "flush", "dev", "host0")

    def replace_router(self, subnet: str) -> None:
        """Move every cable to a router with another subnet."""
        cables = [*self.running, "phone", "devices"]
        self.stop_router()
        for name in cables:
            self.network.cut(name)
        for name in cables:
            wait_until(f"{name} gives up its lease", lambda n=name: not self.address_of(self.machines[n]))
        self.subnet = subnet
        self.start_router()
        for name in cables:
            self.network.mend(name)

    def address_of(self, machine: Machine, link: str = "host0") -> str:
        """Return the address that the machine has from the router, or an empty text."""
        words = run("ip", "-n", machine.name, "-4", "-brief", "address", "show", link).split()
        return next((word.removesuffix("/24") for word in words if word.endswith("/24")), "")

    def new_pi(self, name: str, *, is_installed: bool = True) -> Machine:
        """Start a new board with a new card. The card that was in this place is thrown away."""
        pi = self._insert(name, [self._installed] if is_installed else [])
        _ask_for_addresses(pi)
        pi.write("/etc/systemd/system/raftberry.service.d/clock.conf", _OWN_CLOCK)
        self.set_clock(name, 0, is_synchronized=True)
        self.switch_on(name)
        wait_until(f"{name} has an address", lambda: self.address_of(pi))
        return pi

    def copy_card(self, name: str) -> Machine:
        """Put a copy of the card of a Pi that is off into the spare board."""
        original = self.machines[name]
        image = self.folder / f"image-of-{name}"
        run("cp", "-a", original.changes, image)
        twin = self._insert(SPARE, [image, self._installed])
        for path in ("etc/hostname", "etc/hosts", "etc/machine-id"):
            shutil.copy(original.root / path, twin.root / path)
        return twin

    def change_board(self, name: str) -> None:
        """Give a Pi that is off another serial number and hardware address, and so another lease."""
        self.network.change_board(name)
        serial = self.folder / f"{name}.firmware/devicetree/base/serial-number"
        serial.parent.mkdir(parents=True, exist_ok=True)
        serial.write_text(f"{os.urandom(8).hex()}\0")

    def set_clock(self, name: str, error_s: int, *, is_synchronized: bool) -> None:
        self.machines[name].write("/etc/other-clock.new", f"{error_s} {'synchronized' * is_synchronized}")
        (self.machines[name].root / "etc/other-clock.new").replace(
            self.machines[name].root / "etc/other-clock"
        )

    def _insert(self, name: str, layers: list[Path]) -> Machine:
        self.change_board(name)
        pi = self.add(name, layers=layers)
        pi.bind(self.folder / f"{name}.firmware", "/sys/firmware")
        pi.bind(self.usb_disk, USB_DISK)
        return pi


def _ask_for_addresses(machine: Machine) -> None:
    """Let the machine use DHCP. As on a Pi, the cable comes before Wi-Fi."""
    for link, metric in (("host0", 100), ("wlan0", 600)):
        machine.write(
            f"/etc/systemd/network/10-{link}.network", _DHCP_CLIENT.format(link=link, metric=metric)
        )
    machine.write(
        "/etc/systemd/system/multi-user.target.d/dhcp.conf", "[Unit]\nWants=systemd-networkd.service\n"
    )
