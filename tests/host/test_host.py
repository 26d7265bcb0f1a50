"""The identity of this machine, and its notifications to systemd."""

from __future__ import annotations

import math
import socket
from pathlib import Path

import pytest

from appliance.host import machine_id as machine
from appliance.host import notify
from appliance.host.machine_id import board_serial, machine_id, present_host
from appliance.host.notify import Notifier, from_environment
from appliance.host.sensors import read_sensors
from appliance.model import MachineId
from tests.host.roots import make_root


def test_the_same_card_in_another_board_is_another_machine(tmp_path: Path) -> None:
    one = make_root(tmp_path / "one", machine="abc", serial="10000000aaaa")
    other = make_root(tmp_path / "other", machine="abc", serial="10000000bbbb")
    assert machine_id(one) == machine_id(one) != machine_id(other)
    assert board_serial(one) == "10000000aaaa"
    assert machine_id(one).board != machine_id(other).board


def test_a_new_root_changes_the_system_but_not_the_board(tmp_path: Path) -> None:
    one = machine_id(make_root(tmp_path / "one", machine="abc", serial="10000000aaaa"))
    other = machine_id(make_root(tmp_path / "other", machine="def", serial="10000000aaaa"))
    assert one.system != other.system
    assert one.board == other.board != ""


def test_two_system_containers_on_one_board_are_two_machines(tmp_path: Path) -> None:
    """LXC shows the host's serial number, and gives a container's copy a new machine id."""
    roots = [make_root(tmp_path / name, machine=name, serial="10000000aaaa") for name in ("abc", "def")]
    for root in roots:
        (root / "run/systemd").mkdir(parents=True)
        (root / "run/systemd/container").write_text("lxc\n")
    original, copy = map(machine_id, roots)
    assert original.system != copy.system
    assert original.board == copy.board == ""


@pytest.mark.parametrize(
    "serial", ["", "0", "0000000000000000", "1000000000000000", "ffffffff", "1234567890", "0123456789ABCDEF", "Unknown"]
)  # fmt: skip
def test_a_placeholder_is_no_serial_number(tmp_path: Path, serial: str) -> None:
    assert machine_id(make_root(tmp_path, machine="abc", serial=serial)).board == ""


@pytest.mark.parametrize(
    ("serial", "system"),
    [
        ("10000000aaaa", "df4f59219ea07eb3de3be5cc783da346"),
        ("0000000000000000", "422c92471c3197311bb3ffbc7f5e17ac"),
        ("", "fd79fb5f1eb05eb805f2078a7a42f75a"),
    ],
)
def test_the_system_has_the_hash_that_earlier_releases_compare(
    tmp_path: Path, serial: str, system: str
) -> None:
    assert machine_id(make_root(tmp_path, machine="abc", serial=serial)).system == system


def test_a_renamed_machine_is_advertised_by_its_new_name(monkeypatch: pytest.MonkeyPatch) -> None:
    names = {"pi-1.local": "192.168.1.9", "alias.local": "192.168.1.9", "raspberrypi.local": "192.168.1.77"}

    def look_up(name: str, *_: object, **__: object) -> list[tuple[object, ...]]:
        if name not in names:
            raise OSError("no such name")
        return [(2, 1, 6, "", (names[name], 0))]

    monkeypatch.setattr(machine.socket, "getaddrinfo", look_up)
    monkeypatch.setattr(machine.socket, "gethostname", lambda: "pi-1")
    monkeypatch.setattr(machine, "primary_address", lambda: "192.168.1.9")
    # By now another new Pi has the old name.
    assert present_host("raspberrypi.local") == "pi-1.local"
    for host in ("pi-1.local", "alias.local", "pi-1.example.org", "192.168.1.5", ""):
        assert present_host(host) == host
    del names["pi-1.local"]
    assert present_host("raspberrypi.local") == "192.168.1.9"


def test_a_machine_without_identity_has_an_empty_one(tmp_path: Path) -> None:
    assert machine_id(make_root(tmp_path / "a")) == MachineId("")
    assert machine_id(make_root(tmp_path / "b", machine="uninitialized")) == MachineId("")


def test_the_machine_id_itself_is_not_shown(tmp_path: Path) -> None:
    secret = "0123456789abcdef0123456789abcdef"
    assert secret not in repr(machine_id(make_root(tmp_path / "a", machine=secret, serial=secret)))


def test_sensors_are_finite_numbers_under_plain_names() -> None:
    values = read_sensors()
    assert {
        "load_1m",
        "memory_used_percent",
        "disk_used_percent",
        "network_sent_bytes_total",
    } <= values.keys()
    assert all(type(value) is float and math.isfinite(value) for value in values.values())


def test_without_systemd_the_notifier_does_nothing() -> None:
    notifier = from_environment({})
    notifier.ready("serving")
    assert not notifier.is_active


@pytest.mark.parametrize("has_bindings", [pytest.param(True, marks=pytest.mark.slow), False])
@pytest.mark.parametrize("prefix", ["", "@"])
def test_notifications_reach_a_real_socket(tmp_path, monkeypatch, has_bindings, prefix):
    if has_bindings:
        assert notify.daemon is not None
    else:
        monkeypatch.setattr(notify, "daemon", None)
    address = f"{prefix}{tmp_path}/notify"
    monkeypatch.setenv("NOTIFY_SOCKET", address)
    monkeypatch.setenv("WATCHDOG_USEC", "30000000")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as service_manager:
        service_manager.bind(address.replace("@", "\0"))
        notifier = from_environment()
        notifier.ready("follower of küche")
        notifier.alive()
        notifier.stopping("handing over")
        received = [service_manager.recv(1_000, socket.MSG_DONTWAIT).decode() for _ in range(3)]
    assert received == ["READY=1\nSTATUS=follower of küche", "WATCHDOG=1", "STOPPING=1\nSTATUS=handing over"]
    assert notifier.watchdog_us == 30_000_000


def test_a_notification_that_fails_does_not_fail_the_node() -> None:
    tried = []

    def send(state: str) -> None:
        tried.append(state)
        raise ConnectionRefusedError(111, "Connection refused")

    notifier = Notifier(send)
    notifier.ready("serving")
    notifier.alive()
    assert tried == ["READY=1\nSTATUS=serving", "WATCHDOG=1"]
