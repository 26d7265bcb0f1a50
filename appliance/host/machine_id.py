"""The identity of this machine, which ties a data directory to it.

Invariant: a board with a serial number is recognised under any root file system, and a copy of its SD card in another
board is not. Without such a number, and in a system container, /etc/machine-id stands for the machine.
"""

from __future__ import annotations

import hashlib
import os
import platform
import socket
from pathlib import Path
from typing import Final

import psutil

from appliance.host import container
from appliance.host.kernel import ROOT
from appliance.host.networks import own_addresses
from appliance.model import MachineId

MDNS_DOMAIN: Final = ".local"

_MACHINE_ID_FILES: Final = ("etc/machine-id", "var/lib/dbus/machine-id")
_SERIAL_FILES: Final = ("proc/device-tree/serial-number", "sys/firmware/devicetree/base/serial-number")


def machine_id(root: Path = ROOT) -> MachineId:
    """Return the hashes of /etc/machine-id with the board's serial number, and of that number alone.

    They are hashed, because machine-id(5) asks not to publish the id. In a container, only the volume counts.
    """
    if volume := container.volume():
        return MachineId(_hash(*container.volume_identity(volume, _text(root / "proc/cpuinfo"))))
    serial = board_serial(root)
    # A system container, as of LXC, sees its host's serial number, and so does a copy that runs beside it.
    is_shared = _is_placeholder(serial) or bool(_text(root / "run/systemd/container"))
    return MachineId(
        system=_hash(_first_text(root, _MACHINE_ID_FILES), serial),
        board="" if is_shared else _hash(serial),
    )


def _hash(*parts: str) -> str:
    """Return 32 hex digits, or an empty text if all parts are empty."""
    if not any(parts):
        return ""
    return hashlib.sha256(b"raftberry\0" + "\0".join(parts).encode()).hexdigest()[:32]


def _is_placeholder(serial: str) -> bool:
    """Return whether firmware may give this to all boards that lack a number: zeros, a word, or 0123456789."""
    is_filler = len(set(serial)) <= 2 or not any(map(str.isdigit, serial))
    return is_filler or serial.lower() in "01234567890123456789abcdef"


def describe_machine(root: Path = ROOT) -> str:
    """Return one line about this machine for a benchmark's report: processors, memory, kernel."""
    fields = (line.partition(":") for line in _text(root / "proc/cpuinfo").splitlines())
    model = next((value.strip() for name, _, value in fields if name.strip() in ("model name", "Model")), "")
    memory = dict(line.split(":", 1) for line in _text(root / "proc/meminfo").splitlines() if ":" in line)
    gib = int(memory.get("MemTotal", "0 kB").split()[0]) / (1 << 20)
    return f"{os.cpu_count()} x {model or platform.machine()}, {gib:.1f} GiB, Linux {platform.release()}"


def primary_address() -> str:
    """Return this machine's best IPv4 address, preferably in a LAN, or an empty string. Sends nothing."""
    return next(iter(own_addresses().all), "")


def host_name() -> str:
    """Return this machine's current name, without a domain."""
    return socket.gethostname().partition(".")[0]


def advertised_host() -> str:
    """Return the host by which other machines should reach this one. Blocks.

    It is a container's published host, or else HOSTNAME.local if that resolves to this machine, because it survives a
    new DHCP lease. Otherwise it is the primary address.
    """
    if published := container.published_host():
        return published
    address = primary_address()
    name = f"{host_name()}{MDNS_DOMAIN}"
    return name if _resolves_to(name, address) else address


def present_host(advertised: str) -> str:
    """Return the host to advertise now, given the one `advertised` so far. Blocks.

    It changes only to a container's published host, or if it is an mDNS name that this machine no longer has.
    """
    if advertised and (published := container.published_host()):
        return published
    if not advertised.endswith(MDNS_DOMAIN) or advertised == f"{host_name()}{MDNS_DOMAIN}":
        return advertised
    if _resolves_to(advertised, primary_address()):
        return advertised
    return advertised_host() or advertised


def leads_here(host: str) -> bool:
    """Return whether a name or an address resolves to one of this machine's addresses, or to loopback. Blocks."""
    try:
        found = {str(item[4][0]) for item in socket.getaddrinfo(host, None)}
    except OSError:
        return False
    own = {address.address for addresses in psutil.net_if_addrs().values() for address in addresses}
    return any(address in own or address.startswith("127.") for address in found)


def _resolves_to(name: str, address: str) -> bool:
    try:
        found = {str(item[4][0]) for item in socket.getaddrinfo(name, None, family=socket.AF_INET)}
    except OSError:
        return False
    return bool(address) and address in found


def board_serial(root: Path = ROOT) -> str:
    """Return the serial number of a Raspberry Pi's board. Empty on other machines."""
    return _first_text(root, _SERIAL_FILES)


def _first_text(root: Path, names: tuple[str, ...]) -> str:
    """Return the text of the first of these files that has any. Device tree strings end with a zero byte."""
    for name in names:
        try:
            text = (root / name).read_bytes().decode("ascii", "replace").strip("\0 \n")
        except OSError:
            continue
        if text and text != "uninitialized":
            return text
    return ""


def _text(file: Path) -> str:
    try:
        return file.read_text("utf-8", "replace")
    except OSError:
        return ""
