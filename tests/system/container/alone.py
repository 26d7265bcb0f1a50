"""The image by itself: its users, its login, its networks, its health, and a restore. Run by script/check container."""

from __future__ import annotations

import json
import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.system.commands import run
from tests.system.container.podman import AS_IN_COMPOSE, ON_HOST_NETWORK, READ_ONLY, Container
from tests.system.house.house import House
from tests.system.house.machines import NETWORK, curl, token_in, wait_until

pytestmark = pytest.mark.timeout(900)

NAS: Final = f"{NETWORK}.1"
SHARED_ADDRESS: Final = f"{NETWORK}.50"
LINK: Final = re.compile(r"(https://[^/\s]+)/#\S*login=(\S+)")
FOREIGN_ADVICE: Final = re.compile("systemctl|journalctl")


@pytest.fixture
def house() -> Iterator[House]:
    with House("container/alone", ["nas", "pc", "phone"]) as house:
        yield house


@pytest.fixture
def nas(house: House) -> Container:
    """A container whose volume belongs to root, as does that of `pc`."""
    return Container(house, "nas")


@pytest.fixture
def pc(house: House) -> Container:
    return Container(house, "pc")


def phone(url: str, *options: str) -> str:
    return curl("phone", url, "--insecure", "--compressed", *options, is_checked=False)


def log_in(origin: str, secret: str) -> None:
    headers = ("-H", "content-type: application/json", "-H", f"x-raftberry-page-key: {'7' * 64}")
    assert phone(f"{origin}/api/v1/session", *headers, "--data", json.dumps({"link": secret}))


def process(container: Container, command: str) -> tuple[int, int, int]:
    """Return the id, the user and the capabilities of the container's first process with this text in its command."""
    namespace = Path(f"/proc/{container.state()['Pid']}/ns/pid").readlink()
    for found in map(int, run("pgrep", "--full", command).split()):
        if Path(f"/proc/{found}/ns/pid").readlink() == namespace:
            status = dict(
                line.split(":", 1) for line in Path(f"/proc/{found}/status").read_text().splitlines()
            )
            return found, int(status["Uid"].split()[1]), int(status["CapPrm"], 16)
    raise AssertionError(f"no process has {command}")


def test_it_founds_a_cluster_holds_the_address_and_prints_a_link_until_one_is_used(nas: Container) -> None:
    nas.volume.chmod(0o700)
    nas.create((*AS_IN_COMPOSE, *READ_ONLY))
    assert len(LINK.findall(nas.await_log())) == 1
    assert process(nas, "appliance serve")[1:] == (7440, 0)
    nas.sh("raftberry", "address", "set", SHARED_ADDRESS)
    wait_until("the shared address answers", lambda: phone(f"https://{SHARED_ADDRESS}:7442/healthz"))
    assert process(nas, "set-address")[1:] == (7441, 0x3000)

    assert nas.stop() == 0
    assert "stopping name=nas" in nas.log()
    assert SHARED_ADDRESS not in run("ip", "-n", "nas", "address")
    nas.start()
    _, (_, secret) = LINK.findall(nas.await_log(count=2))
    log_in(f"https://{NAS}:7442", secret)

    nas.create(ON_HOST_NETWORK)
    assert not LINK.search(nas.await_log())
    wait_until(
        "it names what it lacks", lambda: "NET_ADMIN" in nas.sh("raftberry", "address", is_checked=False)
    )
    nas.sh("raftberry", "write", "kitchen", "temperature", "21.5")
    assert nas.is_healthy()

    said = [nas.log(), phone(f"https://{NAS}:7442/api/v1/session")]
    for line in (
        "status",
        "doctor --all",
        "address",
        "auto-backup",
        "mqtt broker on",
        "mqtt user add --help",
    ):
        said.append(nas.sh("raftberry", *line.split(), is_checked=False))
    assert "docker exec -it raftberry raftberry login" in said[0]
    assert "docker exec -it raftberry raftberry" in said[1]
    page = re.search(r"(\S+) in the container", nas.sh("raftberry", "wired", is_checked=False))
    assert page
    assert "DS18B20" in nas.sh("cat", page[1])
    assert "leader" in nas.sh("sudo", "raftberry", "status")
    assert [text for text in said if FOREIGN_ADVICE.search(text)] == []
    assert "ends with this container" in nas.sh(
        "raftberry", "auto-backup", "on", "/media/b", is_checked=False
    )


def test_two_containers_on_bridges_form_a_cluster_by_published_ports(nas: Container, pc: Container) -> None:
    published = ("--network", "bridge", "--publish", "7440-7442:7440-7442")
    os.chown(nas.volume, 1026, 100)
    (nas.volume / "@eaDir").mkdir()
    nas.create(published, RAFTBERRY_HOST=NAS)
    ((origin, secret),) = LINK.findall(nas.await_log())
    assert origin == f"https://{NAS}:7442"
    log_in(origin, secret)
    assert process(nas, "appliance serve")[1:] == (1026, 0)

    os.chown(pc.volume, 1000, 1000)
    locked_down = (*published, "--user", "1000:1000", "--cap-drop", "ALL", *READ_ONLY)
    line = nas.sh("raftberry", "invite").strip()
    wrong = line[:-8] + line[-8:][::-1]
    pc.create(locked_down, RAFTBERRY_HOST=f"{NETWORK}.2", RAFTBERRY_JOIN=wrong)
    assert not LINK.search(pc.await_log("this node has not joined"))
    wait_until("a node that has not joined is ill", lambda: not pc.is_healthy())
    pc.create(locked_down, RAFTBERRY_HOST=f"{NETWORK}.2", RAFTBERRY_JOIN=line)
    assert not LINK.search(pc.await_log())
    members = json.loads(pc.sh("raftberry", "members", "-o", "json"))
    assert {one["peer_address"] for one in members} == {f"{NAS}:7441", f"{NETWORK}.2:7441"}
    pc.sh("raftberry", "write", "kitchen", "temperature", "21.5")
    assert "21.5" in nas.sh("raftberry", "latest")


def test_auto_forward_sends_with_tls_and_a_typed_token_also_from_a_new_container(
    nas: Container, pc: Container
) -> None:
    for container in (nas, pc):
        container.create((*AS_IN_COMPOSE, *READ_ONLY))
        container.await_log()
    token = token_in(nas.sh("raftberry", "token", "create", "site", "--write", "*"))
    (pc.volume / "ca.pem").write_text(nas.sh("raftberry", "token", "ca"))
    pc.sh("raftberry", "write", "kitchen", "temperature", "21.5")
    on = (
        "auto-forward",
        "on",
        f"https://{NAS}:7442/write",
        "--tag",
        "site=a",
        "--receiver-ca",
        "/data/ca.pem",
    )
    assert token not in pc.type_secret("raftberry", *on, prompt="Token:", secret=token)
    wait_until("the stored reading arrives", lambda: "kitchen/site=a" in nas.sh("raftberry", "latest"))
    assert process(pc, "forward-for-node")[1:] == (7440, 0)
    assert token not in pc.log()

    assert pc.stop() == 0
    (pc.volume / "ca.pem").unlink()
    pc.create((*AS_IN_COMPOSE, *READ_ONLY))
    pc.await_log()
    pc.sh("raftberry", "write", "cellar", "temperature", "12")
    wait_until("a new reading arrives", lambda: "cellar/site=a" in nas.sh("raftberry", "latest"))
    assert pc.is_healthy()


def test_a_stalled_commit_fails_the_health_check_and_a_node_that_hangs_is_restarted(nas: Container) -> None:
    nas.create(RAFTBERRY_FAILPOINT="journal.before_commit:stall:/data/stall")
    nas.await_log()
    assert nas.is_healthy()
    (nas.volume / "stall").write_text("10")
    nas.sh("raftberry", "write", "kitchen", "temperature", "21.5", "--timeout", "1s", is_checked=False)
    wait_until("the health check fails", lambda: not nas.is_healthy())
    assert "the disk does not answer" in nas.sh("raftberry-container", "health", is_checked=False)
    assert phone(f"https://{NAS}:7442/healthz") == "ok\n"
    (nas.volume / "stall").unlink()
    nas.sh("raftberry", "write", "kitchen", "temperature", "22.5", "--timeout", "1m")

    os.kill(process(nas, "appliance serve")[0], signal.SIGSTOP)
    assert "the watchdog ends the node" in nas.await_log("the node has ended, and starts again")
    wait_until("the new process is well", nas.is_healthy)
    assert "22.5" in nas.sh("raftberry", "latest")


def test_the_hosts_backup_is_restored_at_a_terminal_and_in_a_container_of_its_own(
    nas: Container, pc: Container, tmp_path: Path
) -> None:
    nas.create((*AS_IN_COMPOSE, *READ_ONLY))
    nas.await_log()
    nas.sh("raftberry", "write", "kitchen", "temperature", "21.5")
    nas.on_host(tmp_path, "backup", "home.backup")
    assert json.loads(nas.on_host(tmp_path, "auto-backup", "-o", "json"))["last"]
    nas.on_host(tmp_path, "export", "home.csv")
    nas.on_host(tmp_path, "import", "home.csv", "--prefix", "copied-")
    assert "copied-kitchen" in nas.sh("raftberry", "latest")
    assert not list(nas.volume.glob("home.*"))
    nas.sh("raftberry", "write", "kitchen", "temperature", "30")
    assert LINK.search(nas.on_host(tmp_path, "restore", "home.backup", answer="y"))
    assert "21.5" in nas.sh("raftberry", "latest")
    nas.stop()
    assert "cluster_id" in nas.once("recover", "--force-new-cluster", "--yes", "-o", "json")

    pc.once("restore", "/home.backup", options=("--volume", f"{tmp_path}/home.backup:/home.backup"))
    for container in (nas, pc):
        container.create(AS_IN_COMPOSE)
        assert LINK.search(container.await_log())
        assert "21.5" in container.sh("raftberry", "latest")


def test_a_wrong_option_ends_the_container_with_its_reason(nas: Container) -> None:
    nas.create(RAFTBERRY_LOG__LEVEL="loud")
    assert nas.podman("wait", nas.name).strip() == "2"
    assert "log.level" in nas.log()
