"""Checks of this machine for problems that may harm a node. Each finding says what to do.

Invariant: the checks change nothing except for a temporary file on the data directory's disk, and need no root. A
value that cannot be read is reported as unknown, never as good. `root` is the directory of the kernel's files, for
tests.
"""

from __future__ import annotations

import os
import resource
import shutil
import stat
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from enum import IntEnum
from pathlib import Path
from typing import Final

import psutil
from msgspec import Struct

from appliance.errors import ConfigurationError, CorruptData
from appliance.host.disk import sync_latencies_s
from appliance.host.filesystem import RECOMMENDED_TYPES, memory_below, mount_of
from appliance.host.kernel import (
    ROOT,
    counts_memory_of_services,
    is_clock_synchronized,
    is_raspberry_pi,
    is_voltage_low,
)
from appliance.host.power_supply import power_troubles
from appliance.host.processor.libraries import find_refusal
from appliance.host.wifi import connected_wifi, saves_power
from appliance.limits import CLOCK_EARLIEST_UNIX_NANO, GIB, KIB, MIB, PAGE_BYTES
from appliance.storage.directory import page_sizes
from appliance.times.nanoseconds import DAY_NS
from appliance.util.memory_file import memory_file
from appliance.util.shell import shell_command, shell_word
from appliance.util.units import format_mib, format_size

SYNCS: Final = 50
"""The syncs that are timed: enough for a steady median, and done within seconds on a slow SD card."""
SLOW_SYNC_S: Final = 0.05
"""The median sync from which the disk is reported as slow. Every write waits for at least one."""
BAD_SYNC_S: Final = 0.5
"""The median sync from which the disk stalls a node for about an election timeout."""
LEAST_MEMORY_BYTES: Final = 256 * MIB
LEAST_FREE_BYTES: Final = 1 * GIB
"""With LEAST_MEMORY_BYTES, a round margin below which `doctor` warns before a node fails."""
OPEN_FILES_LEAST: Final = 1_024
"""Linux's usual soft limit. A lower one was set on purpose, and leaves few connections."""
CERTIFICATE_DAYS_LEAST: Final = 30
"""The fewest days that a certificate should have left. Only one that an earlier version issued can end."""

WEAK: Final = frozenset(
    {"vfat", "exfat", "ntfs", "ntfs3", "fuse", "fuseblk", "nfs", "nfs4", "cifs", "9p", "overlay"}
)
"""The file systems on which a synced write may not survive a power cut. FUSE stands for its subtypes too."""


class Harm(IntEnum):
    """The consequence of a finding, the most harmful first."""

    LOSES_DATA = 0
    STOPS = 1
    URGENT = 2
    """An outage or a critical problem of a node that runs. Scripts rely on the exit status 0 for these."""

    SLOWS = 3
    UNKNOWN = 4
    NONE = 5


class Finding(Struct, frozen=True):
    """The result of one check: its subject, what was found, and what to do. `advice` is empty if all is well."""

    harm: Harm
    what: str
    found: str
    advice: str = ""


def check_machine(data: Path, *, root: Path = ROOT) -> Iterator[Finding]:
    """Run every check that needs no running node. `data` is the data directory, which need not exist yet."""
    directory = next(path for path in (data, *data.parents) if path.exists())
    yield check_processor()
    yield check_kernel()
    yield check_filesystem(directory, root)
    yield check_sync(directory)
    yield check_space(directory)
    yield check_owner(data)
    yield check_memory()
    yield check_memory_limit(root)
    yield check_clock(time.time_ns(), is_clock_synchronized())
    yield check_supply(root)
    yield from (check_wifi(name, saves_power(name)) for name in connected_wifi(root))
    yield check_pages(data)
    yield check_open_files()


def check_processor() -> Finding:
    if refusal := find_refusal("pcodec"):
        found, advice = refusal
        return Finding(Harm.STOPS, "processor", found, advice)
    return Finding(Harm.NONE, "processor", "it has the instructions that the installed libraries need")


def check_kernel() -> Finding:
    try:
        with memory_file("raftberry-doctor"):
            return Finding(Harm.NONE, "kernel", f"Linux {os.uname().release}")
    except ConfigurationError as error:
        found, _, advice = str(error).partition("; ")
        return Finding(Harm.STOPS, "kernel", found, advice)
    except OSError as error:
        advice = "a node needs that call; allow it in the container's or the service's filter of system calls"
        return Finding(Harm.STOPS, "kernel", f"memfd_create: {error.strerror}", advice)


def check_filesystem(directory: Path, root: Path = ROOT) -> Finding:
    mount = mount_of(directory, root)
    if mount is None:
        return Finding(
            Harm.UNKNOWN, "filesystem", f"{directory} is on no known mount", "check that /proc is mounted"
        )
    found_text = f"{directory} is on {mount.type}, mounted at {mount.point}"
    if memory := memory_below(directory, root):
        advice = f"it is memory ({memory}): everything is lost at a restart; use a disk"
        return Finding(Harm.LOSES_DATA, "filesystem", found_text, advice)
    if mount.type in RECOMMENDED_TYPES:
        return Finding(Harm.NONE, "filesystem", found_text)
    wear = "the disk's wear may be many times what the node counts; use ext4 or XFS"
    if mount.type.partition(".")[0] in WEAK:
        advice = f"it may lose synced writes at a power cut, and {wear}"
        return Finding(Harm.LOSES_DATA, "filesystem", found_text, advice)
    return Finding(Harm.SLOWS, "filesystem", found_text, wear)


def check_sync(directory: Path) -> Finding:
    try:
        latencies = sync_latencies_s(directory, count=SYNCS)
    except OSError as error:
        return Finding(
            Harm.UNKNOWN,
            "disk",
            f"{directory}: {error.strerror}",
            "run doctor as root or as the service's user",
        )
    median = statistics.median(latencies)
    worst = max(latencies)
    found = f"fdatasync of 4 KiB: median {median * 1000:.1f} ms, worst of {SYNCS} {worst * 1000:.1f} ms"
    if median >= BAD_SYNC_S:
        return Finding(Harm.STOPS, "disk", found, "elections will happen without a failure; replace the card")
    if median >= SLOW_SYNC_S:
        return Finding(
            Harm.SLOWS, "disk", found, "every write waits this long; use a faster card (A2) or an SSD"
        )
    return Finding(Harm.NONE, "disk", found)


def check_space(directory: Path) -> Finding:
    free = shutil.disk_usage(directory).free
    found = f"{format_size(free)} free at {directory}"
    if free < LEAST_FREE_BYTES:
        return Finding(Harm.STOPS, "space", found, "writes are refused when it is full; free some space")
    return Finding(Harm.NONE, "space", found)


def check_owner(data: Path) -> Finding:
    if not data.exists():
        return Finding(Harm.NONE, "permissions", f"{data} does not exist yet")
    mode = stat.S_IMODE(data.stat().st_mode)
    found = f"{data} has mode {mode:04o}, owner {data.stat().st_uid}"
    if mode & 0o077:
        return Finding(
            Harm.LOSES_DATA,
            "permissions",
            found,
            f"others can read keys and readings in it: {shell_command('chmod 0700', data)}",
        )
    return Finding(Harm.NONE, "permissions", found)


def check_memory() -> Finding:
    available = psutil.virtual_memory().available
    found = f"{format_mib(available)} available"
    if available < LEAST_MEMORY_BYTES:
        return Finding(
            Harm.STOPS, "memory", found, "a node may be ended by the kernel; stop what else runs here"
        )
    return Finding(Harm.NONE, "memory", found)


def check_clock(now_unix_nano: int, synchronised: bool | None) -> Finding:
    """Check the clock. `synchronised` is None if the kernel does not report it."""
    found = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(now_unix_nano / 1e9))
    if now_unix_nano < CLOCK_EARLIEST_UNIX_NANO:
        return Finding(
            Harm.STOPS,
            "clock",
            f"{found}: it was never set",
            "readings without a time are refused, certificates look wrong; connect it to a time server, or fit a clock",
        )
    if synchronised is None:
        return Finding(Harm.UNKNOWN, "clock", found, "see `timedatectl`")
    if not synchronised:
        return Finding(
            Harm.SLOWS,
            "clock",
            f"{found}, not synchronised",
            "unless another node's clock is, readings may get wrong times; enable systemd-timesyncd or chrony",
        )
    return Finding(Harm.NONE, "clock", f"{found}, synchronised")


def check_supply(root: Path, history: Callable[[], Sequence[str] | None] = power_troubles) -> Finding:
    """Check for low voltage, the most common cause of broken SD cards. Only a Raspberry Pi measures it.

    `history` returns the problems since the start, or None if this user cannot read them.
    """
    is_low = is_voltage_low(root)
    if is_low is None and not is_raspberry_pi(root):
        return Finding(Harm.NONE, "power supply", "this machine does not measure it")
    troubles = history()
    said = troubles or (["the supply's voltage is too low now"] if is_low else [])
    if said:
        return Finding(
            Harm.LOSES_DATA,
            "power supply",
            "; ".join(said),
            "cards break from it: use the official supply, a short cable, and cooling if it throttles",
        )
    if troubles is None:
        found = "not known" if is_low is None else "good now; what it was since the start is not known"
        return Finding(Harm.UNKNOWN, "power supply", found, "run doctor as root")
    return Finding(Harm.NONE, "power supply", "good since the start")


def check_wifi(interface: str, is_saving: bool | None) -> Finding:
    """Check a connected Wi-Fi interface. `is_saving` is None if the kernel does not report it."""
    if is_saving is None:
        found = f"{interface}: not known whether it saves power"
        return Finding(Harm.UNKNOWN, "wi-fi", found, f"see `iw dev {shell_word(interface)} get power_save`")
    if not is_saving:
        return Finding(Harm.NONE, "wi-fi", f"{interface} does not save power")
    return Finding(
        Harm.SLOWS,
        "wi-fi",
        f"{interface} saves power: its delays pass the election timeout",
        "use a cable, or disable it permanently: `printf '[connection]\\nwifi.powersave=2\\n' | sudo tee "
        "/etc/NetworkManager/conf.d/wifi-powersave.conf`, and reboot; without NetworkManager, run "
        f"`iw dev {shell_word(interface)} set power_save off` at each boot",
    )


def check_memory_limit(root: Path) -> Finding:
    """Check whether the kernel enforces the service's memory limits or the node must limit itself."""
    is_counted = counts_memory_of_services(root)
    if is_counted is None:
        return Finding(
            Harm.NONE, "memory limit", "not known: this kernel does not say whether it counts memory"
        )
    if is_counted:
        return Finding(Harm.NONE, "memory limit", "the service's, kept by the kernel")
    found = "this kernel ignores a service's MemoryHigh and MemoryMax: the node bounds itself"
    return Finding(Harm.NONE, "memory limit", found)


def check_pages(data: Path) -> Finding:
    """Check whether the data directory's files have larger pages than new ones, as an earlier version made them."""
    try:
        sizes = page_sizes(data)
    except (OSError, CorruptData) as error:
        return Finding(Harm.UNKNOWN, "page size", str(error), "run doctor as root or as the service's user")
    large = {name: size for name, size in sizes.items() if size > PAGE_BYTES}
    if large:
        found = ", ".join(f"{name} has pages of {size // KIB} KiB" for name, size in large.items())
        return Finding(
            Harm.SLOWS,
            "page size",
            found,
            "they take more space and each commit writes more; the next start makes a new journal if there is enough "
            "free space; the store is recreated when this node joins again or a backup is restored",
        )
    return Finding(Harm.NONE, "page size", f"{PAGE_BYTES // KIB} KiB")


def check_open_files() -> Finding:
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < OPEN_FILES_LEAST:
        return Finding(
            Harm.STOPS, "open files", f"limit {soft}", f"raise it to {OPEN_FILES_LEAST} or more (ulimit -n)"
        )
    return Finding(Harm.NONE, "open files", f"limit {soft}")


def check_port(purpose: str, port: int, *, is_served: bool) -> Finding:
    """Check which program listens on one of the node's ports. `is_served` is True if the node answers there."""
    holder = _listener(port)
    found = f"{port} ({purpose}): {f'{holder} listens' if holder else 'nothing listens'}"
    if holder and not is_served:
        return Finding(
            Harm.STOPS,
            "port",
            found,
            f"end it, or choose another port: {purpose}.address in the configuration",
        )
    if is_served and not holder:
        advice = "what answered is another machine's node, or its configuration changed since: restart it"
        return Finding(Harm.UNKNOWN, "port", found, advice)
    return Finding(Harm.NONE, "port", found)


def _listener(port: int) -> str:
    """Return the program that listens on this port at any address, or an empty string."""
    for connection in psutil.net_connections("tcp"):
        if connection.status == psutil.CONN_LISTEN and connection.laddr and connection.laddr.port == port:
            try:
                return f"{psutil.Process(connection.pid).name()} (process {connection.pid})"
            except (psutil.Error, TypeError):
                return "a program that only root may name"
    return ""


def check_certificate(expires_unix_nano: int, now_unix_nano: int) -> Finding:
    """Check the end of the node's certificate. `expires_unix_nano` is 0 if it has none."""
    if not expires_unix_nano:
        return Finding(Harm.NONE, "certificate", "none: nothing here is encrypted")
    days = (expires_unix_nano - now_unix_nano) // DAY_NS
    found = f"this node's ends in {days} days" if days >= 0 else f"this node's ended {-days} days ago"
    if days < CERTIFICATE_DAYS_LEAST:
        advice = "it should have been renewed long before: see the clock, and the node's log; then restart it"
        return Finding(Harm.STOPS, "certificate", found, advice)
    return Finding(Harm.NONE, "certificate", "this node's is valid, and is renewed automatically")
