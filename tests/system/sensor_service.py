"""Runs a sensor by the manual's systemd unit on three machines, through reboots. Run by script/check readme."""

import itertools
import re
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


def measured(pi):
    ledger = pi.root / LEDGER
    return set(map(int, ledger.read_text().split("\n")[:-1])) if ledger.exists() else set()


def measure_more(pi):
    before = len(measured(pi))
    wait_until(f"{pi.name} measures", lambda: len(measured(pi)) > before + 10)


def check_stored(pis, step):
    for pi in pis:
        measure_more(pi)
        wanted = measured(pi)
        wait_until(
            f"{step}: all readings of {pi.name} are stored",
            lambda pi=pi, wanted=wanted: wanted <= {int(row["value"]) for row in pi.rows("query", pi.name)},
        )
    print(f"{step}: none of {sum(len(measured(pi)) for pi in pis)} readings is missing", flush=True)


def main(packages):
    unit = re.search(r"```ini\n(.*?)```", (ROOT / "docs/write/python.md").read_text("utf-8"), re.DOTALL)[1]
    with House("sensor-service", PIS) as house:
        first, *others = house.boot(*PIS)
        for pi in house.pis:
            pi.sh("apt-get", "install", "-y", "-q", *map(house.offer, packages))
            pi.write("/usr/local/bin/pump.py", SENSOR)
            pi.write("/etc/systemd/system/pump.service", unit)
        first.type("sudo systemctl enable --now pump")
        measure_more(first)
        first.type("sudo systemctl start raftberry")
        check_stored([first], "a node that starts after its sensor")
        first.type("sudo raftberry login")
        check_stored([first], "the first login")
        invite = "\n".join(first.type("sudo raftberry invite --uses 2"))
        for pi in others:
            pi.type("sudo systemctl start raftberry")
            pi.type(re.search(r"sudo raftberry join \S+ rbj1_\S+", invite)[0])
            pi.type("sudo systemctl enable --now pump")
        check_stored(house.pis, "a cluster of three")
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


if __name__ == "__main__":
    main(sys.argv[1:])
