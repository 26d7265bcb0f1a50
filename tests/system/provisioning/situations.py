"""What the playbook meets in the life of one site. Each situation begins where the one before has ended."""

from __future__ import annotations

import re
import sys
from itertools import pairwise
from typing import Final

from tests.process.support.nodes import ROOT, raftberry
from tests.system.commands import enter, run
from tests.system.house.devices import Device
from tests.system.house.house import PIS, stored
from tests.system.house.machines import Machine, wait_until
from tests.system.provisioning.controller import Controller, changes_in, sdk_beside
from tests.system.provisioning.steps import check_replaced, make_files, start_sensor, voters

OLD_RELEASE: Final = "51028cbba7bf"
"""The commit of 0.5.0."""


def type_advice(pi: Machine, output: str, beginning: str) -> str:
    """Type the first command in the output that begins so, with pi-1 as HOST."""
    command = re.findall(f"`(sudo {beginning}[^`]*)`", output)[0].replace("HOST", "pi-1")
    return pi.sh("sh", "-c", f"cd && {command}", with_errors=True)


def status(pi: Machine) -> str:
    return pi.sh("raftberry", "status", with_errors=True, is_checked=False)


def install_as_raspberrypi(pc: Controller, pi: Machine) -> None:
    pi.sh("hostname", "raspberrypi")
    pi.install(pc.house.offer(pc.package))
    pi.sh("hostname", pi.name)


def check_restarted_in_turn(pis: list[Machine]) -> None:
    moments = ("ActiveExitTimestampMonotonic", "ActiveEnterTimestampMonotonic")
    times = [int(pi.unit(moment)[moment]) for pi in pis for moment in moments]
    assert all(0 < earlier < later for earlier, later in pairwise(times)), "two nodes were down at once"


def a_pi_in_use(pc: Controller) -> None:
    first, *_ = pc.boot(*PIS)
    install_as_raspberrypi(pc, first)
    first.rows("write", "early", "bar", "3.1")
    pc.refusal("a Pi in use with another name", "in use under the name raspberrypi")
    pc.list_hosts("pi-2", "pi-3", raspberrypi="pi-1")
    recipe = pc.refusal("one earlier reading", "is in use, in a cluster that is not from this secret")
    type_advice(first, recipe, "raftberry backup")
    pc.list_hosts(*PIS)
    assert all(changes_in(pc.play("the first run")))
    type_advice(first, recipe, "raftberry import")
    assert pc.house.pis[2].rows("latest", "early")
    start_sensor(pc.house)
    assert changes_in(pc.play("the second run")) == [0, 0, 0]


def another_sites_secret(pc: Controller) -> None:
    right = pc.secret.rename(pc.secret.with_name("right.secret"))
    raftberry("secret", "create", str(pc.secret))
    pc.refusal("another site's secret", "has another secret", "raftberry_new_secret")
    for_one_host = ("-e", "raftberry_new_secret=true", "--limit", "pi-2")
    pc.refusal("a new secret for one host", "Omit --limit", options=for_one_host)
    right.replace(pc.secret)


def a_wiped_machine(pc: Controller) -> None:
    before = voters(pc.house.pis[0])
    pc.house.cut_power("pi-2")
    pc.refusal("an unreachable machine", "UNREACHABLE")
    (blank,) = pc.boot("pi-2")
    assert changes_in(pc.play("a dry run", "--check")) == [0, 1, 0]
    assert not (blank.root / "etc/raftberry").exists()
    assert [bool(count) for count in changes_in(pc.play("a wiped machine"))] == [False, True, False]
    check_replaced(pc.house, before)


def a_spare_with_an_older_version(pc: Controller) -> None:
    """Run the old sources with this tree's libraries, which spares the build of another package."""
    house, first = pc.house, pc.house.pis[0]
    old = house.folder / "old"
    old.mkdir()
    run("git", "archive", "-o", old / "sources.tar", OLD_RELEASE, cwd=ROOT)
    run("tar", "-xf", "sources.tar", cwd=old)
    run(sys.executable, old / "packaging/build_hook.py")
    path = f"PYTHONPATH={old}:{old}/generated:{old}/clients/python"
    command = enter("pc", "env", path, ROOT / ".venv/bin/raftberry")
    spare = Device([*command, "serve", "--name=spare", "--data=/run/spare"], house.results / "spare.log", ())
    try:
        wait_until("the spare runs", lambda: any("serving name=" in line.rest for line in spare.lines))
        host, invite = first.sh("raftberry", "invite").split()[-2:]
        options = ("--advertise", house.network.addresses["pc"], "-e", "unix:/run/spare/raftberry.sock")
        refusal = run(*command, "join", host, invite, *options, is_checked=False, with_errors=True)
    finally:
        spare.close()
    print(refusal, flush=True)
    assert "upgrade spare" in refusal
    assert "spare" not in status(first)


def a_dead_voter(pc: Controller) -> None:
    house, first = pc.house, pc.house.pis[0]
    house.cut_power("pi-3")
    (spare,) = pc.boot("pi-4")
    install_as_raspberrypi(pc, spare)
    wait_until("status names the remedy", lambda: "members remove pi-3" in status(first))
    pc.list_hosts("pi-1", "pi-2", "pi-4")
    recipe = pc.refusal("pi-4 for a dead pi-3", "would stop all writes")
    assert "pi-3 can join again" in type_advice(first, recipe, "raftberry members remove")
    pc.boot("pi-3")
    pc.list_hosts(*PIS)
    pc.refusal("a removed and wiped machine", "pi-3 is no member")
    pc.list_hosts("pi-1", "pi-2", "pi-4")
    assert all(changes_in(pc.play("pi-4 for a removed pi-3")))
    assert len(voters(first)) == len(first.rows("members")) == 3


def a_further_machine(pc: Controller) -> None:
    pc.list_hosts(*PIS, "pi-4")
    assert all(changes_in(pc.play("a further machine")))
    check_restarted_in_turn([pc.house.machines[name] for name in ("pi-1", "pi-2", "pi-4")])


def a_removed_machine_with_the_secret(pc: Controller) -> None:
    first, fourth = pc.house.pis[0], pc.house.machines["pi-4"]
    first.rows("members", "remove", "pi-4")
    wait_until("it stands by", lambda: "was removed" in status(fourth))
    pc.refusal("a removed machine", "was removed from its cluster")
    fourth.sh("raftberry", "join", "pi-1", "--discard-data")
    fourth.sh("systemctl", "stop", "raftberry")
    pc.refusal("a stopped node", "pi-4 is stopped")
    assert not fourth.is_active()


def an_upgrade(pc: Controller) -> None:
    """Begin with four voters, of which one is dead and on no list, as the playbook of 0.6.0 left them."""
    house, first = pc.house, pc.house.pis[0]
    house.cut_power("pi-4")
    for pi in house.pis:
        pi.sh("sed", "-i", "/pi-4/d", "/etc/raftberry/conf.d/cluster.toml")
    pc.list_hosts(*PIS)
    pc.publish(pc.newer)
    recipe = pc.refusal("an upgrade with a dead voter", "would stop all writes")
    type_advice(first, recipe, "raftberry members remove")
    assert changes_in(pc.play("an upgrade")) == [1, 1, 1]
    check_restarted_in_turn(house.pis)
    # Only now, because Debian 13's apt would have upgraded the SDK together with the node.
    first.sh("apt-get", "install", "-y", "-q", *map(house.offer, sdk_beside(pc.package)))
    assert changes_in(pc.play("an older SDK", "--limit", "pi-1")) == [1]
    listing = ("dpkg-query", "--show", "--showformat", "${Version} ", "*raftberry")
    version = pc.newer.name.split("_")[1]
    assert [pi.sh(*listing).split() for pi in house.pis] == [[version] * 3, [version], [version]]


def a_wait_that_fails(pc: Controller) -> None:
    first, text = pc.house.pis[0], pc.playbook.read_text()
    first.rows("members", "demote", "pi-3")
    pc.playbook.write_text(text.replace("retries: 100", "retries: 1"))
    pc.refusal("a wait that fails", "Not all hosts vote", "two voters are worse than one")
    pc.playbook.write_text(text)
    first.rows("members", "promote", "pi-3")


def a_theft(pc: Controller) -> None:
    house, (first, *others) = pc.house, pc.house.pis
    stolen = pc.secret.read_text()
    pc.secret.unlink()
    make_files(house)
    recipe = pc.play("a new secret", "-e", "raftberry_new_secret=true")
    house.await_devices()
    for pi in house.pis:
        (kept,) = (pi.root / "etc/raftberry").glob("cluster.secret.*")
        assert (kept.read_text(), kept.stat().st_mode & 0o777) == (stolen, 0o600)
        print(f"{pi.name} has all {house.check_stored(pi)} acknowledged readings", flush=True)
    acknowledged = house.acknowledged()
    print(f"the sensor waited at most {house.devices['pump'].gap_s('acked', 0):.1f} s", flush=True)
    type_advice(first, recipe, "raftberry backup")
    for pi in house.pis:
        type_advice(pi, recipe, "systemctl stop")
    type_advice(first, recipe, "raftberry restore")
    type_advice(first, recipe, "systemctl start")
    for pi in others:
        type_advice(pi, recipe, "raftberry join")
    first.rows("token", "revoke", "pump")
    assert changes_in(pc.play("after the restore")) == [1, 0, 0]
    house.compare("the restored readings", acknowledged, stored(others[0]))
    assert not any(re.search("rb[st]1_", pi.journal()) for pi in house.pis)


SITUATIONS: Final = (
    a_pi_in_use,
    another_sites_secret,
    a_wiped_machine,
    a_spare_with_an_older_version,
    a_dead_voter,
    a_further_machine,
    a_removed_machine_with_the_secret,
    an_upgrade,
    a_wait_that_fails,
    a_theft,
)
