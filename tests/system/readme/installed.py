"""Types the README from its installation on, and then reboots its three machines under the manual's sensor service."""

import itertools
import json
import re
import shutil
import sys

from tests.process.support.nodes import ROOT
from tests.system.house.house import PIS, House
from tests.system.house.machines import wait_until

LEDGER = "var/lib/private/pump/measured"
SENSOR = """
import socket, time
from raftberry_grpc import Client

with Client(spool="pump.db") as client, open("measured", "a", buffering=1) as ledger:
    while True:
        number = time.time_ns() // 10**6
        client.write(socket.gethostname(), {"number": number})
        ledger.write(f"{number}\\n")
        time.sleep(0.1)
"""


def typed(machine, command):
    output = "\n".join(machine.type(command))
    print(f"{machine.name} $ {command}\n{output}", flush=True)
    return output


def measured(pi):
    ledger = pi.root / LEDGER
    return set(map(int, ledger.read_text().split("\n")[:-1])) if ledger.exists() else set()


def measure_more(pi):
    before = len(measured(pi))
    wait_until(f"{pi.name} measures", lambda: len(measured(pi)) > before + 10)


def stored(pi):
    # Before the first reading has arrived, the command prints an empty list and fails.
    rows = pi.sh("raftberry", "query", pi.name, "--timeout", "2m", "-o", "json", is_checked=False)
    return {int(row["value"]) for row in json.loads(rows)}


def check_stored(pis, step):
    for pi in pis:
        measure_more(pi)
        wanted = measured(pi)
        wait_until(
            f"{step}: all readings of {pi.name} are stored", lambda pi=pi, wanted=wanted: wanted <= stored(pi)
        )
    print(f"{step}: none of {sum(len(measured(pi)) for pi in pis)} readings is missing", flush=True)


def start_service(pi):
    unit = re.search(r"```ini\n(.*?)```", (ROOT / "docs/write/python.md").read_text("utf-8"), re.DOTALL)[1]
    pi.write("/usr/local/bin/pump.py", SENSOR)
    pi.write("/etc/systemd/system/pump.service", unit)
    pi.type("sudo systemctl enable --now pump")
    measure_more(pi)


def try_single_node(pi):
    """Start a node after its sensor, and open it by a login. Then leave the machine as it was installed."""
    pi.type("sudo systemctl stop raftberry")
    start_service(pi)
    pi.type("sudo systemctl start raftberry")
    check_stored([pi], "a node that starts after its sensor")
    pi.type("sudo raftberry login")
    check_stored([pi], "the first login")
    pi.type("sudo systemctl stop pump raftberry")
    pi.sh("find", "/var/lib/raftberry", "/var/lib/private/pump", "-mindepth", "1", "-delete")
    pi.type("sudo systemctl start raftberry")


def reboot_in_each_order(house):
    for order in itertools.permutations(house.pis):
        # The last to go and the first to return measure without a majority.
        for pi in order:
            measure_more(pi)
            pi.shut_down()
            house.cut_power(pi.name)
        for pi in order:
            house.switch_on(pi.name)
            measure_more(pi)
        check_stored(house.pis, f"reboots of {', '.join(pi.name for pi in order)}")


def main(packages):
    text = (ROOT / "README.md").read_text("utf-8").partition("\n## Install it\n")[2]
    build, *installation, write, latest, invite, login = re.findall(r"(?m)^    (.*)", text)
    assert build == "sudo script/build-deb", "the packages were built by another command"
    with House("readme", PIS) as house:
        first, *others = house.boot(*PIS)
        for pi in house.pis:
            folder = pi.root / "home/pi/dist"
            shutil.copytree(ROOT / "dist/current", folder / "current", symlinks=True)
            (folder / "raftberry_0.1.0_riscv64.deb").write_text("left by another build")
            for package in packages:
                shutil.copy(package, folder)
            for command in installation:
                typed(pi, command)
        try_single_node(others[-1])

        typed(first, write)
        assert re.search(r"pump +bar .*3\.1", typed(first, latest))
        start_service(first)
        join = re.search(r"sudo raftberry join \S+ rbj1_\S+", typed(first, invite))[0]
        for pi in others:
            typed(pi, join)
            start_service(pi)
        assert "/#login=" in typed(first, login)
        check_stored(house.pis, "a cluster of three")

        house.cut_power(first.name)
        typed(others[0], write)
        assert [row["value"] for row in others[1].rows("query", "pump", "bar")] == [3.1, 3.1]
        # A power cut takes the readings that a sensor has not yet sent or spooled.
        (first.root / LEDGER).unlink()
        house.switch_on(first.name)
        reboot_in_each_order(house)


if __name__ == "__main__":
    main(sys.argv[1:])
