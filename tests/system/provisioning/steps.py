"""The steps that a cluster from an image and one from the playbook share."""

from __future__ import annotations

import json
from pathlib import Path

from tests.process.support.nodes import raftberry
from tests.system.house.house import House, program
from tests.system.house.machines import Machine


def make_files(house: House) -> Path:
    """Make the secret and a sensor's token on the PC, before any machine runs. Return the secret's file."""
    secret = house.folder / "cluster.secret"
    raftberry("secret", "create", str(secret))
    (house.folder / "pump.token").write_text(raftberry("secret", "token", str(secret)).stdout)
    (house.folder / "ca.pem").write_text(raftberry("secret", "ca", str(secret)).stdout)
    return secret


def start_sensor(house: House) -> None:
    # It begins with the machine that will be wiped.
    hosts = ",".join(house.network.addresses[name] for name in ("pi-2", "pi-3", "pi-1"))
    token = (house.folder / "pump.token").read_text().strip()
    house.start(
        "pump",
        program("pc", "grpc_device", "pump", hosts, house.folder / "ca.pem", token),
        "acked",
        is_once=True,
    )
    house.await_devices()


def voters(pi: Machine) -> set[str]:
    listed = pi.sh("sh", "-c", "raftberry members list -o json 2>/dev/null", is_checked=False)
    return {one["member_id"] for one in json.loads(listed or "[]") if one["voter"] and one["connected"]}


def check_replaced(house: House, before: set[str]) -> None:
    assert len(voters(house.machines["pi-2"]) - before) == 1
    house.await_devices()
    for pi in house.pis:
        print(f"{pi.name} has all {house.check_stored(pi)} acknowledged readings", flush=True)
    print(house.pis[0].sh("sh", "-c", "raftberry status 2>&1"), flush=True)
