"""Follows the manual's ways to USB disks, and pulls the data disk while a sensor writes."""

from __future__ import annotations

import json
import re
import shlex
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from appliance.limits import GIB
from tests.process.support.nodes import ROOT
from tests.system.usb.machine import Machine, booted

DATA: Final = "/var/lib/raftberry"
WEB: Final = "http://127.0.0.1:7442"
SENSOR: Final = f"""
while sleep 1; do
  now=$(date +%s)
  busybox wget -qO- --post-data "clock,sensor=hall value=$now $now" '{WEB}/write?precision=s' 2>/dev/null &&
    echo $now >> /root/acknowledged
done
"""


def follow(pi: Machine, page: str, heading: str) -> str:
    """Add the lines for /etc/fstab that a section of the manual shows, type its commands, and return their output."""
    section = (ROOT / "docs" / page).read_text().split(f"# {heading}\n")[1].split("\n#")[0]
    said = ""
    for line in re.findall(r"^ {4,}(\S.*)", section, re.MULTILINE):
        if line.startswith("LABEL="):
            entry = re.sub(r"uid=\d+", "uid=$(id -u raftberry)", line)
            pi.sh(f'echo "{entry}" >> /etc/fstab')
        elif line.startswith("sudo raftberry "):
            # The emulated machine is slow.
            said += pi.sh(f"{line} --timeout 5m")
        else:
            said += pi.sh(line)
    return said


def start_sensor(pi: Machine) -> None:
    pi.sh(f"touch /root/acknowledged; echo {shlex.quote(SENSOR)} > /root/sensor; systemd-run sh /root/sensor")


def check_stores(pi: Machine) -> None:
    """Wait for further acknowledged readings, and look for all so far."""
    count = int(pi.sh("wc -l < /root/acknowledged"))
    pi.wait_until(f"[ $(wc -l < /root/acknowledged) -gt {count + 1} ]")
    acknowledged = set(map(int, pi.sh("cat /root/acknowledged").split()))
    answer = json.loads(pi.sh(f"busybox wget -qO- '{WEB}/query?db=home&q=SELECT+value+FROM+clock'"))
    stored = {value for _, value in answer["results"][0]["series"][0]["values"]}
    assert acknowledged <= stored, f"lost: {sorted(acknowledged - stored)}"


def check_stays_off(pi: Machine) -> None:
    pi.sh("udevadm settle")
    pi.wait_until('[ -z "$(systemctl list-jobs --no-legend)" ]')
    assert pi.sh("systemctl is-active raftberry", status=3) in ("inactive", "failed")


def data_moves_to_a_usb_disk(pi: Machine) -> None:
    start_sensor(pi)
    check_stores(pi)
    pi.sh(f"mkfs.ext4 -q -L READINGS {pi.add_disk('data', 4 * GIB)}; udevadm settle")
    follow(pi, "start/install.md", "Data on a USB disk")
    pi.sh(f"mountpoint {DATA}")


def disk_returns_after_the_node_has_stopped(pi: Machine) -> None:
    pi.unplug("data")
    check_stays_off(pi)
    pi.plug("data")


@contextmanager
def held_in(pi: Machine, step: str) -> Iterator[None]:
    """Keep the service from passing a step of its start or stop while the body runs."""
    held = "/run/systemd/system/raftberry.service.d/held.conf"
    setting = f"[Service]\n{step}=+sh -c 'while [ -e {held} ]; do sleep 1; done'"
    pi.sh(f"mkdir -p $(dirname {held}); echo {shlex.quote(setting)} > {held}; systemctl daemon-reload")
    yield
    pi.sh(f"rm {held}")


def disk_returns_while_the_node_stops(pi: Machine) -> None:
    with held_in(pi, "ExecStopPost"):
        pi.unplug("data")
        pi.plug("data")
        assert pi.sh("systemctl is-active raftberry", status=3) == "deactivating"


def disk_returns_while_a_shell_holds_its_old_mount(pi: Machine) -> None:
    pi.sh(f"systemd-run --unit shell sh -c 'cd {DATA}; touch /run/entered; sleep infinity'")
    pi.wait_until("[ -e /run/entered ]")
    disk_returns_after_the_node_has_stopped(pi)
    check_stores(pi)
    pi.sh("systemctl stop shell")


def cable_is_loose(pi: Machine) -> None:
    for _ in range(6):
        pi.unplug("data")
        pi.plug("data")


def owner_keeps_the_node_stopped(pi: Machine) -> None:
    pi.sh("systemctl stop raftberry; systemctl daemon-reload")
    check_stays_off(pi)
    pi.sh("udevadm trigger --subsystem-match=block; systemctl daemon-reload")
    check_stays_off(pi)
    with held_in(pi, "ExecStartPre"):
        pi.sh("systemctl --no-block start raftberry")
        pi.wait_until('[ "$(systemctl is-active raftberry)" = activating ]')
        pi.sh("systemctl stop raftberry")
    check_stays_off(pi)
    pi.sh("systemctl disable --now raftberry")
    pi.unplug("data")
    pi.plug("data")
    check_stays_off(pi)
    pi.sh("systemctl enable --now raftberry")


def machine_boots_with_the_disk(pi: Machine) -> None:
    pi.reboot()
    start_sensor(pi)


def machine_boots_without_the_disk(pi: Machine) -> None:
    pi.unplug("data")
    pi.reboot()
    check_stays_off(pi)
    assert pi.sh(f"ls -A {DATA}") == "", "a node has started on the bare mount point"
    pi.plug("data")
    start_sensor(pi)


def node_warns_of_fat(pi: Machine) -> None:
    device = pi.add_disk("fat", GIB)
    pi.sh(f"mkfs.vfat -I {device}; mount --mkdir -o uid=raftberry {device} /media/fat")
    assert "4 GiB" in pi.sh("raftberry auto-backup on /media/fat/raftberry --timeout 5m")
    pi.wait_until("ls /media/fat/raftberry/*.backup")


def backups_go_to_the_manuals_disk(pi: Machine) -> None:
    pi.sh(f"mkfs.exfat -L BACKUPS {pi.add_disk('backups', GIB)}; udevadm settle")
    assert "warning" not in follow(pi, "run/backups.md", "Back up every day")
    pi.wait_until("journalctl -u raftberry | grep -q 'wrote a backup file=/media/usb'")


def damaged_copy_is_salvaged_to_fat_and_exfat(pi: Machine) -> None:
    pi.sh(f"systemctl stop raftberry; cp -a {DATA} /root/damaged; systemctl start raftberry")
    pi.sh("cd /root/damaged; rm -r journal; dd if=/dev/zero of=store.1/data.mdb bs=8K count=1 conv=notrunc")
    for disk in ("/media/fat", "/media/usb"):
        said = pi.sh(f"raftberry backup --data /root/damaged --salvage {disk}/saved.backup")
        assert re.search(r"readings saved: [1-9]", said), said
        assert pi.sh(f"ls -A {disk}").split() == ["raftberry", "saved.backup"]


EVENTS: Final = (
    data_moves_to_a_usb_disk,
    disk_returns_after_the_node_has_stopped,
    disk_returns_while_the_node_stops,
    disk_returns_while_a_shell_holds_its_old_mount,
    cable_is_loose,
    owner_keeps_the_node_stopped,
    machine_boots_with_the_disk,
    machine_boots_without_the_disk,
    node_warns_of_fat,
    backups_go_to_the_manuals_disk,
    damaged_copy_is_salvaged_to_fat_and_exfat,
)


def main() -> None:
    with booted(Path(sys.argv[1])) as pi:
        print(pi.sh("systemctl --version").splitlines()[0], flush=True)
        for event in EVENTS:
            began = time.monotonic()
            event(pi)
            check_stores(pi)
            print(f"[{time.monotonic() - began:4.0f} s] {event.__name__.replace('_', ' ')}", flush=True)
        print(f"all {pi.sh('sort -u /root/acknowledged | wc -l')} acknowledged readings are stored")


if __name__ == "__main__":
    main()
