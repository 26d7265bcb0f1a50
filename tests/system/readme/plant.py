"""Follows docs/write/plant.md on three machines, and tries the installed `kv lock`. Run by script/check readme."""

import itertools
import re
import shutil
import sys
import time
from pathlib import Path

import pymodbus

from tests.process.support.nodes import ROOT
from tests.system.house.house import PIS, House
from tests.system.house.machines import wait_until

METER = """
import asyncio
from pymodbus.server import ModbusTcpServer
from pymodbus.simulator import DataType, SimData, SimDevice

async def serve():
    registers = [SimData(address, values=230.0, datatype=DataType.FLOAT32) for address in (0, 12, 342)]
    await ModbusTcpServer(SimDevice(1, registers), address=("0.0.0.0", 502)).serve_forever()

asyncio.run(serve())
"""
STUBBORN = """
trap '' TERM
setsid sleep 7771 &
env > /tmp/environment
exec sleep 7772
"""


def install_libraries(machine):
    """Stand in for the guide's venv and pip. The machines have no internet."""
    shutil.copytree(Path(pymodbus.__file__).parent, machine.root / "opt/plant/pymodbus")
    (machine.root / "opt/plant/bin").mkdir()
    (machine.root / "opt/plant/bin/python").symlink_to("/usr/bin/python3")


def holder_of(pi, key):
    return pi.rows("kv", "get", key)


def check_command(pi):
    """Type the command as root, who uses the local socket. The cluster is encrypted."""
    pi.write("/opt/stubborn.sh", STUBBORN)
    lock = "LD_LIBRARY_PATH=/mine raftberry kv lock pump/controller --ttl 5s -- sh /opt/stubborn.sh"
    pi.sh("sh", "-c", f"{lock} >/tmp/said 2>&1 & echo $! > /tmp/pid")

    def is_running(pattern):
        return pi.status_of(f"grep -qsaP '^sleep\\x00{pattern}' /proc/[0-9]*/cmdline") == 0

    wait_until("the program", lambda: is_running("7771") and is_running("7772"))
    environment = pi.sh("cat", "/tmp/environment").splitlines()
    assert "LD_LIBRARY_PATH=/mine" in environment, environment
    assert not [line for line in environment if re.search(r"PYI|MEI|GRPC|_ORIG|rbl1_", line)], environment
    revision = holder_of(pi, "pump/controller")["create_revision"]
    for fault, mend in (("kill -s STOP", "kill -s CONT"), ("stop", "start")):
        pi.take_the_lead()
        pi.sh("systemctl", *fault.split(), "raftberry")
        time.sleep(8)
        assert is_running("7772"), pi.sh("cat", "/tmp/said")
        pi.sh("systemctl", *mend.split(), "raftberry")
        assert holder_of(pi, "pump/controller")["create_revision"] == revision
        print(f"the holder outlasts `systemctl {fault}` of its own node", flush=True)
    pi.sh("sh", "-c", "kill -9 $(cat /tmp/pid)")
    took_s = wait_until("the end of the program", lambda: not is_running("777"))
    assert took_s < 5, "the program has outlived its lock"
    print(f"{took_s:.1f} s after a kill -9 of the command, its program and child are gone", flush=True)


def main(packages):
    guide = (ROOT / "docs/write/plant.md").read_text("utf-8")
    settings, unit = (re.sub(r"(?m)^ +", "", block) for block in re.findall(r"(?s)```ini\n(.*?)```", guide))
    with House("plant-service", (*PIS, "meter")) as house:
        first, *others, meter = house.boot(*PIS, "meter")
        for machine in house.machines.values():
            install_libraries(machine)
        meter.write("/opt/plant/server.py", METER)
        meter.sh("systemd-run", "/usr/bin/python3", "/opt/plant/server.py")
        for pi in house.pis:
            pi.sh("apt-get", "install", "-y", "-q", *map(house.offer, packages))
            pi.type("sudo systemctl enable --now raftberry")
        invite = "\n".join(first.type("sudo raftberry invite --uses 2"))
        for pi in others:
            pi.type(re.search(r"sudo raftberry join \S+ rbj1_\S+", invite)[0])
        token = re.search(
            r"rbt1_\S+", "\n".join(first.type(re.search(r"sudo raftberry token .*", guide)[0]))
        )[0]
        for pi in house.pis:
            pi.write("/opt/plant/meter.py", (ROOT / "docs/programs/meter.py").read_text("utf-8"))
            pi.write("/etc/plant.env", settings.replace("rbt1_…", token))
            pi.write("/etc/systemd/system/meter.service", unit)
            pi.type("sudo chmod 600 /etc/plant.env")
            assert not pi.type("systemd-analyze verify /etc/systemd/system/meter.service")
            pi.type("sudo systemctl enable --now meter")

        def times_s(pi):
            return [int(row["time_unix_nano"]) / 1e9 for row in pi.rows("query", "meter", "power")]

        wait_until("readings", lambda: first.status_of("raftberry latest meter power | grep -q 230") == 0)
        holder = house.machines[holder_of(first, "plant/meter")["value"].split()[0]]
        witness = next(pi for pi in house.pis if pi is not holder)
        holder.take_the_lead()
        house.cut_power(holder.name)
        cut_s = time.time()
        wait_until("readings from another Pi", lambda: times_s(witness)[-1] > cut_s)
        gap_s = max(later - earlier for earlier, later in itertools.pairwise(times_s(witness)))
        print(f"the power cut of the holder, which also led, has left a gap of {gap_s:.1f} s", flush=True)
        house.switch_on(holder.name)
        holder.rows("kv", "list")
        check_command(witness)


if __name__ == "__main__":
    main(sys.argv[1:])
