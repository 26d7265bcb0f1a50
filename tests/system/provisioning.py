"""Forms clusters from two files on systemd machines, as docs/provisioning.md says. Run by script/check provisioning."""

from __future__ import annotations

import json
import re
import shutil
import sys
from itertools import pairwise
from pathlib import Path

import pytest

from appliance.security.cluster_secret import load_authority
from tests.process.support.nodes import ROOT, raftberry
from tests.system.commands import enter, run
from tests.system.house.house import PIS, REPOSITORY, House, program
from tests.system.house.machines import Machine, wait_until


def make_files(house: House) -> Path:
    """Make the secret and a sensor's token on the PC, before any machine runs. Return the secret's file."""
    secret = house.folder / "cluster.secret"
    raftberry("secret", "create", str(secret))
    (house.folder / "pump.token").write_text(raftberry("secret", "token", str(secret)).stdout)
    (house.folder / "ca.pem").write_bytes(load_authority(secret).pem)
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


def with_ansible(house: House, package: str, newer: str) -> None:
    folder = house.folder
    make_files(house)
    shutil.copy(ROOT / "packaging/provisioning/playbook.yml", folder)
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key")
    variables = {
        "raftberry_repository": f"file://{REPOSITORY}",
        "raftberry_tokens": {"pump": "--write 'house/*'"},
        "ansible_user": "pi",
        "ansible_python_interpreter": "/usr/bin/python3",
        "ansible_pipelining": True,
        "ansible_ssh_args": f"-F none -i {folder}/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null",
    }
    hosts = {name: {"ansible_host": house.network.addresses[name]} for name in PIS}

    def boot(*names: str) -> None:
        for pi in house.boot(*names):
            pi.write("/etc/apt/sources.list", "")
            pi.write("/home/pi/.ssh/authorized_keys", (folder / "key.pub").read_text())

    def play(what: str) -> list[int]:
        (folder / "hosts.json").write_text(json.dumps({"raftberry": {"hosts": hosts, "vars": variables}}))
        words = ("ansible-playbook", "-i", folder / "hosts.json", folder / "playbook.yml")
        output = run(*enter("pc", "env", "LC_ALL=C.UTF-8", f"ANSIBLE_HOME={folder}/ansible", *words))
        changes = [int(count) for count in re.findall(r"changed=(\d+)", output)]
        print(f"{what}: changes by host {changes}", flush=True)
        return changes

    run(ROOT / "packaging/scripts/repo", folder / "repository", package)
    boot(*PIS)
    assert all(play("the first run"))
    start_sensor(house)
    assert play("the second run") == [0, 0, 0]
    run(ROOT / "packaging/scripts/repo", folder / "repository", newer)
    assert play("an upgrade") == [1, 1, 1]
    moments = ("ActiveExitTimestampMonotonic", "ActiveEnterTimestampMonotonic")
    times = [int(pi.unit(moment)[moment]) for pi in house.pis for moment in moments]
    assert all(0 < earlier < later for earlier, later in pairwise(times)), "two nodes were down at once"
    before = voters(house.pis[0])
    house.cut_power("pi-2")
    boot("pi-2")
    assert [bool(count) for count in play("a wiped machine")] == [False, True, False]
    check_replaced(house, before)
    hosts["pi-4"] = {"ansible_host": house.network.addresses["pi-4"]}
    boot("pi-4")
    assert all(play("a further machine"))
    house.pis[0].sh("raftberry", "members", "remove", "pi-4")
    house.cut_power("pi-4")
    boot("pi-4")
    with pytest.raises(AssertionError, match="pi-4 is no member"):
        play("a removed and wiped machine")
    assert len(house.pis[0].rows("members")) == 3
    house.machines["pi-4"].sh("raftberry", "join", "pi-1")
    house.machines["pi-4"].sh("systemctl", "stop", "raftberry")
    with pytest.raises(AssertionError, match="pi-4 is stopped"):
        play("a stopped node")
    assert not house.machines["pi-4"].is_active()
    assert not any("rbt1_" in pi.journal() or "rbs1_" in pi.journal() for pi in house.pis)


def from_an_image(house: House, package: str) -> None:
    """Clone a disk on which the node has run before the files came. Even /etc/machine-id is the same on all."""
    (image,) = house.boot("image")
    image.install(house.offer(package))
    image.write("/etc/raftberry/cluster.secret", make_files(house).read_text())
    image.sh("chmod", "600", "/etc/raftberry/cluster.secret")
    page = (ROOT / "docs/provisioning.md").read_text()
    image.write("/etc/raftberry/conf.d/cluster.toml", page.split("```toml\n")[1].split("```")[0])
    image.shut_down()
    run("cp", "-a", image.changes, house.folder / "disk")

    def clone(name: str) -> Machine:
        pi = house.add(name, layers=[house.folder / "disk"])
        pi.write("/etc/machine-id", (image.root / "etc/machine-id").read_text())
        house.switch_on(name)
        assert pi.is_active()
        return pi

    first = clone("pi-3")
    wait_until("it says for whom it waits", lambda: "pi-2.local" in first.unit("StatusText")["StatusText"])
    print(first.sh("sh", "-c", "raftberry status 2>&1", is_checked=False), flush=True)
    first.sh("systemctl", "restart", "raftberry")
    clone("pi-1")
    clone("pi-2")
    wait_until("all vote", lambda: len(voters(first)) == 3)
    first.write("/root/pump.token", (house.folder / "pump.token").read_text())
    first.rows("token", "create", "pump", "--write", "house/*", "--from-file", "/root/pump.token")
    start_sensor(house)
    before = voters(first)
    house.cut_power("pi-2")
    blank = clone("pi-2")
    print(f"a new clone votes {wait_until('it votes', lambda: len(voters(blank)) == 3):.0f} s after its boot")
    check_replaced(house, before)
    first.sh("chmod", "644", "/etc/raftberry/cluster.secret")
    first.sh("systemctl", "restart", "raftberry")
    assert "everybody" in first.sh("raftberry", "status", with_errors=True, is_checked=False)


def main(package: str, newer: str) -> None:
    with House("provisioning/image", [*PIS, "pc", "image"]) as house:
        from_an_image(house, package)
    with House("provisioning/ansible", [*PIS, "pc", "pi-4"]) as house:
        with_ansible(house, package, newer)


if __name__ == "__main__":
    main(*sys.argv[1:])
