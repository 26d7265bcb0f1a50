"""Forms a cluster from clones of one disk."""

from __future__ import annotations

from tests.docs.pages import ROOT, code_of
from tests.system.commands import run
from tests.system.house.house import House
from tests.system.house.machines import Machine, wait_until
from tests.system.provisioning.steps import check_replaced, make_files, start_sensor, voters


def from_an_image(house: House, package: str) -> None:
    """Clone a disk on which the node has run before the files came. Even /etc/machine-id is the same on all."""
    (image,) = house.boot("image")
    image.install(house.offer(package))
    image.write("/etc/raftberry/cluster.secret", make_files(house).read_text())
    image.sh("chmod", "600", "/etc/raftberry/cluster.secret")
    page = (ROOT / "docs/run/provisioning.md").read_text()
    (settings,) = (code.text for code in code_of(page) if code.kind == "toml")
    image.write("/etc/raftberry/conf.d/cluster.toml", settings)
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
