"""The identity and the address of a node in a container."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from appliance.host import container
from appliance.host.machine_id import advertised_host, machine_id, present_host


@pytest.fixture
def volume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "volume").mkdir()
    monkeypatch.setenv(container.VOLUME_VARIABLE, str(tmp_path / "volume"))
    return tmp_path / "volume"


def write(root: Path, name: str, text: str) -> None:
    (root / name).parent.mkdir(parents=True, exist_ok=True)
    (root / name).write_text(text)


def test_a_new_container_on_the_same_volume_is_the_same_machine(volume: Path, tmp_path: Path) -> None:
    before = machine_id(tmp_path)
    write(tmp_path, "etc/machine-id", "1" * 32)
    write(volume, "raftberry/identity", "")
    volume.chmod(0o700)
    assert machine_id(tmp_path) == before
    assert before.system


def test_a_container_is_not_known_by_its_board(volume: Path, tmp_path: Path) -> None:
    """A copy of the volume may run on the same board."""
    write(tmp_path, "proc/cpuinfo", "Serial\t\t: 10000000aaaaaaaa\n")
    write(tmp_path, "proc/device-tree/serial-number", "10000000aaaaaaaa\0")
    assert machine_id(tmp_path).board == ""


@pytest.mark.parametrize("has_birth", [True, False])
def test_a_copy_of_the_volume_is_another_machine(
    volume: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_birth: bool
) -> None:
    if not has_birth:
        monkeypatch.setattr(container, "_birth_ns", lambda _: 0)
    before = machine_id(tmp_path)
    shutil.copytree(volume.rename(tmp_path / "original"), volume)
    assert machine_id(tmp_path) != before


def test_the_same_volume_in_another_board_is_another_machine(volume: Path, tmp_path: Path) -> None:
    write(tmp_path, "proc/cpuinfo", "Revision\t: c03111\nSerial\t\t: 10000000aaaaaaaa\n")
    before = machine_id(tmp_path)
    write(tmp_path, "proc/cpuinfo", "Revision\t: c03111\nSerial\t\t: 10000000bbbbbbbb\n")
    assert machine_id(tmp_path) != before


def test_the_id_of_the_file_system_counts_unless_it_is_the_number_of_the_device(
    volume: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def identity_with(file_system: int) -> list[str]:
        monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_fsid=file_system))
        return container.volume_identity(volume, "")

    assert identity_with(1 << 40) != identity_with(1 << 41)
    assert identity_with(volume.stat().st_dev)[2] == ""


@pytest.mark.usefixtures("volume")
def test_the_host_of_published_ports_is_advertised_by_a_node_that_is_open(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv(container.HOST_VARIABLE, "192.0.2.7")
    assert (advertised_host(), present_host("172.17.0.2"), present_host("")) == ("192.0.2.7", "192.0.2.7", "")
    monkeypatch.delenv(container.VOLUME_VARIABLE)
    assert present_host("172.17.0.2") == "172.17.0.2"
