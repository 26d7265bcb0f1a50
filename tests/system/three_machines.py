"""The steps of a user on three machines, in this order, while a sensor writes all the time.

Each test leaves the machines as the next one expects them: run with -x. Run by script/check system.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator
from typing import Any

import pytest

from tests.system import memory
from tests.system.commands import run, type_secret
from tests.system.house.devices import ask_sensor
from tests.system.house.house import PIS, House, program
from tests.system.house.machines import Machine, curl, wait_until

pytestmark = pytest.mark.timeout(1_800)

FULL_DISK_BYTES = 640 << 20
"""The size of a data disk: above storage.disk_free_min, below which a node takes no writes."""
INSTALLED = "/usr/lib/raftberry"
A_YEAR_S = 365 * 24 * 3_600


@pytest.fixture(scope="module")
def house() -> Iterator[House]:
    with House(f"system/{os.environ['RAFTBERRY_RELEASE']}", [*PIS, "sensor"]) as house:
        for name in PIS:
            house.add(name)
        disk = house.folder / "disk"
        disk.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={FULL_DISK_BYTES},mode=0755", "tmpfs", disk)
        house.callback(run, "umount", disk)
        (disk / "raftberry").mkdir()
        house.machines["pi-3"].bind(disk / "raftberry", "/var/lib/raftberry")
        house.switch_on(*PIS)
        yield house


def endpoint(house: House, name: str) -> str:
    return f"{house.network.addresses[name]}:7440"


def writes(house: House, seconds: float = 0.0) -> dict[str, Any]:
    """Return the sensor's counts, after a wait of `seconds`."""
    time.sleep(seconds)
    return ask_sensor(house.devices["sensor"], "counts")


def wait_for_writes(house: House) -> None:
    """Wait until writes that begin now are acknowledged: more than can be under way already."""
    wanted = writes(house)["acknowledged"] + 50
    wait_until("writes are acknowledged", lambda: writes(house)["acknowledged"] >= wanted)


def leader(house: House) -> Machine:
    return next((pi for pi in house.pis if pi.leads()), house.pis[0])


def status_of_node(machine: Machine) -> str:
    """Return the node's status as JSON, or nothing if it does not answer."""
    return curl(machine.name, "http://127.0.0.1:7442/api/v1/cluster", is_checked=False)


def restarts(machine: Machine) -> int:
    return int(machine.unit("NRestarts")["NRestarts"])


def wait_until_back(machine: Machine) -> float:
    """Wait until the unit is active and the node knows a leader."""

    def is_back() -> bool:
        text = machine.unit("ActiveState", "StatusText")
        return (
            text["ActiveState"] == "active"
            and "leader none" not in text["StatusText"]
            and "term" in text["StatusText"]
        )

    return wait_until(f"{machine.name} is back", is_back)


def assert_runs_from_installed_folder(machine: Machine) -> None:
    (build,) = machine.sh("ls", INSTALLED).split()
    maps = machine.sh("sh", "-c", "for each in $(ps -u raftberry -o pid=); do cat /proc/$each/maps; done")
    libraries = [line for line in maps.splitlines() if f" {INSTALLED}/{build}/" in line]
    assert libraries
    assert not any(line.endswith("(deleted)") for line in libraries)
    assert machine.unpacked_bytes() == 0


def test_apt_installs_by_name_from_the_signed_repository(house: House) -> None:
    house.publish(os.environ["RAFTBERRY_PACKAGE"])
    for machine in house.pis:
        machine.install(f"raftberry={os.environ['RAFTBERRY_VERSION']}")
        assert machine.is_active()


def test_a_fresh_installation_is_a_usable_cluster_of_one(house: House) -> None:
    machine = house.machines["pi-1"]
    wait_until_back(machine)
    machine.sh("raftberry", "write", "kitchen", "temperature", "21.5")
    assert "21.5" in machine.sh("raftberry", "latest")
    wait_until(
        "the status says that there is no copy elsewhere",
        lambda: "cluster of one: no copy elsewhere" in machine.unit("StatusText")["StatusText"],
    )
    assert machine.status_of("ss -tln | grep -E ':744[01]' | grep -v 127.0.0.1") == 1, (
        "it listens beyond loopback"
    )
    assert machine.sh("stat", "-c", "%a %U", "/var/lib/raftberry").strip() == "700 raftberry"


def test_a_command_leaves_nothing_and_writes_nothing_to_the_card(house: House) -> None:
    machine = house.machines["pi-1"]
    assert machine.sh("sh", "-c", "stat -f -c %T /dev/shm").strip() == "tmpfs"
    # A copy has no installed folder.
    machine.sh("sh", "-c", "cp /usr/bin/raftberry /root/copy && /root/copy version && rm /root/copy")
    assert machine.sh("find", "/dev/shm", "/tmp", "/var/tmp", "-name", "_MEI*").strip() == ""


def test_the_unit_is_locked_down(house: House) -> None:
    exposure = house.machines["pi-1"].exposure()
    print(f"systemd-analyze security: exposure {exposure}")
    assert exposure <= 1.6


def test_the_unit_hides_nothing_that_the_node_reports(house: House) -> None:
    resources = json.loads(status_of_node(house.machines["pi-1"]))["status"]["resources"]
    assert {"load_1m", "clock_synchronized"} <= resources.keys()
    assert None not in resources.values(), resources
    names = {line.partition(" ")[0] for line in curl("pi-1", "http://127.0.0.1:7442/metrics").splitlines()}
    assert {"raftberry_clock_synchronized", "process_start_time_seconds", "process_open_fds"} <= names


def test_the_service_and_a_users_command_run_from_the_installed_folder(house: House) -> None:
    machine = house.machines["pi-1"]
    assert_runs_from_installed_folder(machine)
    as_user = "runuser", "-u", "nobody", "--", "env", "LD_DEBUG=files"
    assert f"calling init: {INSTALLED}/" in machine.sh(*as_user, "raftberry", "version", with_errors=True)


def test_a_service_with_an_incomplete_folder_unpacks_into_memory_of_its_own(house: House) -> None:
    machine = house.machines["pi-1"]
    machine.sh("sh", "-c", f"rm {INSTALLED}/*/base_library.zip")
    machine.sh("systemctl", "restart", "raftberry")
    before = restarts(machine)
    machine.sh("systemctl", "kill", "-s", "KILL", "raftberry")
    wait_until("systemd restarts it", lambda: restarts(machine) > before)
    wait_until_back(machine)
    # What the killed process had unpacked is gone.
    assert 0 < machine.unpacked_bytes() <= 70_000_000
    assert machine.sh("find", "/dev/shm", "-name", "_MEI*").strip() == ""
    machine.sh("dpkg-reconfigure", "raftberry")
    wait_until_back(machine)
    assert_runs_from_installed_folder(machine)


def test_a_node_with_a_house_takes_at_most_150_mb(house: House) -> None:
    assert max(memory.measure(house.machines["pi-2"])) <= 150


def test_the_executables_libraries_do_not_break_the_programs_that_it_calls(house: House) -> None:
    machine = house.machines["pi-1"]
    machine.sh("raftberry", "doctor", "--bundle", "/root/support.tar.gz", is_checked=False)
    assert "became_leader" in machine.sh("tar", "-xOf", "/root/support.tar.gz", "raftberry-support/log.txt")


def test_log_lines_have_fields(house: House) -> None:
    found = house.machines["pi-1"].sh(
        "journalctl", "-u", "raftberry", "RAFTBERRY_EVENT=became_leader", "-o", "cat", "--no-pager"
    )
    assert found.startswith("became_leader term=1")


def test_auto_forward_works_within_the_sandbox_with_tls_and_a_typed_token(house: House) -> None:
    site, centre = house.machines["pi-1"], house.machines["pi-2"]
    token = centre.token("site", "--write", "*")
    site.write("/root/ca.pem", centre.authority_pem())
    on = ("auto-forward", "on", f"https://{house.network.addresses['pi-2']}:7442/write", "--tag", "site=a")
    assert "--receiver-ca" in site.sh("raftberry", *on, is_checked=False, with_errors=True)
    command = site.inside("raftberry", *on, "--receiver-ca", "/root/ca.pem")
    assert token not in type_secret(*command, prompt="Token:", secret=token)
    # The service cannot read /root, and must not need to.
    wait_until("the stored reading arrives", lambda: "kitchen/site=a" in centre.sh("raftberry", "latest"))
    site.sh("systemctl", "restart", "raftberry")
    site.sh("raftberry", "write", "cellar", "temperature", "12", "--timeout", "1m")
    wait_until("a new reading arrives", lambda: "cellar/site=a" in centre.sh("raftberry", "latest"))
    assert_runs_from_installed_folder(site)
    assert token not in site.journal() + site.sh("ps", "-ewwo", "args")
    assert "is started again" not in site.journal()
    print(site.sh("raftberry", "auto-forward"), site.sh("ps", "-u", "raftberry", "-o", "ni,rss,args"))
    site.sh("raftberry", "auto-forward", "off")
    wait_until("its process ends", lambda: "forward-for-node" not in site.sh("ps", "-ewwo", "args"))


def test_three_machines_found_a_cluster(house: House) -> None:
    addresses = house.network.addresses
    members = ", ".join(f'{name} = "{addresses[name]}:7441"' for name in PIS)
    for name, machine in house.machines.items():
        machine.sh("systemctl", "stop", "raftberry")
        machine.sh("sh", "-c", "rm -rf /var/lib/raftberry/*")
        machine.write(
            "/etc/raftberry/conf.d/cluster.toml",
            f"[cluster]\ninitial_members = {{ {members} }}\n"
            f'[client]\naddress = "{addresses[name]}:7440"\n[peer]\naddress = "{addresses[name]}:7441"\n'
            "[security]\ninsecure = true\n",
        )
    # No quorum yet: ready is about this node, not about the others.
    house.machines["pi-1"].sh("systemctl", "start", "raftberry")
    assert house.machines["pi-1"].is_active()
    for name in ("pi-2", "pi-3"):
        house.machines[name].sh("systemctl", "start", "raftberry")
    for machine in house.pis:
        wait_until_back(machine)
    house.start("sensor", program("sensor", "sensor", *(endpoint(house, name) for name in PIS)))
    wait_for_writes(house)
    print(house.machines["pi-1"].sh("systemctl", "status", "raftberry", "--no-pager"))


def test_a_killed_node_comes_back_by_itself(house: House) -> None:
    for machine in house.pis:
        before = restarts(machine)
        machine.sh("systemctl", "kill", "-s", "KILL", "raftberry")
        wait_until("systemd restarts it", lambda m=machine, n=before: restarts(m) > n)
        took = wait_until_back(machine)
        print(f"{machine.name}: SIGKILL, back {took:.1f} s after the restart; {writes(house, 1)}")
        assert_runs_from_installed_folder(machine)


def test_a_frozen_process_is_restarted_by_the_watchdog(house: House) -> None:
    machine = house.machines["pi-2"]
    before = restarts(machine)
    machine.sh("systemctl", "kill", "-s", "STOP", "raftberry")
    took = wait_until("the watchdog restarts it", lambda: restarts(machine) > before)
    wait_until_back(machine)
    journal = machine.sh("journalctl", "-u", "raftberry", "--no-pager", "-n", "120", "-o", "cat")
    assert "Watchdog timeout" in journal
    assert "Fatal Python error: Aborted" in journal, "the watchdog's signal shows what every thread did"
    print(f"pi-2: SIGSTOP, restarted by the watchdog after {took:.1f} s; {writes(house, 1)}")


def test_a_machine_reboots(house: House) -> None:
    machine, began = leader(house), time.monotonic()
    machine.shut_down()
    house.switch_on(machine.name)
    wait_until_back(machine)
    print(
        f"{machine.name} (it led): back {time.monotonic() - began:.1f} s after a reboot; {writes(house, 1)}"
    )


def test_a_leader_without_its_cable_is_replaced(house: House) -> None:
    machine = leader(house)
    house.cut(machine.name)
    took = wait_until(
        "another machine leads", lambda: any(pi.leads() for pi in house.pis if pi is not machine)
    )
    house.mend(machine.name)
    wait_until_back(machine)
    print(f"{machine.name} cut off: another leads after {took:.1f} s; {writes(house, 1)}")


def test_a_full_disk_stops_one_node_until_there_is_space(house: House) -> None:
    machine = house.machines["pi-3"]
    before = restarts(machine)
    wait_until("the node says that its disk is a tmpfs", lambda: "data_in_memory" in status_of_node(machine))
    machine.sh("sh", "-c", "cat /dev/zero > /var/lib/raftberry/ballast", is_checked=False)
    # A commit may fail before the node has measured its disk.
    wait_until(
        "the node notices", lambda: "no_space" in status_of_node(machine) or restarts(machine) > before
    )
    wait_for_writes(house)
    machine.sh("rm", "/var/lib/raftberry/ballast")
    took = wait_until_back(machine) + wait_until(
        "it has space", lambda: "no_space" not in status_of_node(machine)
    )
    print(f"pi-3: disk full, back {took:.1f} s after there was space; {writes(house, 1)}")


def test_a_clock_that_jumps_a_year_and_back_loses_nothing(house: House) -> None:
    """All machines share the kernel's clock, so libfaketime moves the clock of one running node."""
    machine = house.machines["pi-2"]
    library = machine.sh("sh", "-c", "ls /usr/lib/*/faketime/libfaketimeMT.so.1").strip()
    machine.write("/etc/raftberry/time", "+0")
    machine.write(
        "/etc/systemd/system/raftberry.service.d/time.conf",
        f"[Service]\nEnvironment=LD_PRELOAD={library} FAKETIME_TIMESTAMP_FILE=/etc/raftberry/time FAKETIME_NO_CACHE=1 "
        "FAKETIME_DONT_FAKE_MONOTONIC=1 DONT_FAKE_MONOTONIC=1\n",
    )
    machine.sh("systemctl", "daemon-reload")
    machine.sh("systemctl", "restart", "raftberry")
    wait_until_back(machine)
    for jump_s in (A_YEAR_S, -A_YEAR_S, 0):
        machine.write("/etc/raftberry/time", f"{jump_s:+d}")
        wait_for_writes(house)
        wait_until_back(machine)
    (machine.root / "etc/systemd/system/raftberry.service.d/time.conf").unlink()
    machine.sh("systemctl", "daemon-reload")
    machine.sh("systemctl", "restart", "raftberry")
    wait_until_back(machine)
    print(f"pi-2: clock a year ahead, a year behind and back; {writes(house, 1)}")


def test_a_reload_changes_the_log_level_in_the_running_process(house: House) -> None:
    machine = house.machines["pi-1"]
    before = machine.unit("MainPID")
    machine.write("/etc/raftberry/conf.d/log.toml", '[log]\nlevel = "debug"\n')
    machine.sh("systemctl", "reload", "raftberry")
    found = "journalctl -u raftberry -o cat | grep -c 'reloaded level=debug'"
    wait_until("it says so", lambda: machine.status_of(found) == 0)
    assert machine.sh("sh", "-c", found).strip() == "1", "the signal arrives once, although two processes run"
    (machine.root / "etc/raftberry/conf.d/log.toml").unlink()
    machine.sh("systemctl", "reload", "raftberry")
    assert (machine.unit("MainPID"), machine.is_active()) == (before, True)


def test_apt_upgrades_node_by_node_under_load(house: House) -> None:
    house.publish(os.environ["RAFTBERRY_NEXT_DEB"])
    writes(house)
    for machine in house.pis:
        machine.sh("sh", "-c", "echo '# edited by the operator' >> /etc/raftberry/raftberry.toml")
        # Both versions hold the same build, so this stands for the folder of the old one.
        machine.sh("mkdir", f"{INSTALLED}/0123456789abcdef")
        machine.sh("apt-get", "upgrade", "-y", "-q", "-o", "Dpkg::Options::=--force-confold")
        wait_until_back(machine)
        assert_runs_from_installed_folder(machine)
        assert (
            machine.sh("dpkg-query", "-W", "-f", "${Version}", "raftberry")
            == os.environ["RAFTBERRY_NEXT_VERSION"]
        )
        assert "edited by the operator" in machine.sh("tail", "-n", "1", "/etc/raftberry/raftberry.toml")
        print(f"{machine.name}: upgraded; {writes(house, 1)}")


def test_a_downgrade_across_formats_is_refused_with_a_reason(house: House) -> None:
    house.publish(os.environ["RAFTBERRY_FAR_DEB"])
    machine = house.machines["pi-3"]
    machine.sh("apt-get", "upgrade", "-y", "-q")
    wait_until_back(machine)
    old = house.offer(os.environ["RAFTBERRY_NEXT_DEB"])
    refused = machine.sh("dpkg", "-i", old, is_checked=False, with_errors=True)
    assert "cannot read the data that" in refused, refused
    machine.sh("systemctl", "start", "raftberry")
    wait_until_back(machine)
    assert_runs_from_installed_folder(machine)
    print(next(line for line in refused.splitlines() if "refusing to go" in line))


def test_every_node_holds_exactly_what_was_acknowledged(house: House) -> None:
    stopped = ask_sensor(house.devices["sensor"], "stop")
    for name in PIS:
        machine = house.machines[name]
        wait_until_back(machine)
        wait_until(f"{name} has caught up", lambda n=name: is_complete(house, n))
    print(
        f"checked on each of three nodes: {stopped['acknowledged']} acknowledged writes, none missing, none twice"
    )
    print(house.machines["pi-1"].sh("systemctl", "status", "raftberry", "--no-pager"))
    print(house.machines["pi-1"].sh("journalctl", "-u", "raftberry", "--no-pager", "-n", "25"))


def test_remove_keeps_the_readings_and_purge_forgets_them(house: House) -> None:
    machine = house.machines["pi-1"]
    machine.sh("apt-get", "remove", "-y", "-q", "raftberry")
    assert machine.status_of("test -e /var/lib/raftberry/identity") == 0
    assert machine.status_of("test -e /etc/raftberry/raftberry.toml") == 0
    assert machine.status_of(f"command -v raftberry || test -e {INSTALLED}") != 0
    machine.sh("apt-get", "purge", "-y", "-q", "raftberry")
    assert machine.status_of("test -e /var/lib/raftberry || test -e /etc/raftberry") != 0
    assert machine.status_of("getent passwd raftberry") != 0
    left = machine.sh(
        "sh",
        "-c",
        "find / -xdev -name '*raftberry*' | grep -vE '^/(proc|sys|srv)|apt|journal'",
        is_checked=False,
    )
    assert left.strip() == "", left
    print("removed: data kept; purged: data, configuration and user gone")


def is_complete(house: House, name: str) -> bool:
    try:
        ask_sensor(house.devices["sensor"], f"check {endpoint(house, name)}")
    except AssertionError:
        return False
    return True
