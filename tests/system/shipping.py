"""Follows docs/run/shipping.md. Run by script/check shipping, with this tree's package.

The base has the sources of the previous release. A container has no partitions, so /data and the stick are folders of
this host.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import sys
import tarfile
from pathlib import Path
from typing import Final

from appliance import __version__
from tests.docs.pages import ROOT, code_of
from tests.process.support.nodes import raftberry
from tests.system.house.house import PIS, House, numbers_in, stored
from tests.system.house.machines import NETWORK, Machine, wait_until
from tests.system.provisioning.steps import start_sensor, voters

CODE: Final = list(code_of((ROOT / "docs/run/shipping.md").read_text()))
(FSTAB,) = (code.text for code in CODE if code.kind == "text")
(UNIT_TOML,) = (code.text for code in CODE if code.kind == "toml")
NEW_KEY: Final = '[web]\nallow_origins = ["https://panel.example.org"]\n'
"""The previous release does not know it."""

untyped = {line for code in CODE if not code.kind for line in code.text.splitlines() if line[:1].isalpha()}
COMMANDS: Final = frozenset(untyped)


def command(words: str) -> str:
    """Return the guide's one command with these words, for root and for the house's sensor."""
    (line,) = (line for line in COMMANDS if words in line)
    untyped.discard(line)
    return line.removeprefix("sudo ").replace("pump/*", "house/*")


def type_in(pi: Machine, words: str) -> str:
    return pi.sh("sh", "-c", command(words), with_errors=True)


def make_image(house: House, name: str, *, package: str = "", settings: str = "") -> list[Path]:
    """Return the layers of an image with the package, or else with the previous release."""
    layers = [] if package else [house.installed_layer("image")]
    image = house.add("image", layers=layers)
    house.switch_on("image")
    if package:
        image.install(house.offer(package))
    image.write("/etc/fstab", re.sub("LABEL=.*\n", "", FSTAB))
    image.sh("mkdir", "-p", "/data", "/media/usb")
    type_in(image, "mkdir")
    type_in(image, "ln -s")
    image.write("/etc/raftberry/conf.d/panel.toml", settings)
    image.shut_down()
    return [shutil.move(image.changes, house.folder / name), *layers]


class Unit:
    """Three boards, each with its partition and its machine id."""

    def __init__(self, house: House) -> None:
        self._house = house
        self._machine_ids = {name: os.urandom(16).hex() for name in PIS}
        self.stick = house.folder / "stick"
        self.stick.mkdir()
        for name in PIS:
            (self.partition(name) / "raftberry").mkdir(parents=True)

    def partition(self, name: str) -> Path:
        return self._house.folder / f"data-{name}"

    def provision(self) -> None:
        pc = self._house.folder
        (pc / "cluster.secret").unlink(missing_ok=True)
        for words in ("secret create", "secret token", "secret ca"):
            line, _, output = command(words).partition(" > ")
            printed = raftberry(*line.split()[1:3], str(pc / line.split()[3])).stdout
            if output:
                (pc / output).write_text(printed)
        shutil.copy(pc / "raftberry-ca.pem", pc / "ca.pem")
        for name in PIS:
            for file in ("cluster.secret", "pump.token", "raftberry-ca.pem"):
                shutil.copy(pc / file, self.partition(name))
            settings = UNIT_TOML.replace('"pi-1"', f'"{name}"').replace("192.168.50", NETWORK)
            (self.partition(name) / "unit.toml").write_text(settings)

    def boot(self, image: list[Path], *names: str) -> Machine:
        """Boot these boards from an image, and return the last."""
        for name in names:
            if name in self._house.machines:
                self._house.machines[name].shut_down()
            pi = self._house.add(name, layers=image)
            pi.write("/etc/hostname", "unit\n")
            pi.write("/etc/machine-id", "")
            pi.bind(self.partition(name), "/data")
            pi.bind(self.stick, "/media/usb")
            pi.boot_with("--read-only", f"systemd.machine_id={self._machine_ids[name]}")
        self._house.switch_on(*names)
        assert "Read-only" in pi.sh("touch", "/etc/a", "/var/lib/a", with_errors=True, is_checked=False)
        return pi


def version_of(pi: Machine) -> str:
    return str(next(row["version"] for row in pi.rows("status") if row["name"] == pi.name))


def check_refuses(pi: Machine, reason: str) -> None:
    """Check that the node does not start, and that the guide's test of an update fails."""
    wait_until("the node gives up", lambda: pi.unit("ActiveState")["ActiveState"] == "failed")
    assert reason in pi.sh("journalctl", "-u", "raftberry")
    assert pi.status_of(command("readyz").replace("--retry 60", "--retry 1"))


def form(house: House, unit: Unit, image: list[Path]) -> None:
    pi = unit.boot(image, *PIS)
    type_in(pi, "token create")
    wait_until("all vote", lambda: len(voters(pi)) == 3)
    assert pi.authority_pem() == (house.folder / "raftberry-ca.pem").read_text()


def change_root(house: House, unit: Unit, image: list[Path], name: str) -> str:
    """Boot a node from another image, check its readings, and return its version."""
    pi = unit.boot(image, name)
    type_in(pi, "readyz")
    type_in(pi, "token create")
    house.await_devices()
    print(f"{name} runs {version_of(pi)}, and has all {house.check_stored(pi)} readings", flush=True)
    return version_of(pi)


def update_and_roll_back(house: House, unit: Unit, old: list[Path], new: list[Path]) -> None:
    previous = version_of(house.pis[0])
    assert previous != __version__
    for name in PIS:
        assert change_root(house, unit, new, name) == __version__
    check_bundle(house.pis[0], unit)
    settings = unit.partition("pi-1") / "unit.toml"
    kept = settings.read_text()
    settings.write_text(kept + NEW_KEY)
    check_refuses(unit.boot(old, "pi-1"), "allow_origins")
    print("a new key outside the image stops the previous release", flush=True)
    settings.write_text(kept)
    for name in PIS:
        assert change_root(house, unit, old, name) == previous
    house.pis[0].rows("verify")


def check_bundle(pi: Machine, unit: Unit) -> None:
    origin = "https://127.0.0.1:7442"
    curl = ("curl", "-fsSk", "-b", "/tmp/jar", "-c", "/tmp/jar", "-H", f"origin: {origin}")
    link = re.findall(r"#login=([\w-]+)", pi.sh("raftberry", "login", with_errors=True))[0]
    pi.sh(*curl, "--json", json.dumps({"link": link}), f"{origin}/api/v1/session")
    pi.sh(*curl, "-X", "POST", "-o", "/media/usb/support.tar.gz", f"{origin}/api/v1/support-bundle")
    with tarfile.open(unit.stick / "support.tar.gz") as archive:
        parts = {Path(entry.name).name: archive.extractfile(entry).read().decode() for entry in archive}
    assert "house/pump" in json.loads(parts["sensors.json"])
    assert "panel.example.org" in parts["configuration.toml"]
    assert not [text for text in parts.values() if text.startswith("not available")], parts
    empty = {name for name, text in parts.items() if not text}
    # A healthy cluster has no problem to list.
    assert empty <= {"problems.txt"}, empty
    assert (unit.partition(pi.name) / "cluster.secret").read_text()[5:40] not in "".join(parts.values())
    print(f"the service has made a bundle of {len(parts)} files", flush=True)


def reset(house: House, unit: Unit, image: list[Path]) -> None:
    for words in ("systemctl stop", "-delete"):
        for pi in house.pis:
            type_in(pi, words)
    unit.provision()
    form(house, unit, image)
    assert house.pis[0].rows("series") == []
    print("the unit is empty after its reset", flush=True)


def main(package: str) -> None:
    with House("shipping", [*PIS, "pc", "image"]) as house:
        old = make_image(house, "old")
        new = make_image(house, "new", package=package, settings=NEW_KEY)
        unit = Unit(house)
        check_refuses(unit.boot(new, "pi-1"), "unit.toml")
        unit.provision()
        form(house, unit, old)
        start_sensor(house)
        type_in(house.pis[1], "export")
        shutil.copy(unit.stick / "unit-17.csv", unit.stick / "first.csv")
        update_and_roll_back(house, unit, old, new)
        change_root(house, unit, new, "pi-2")
        house.devices["pump"].close()
        type_in(house.pis[1], "export")
        expected = stored(house.pis[1])["pump"]
        reset(house, unit, new)
        # The empty unit stands in for the maker's own cluster.
        centre = house.pis[0]
        centre.sh("sh", "-c", command("import").replace("unit-17.csv", "first.csv"))
        type_in(centre, "import")
        assert numbers_in(centre.rows("query", "*", "count")) == {"unit-17/house/pump": expected}
        print(f"two files have brought {len(expected)} readings", flush=True)
    assert not untyped, untyped


if __name__ == "__main__":
    main(sys.argv[1])
