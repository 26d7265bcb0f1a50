"""The checks of `doctor`, each with a good and a bad machine."""

from __future__ import annotations

import os
import socket
from pathlib import Path
from types import SimpleNamespace

import pytest

from appliance.cli.machine import support_bundle
from appliance.cli.machine.doctor import check_peer
from appliance.cli.machine.support_bundle import log_gap, without_secrets
from appliance.host import checkup
from appliance.host.checkup import Finding, Harm
from appliance.limits import CLOCK_EARLIEST_UNIX_NANO
from appliance.storage.lmdb_environment import create_environment

MOUNTS = """\
1 0 179:2 / / rw - ext4 /dev/root rw
2 1 0:20 / /run rw shared:5 - tmpfs tmpfs rw
3 1 0:21 / /mnt/my\\040nas rw - cifs //nas/share rw
"""


@pytest.mark.parametrize(
    ("place", "harm", "words"),
    [
        ("/var/lib/raftberry", Harm.NONE, "is on ext4, mounted at /"),
        ("/run/raftberry", Harm.LOSES_DATA, "is on tmpfs, mounted at /run"),
        ("/mnt/my nas/data", Harm.LOSES_DATA, "is on cifs, mounted at /mnt/my nas"),
        ("/running", Harm.NONE, "is on ext4"),
    ],
)
def test_the_filesystem_is_that_of_the_nearest_mount(
    place: str, harm: Harm, words: str, tmp_path: Path
) -> None:
    (tmp_path / "proc/self").mkdir(parents=True)
    (tmp_path / "proc/self/mountinfo").write_text(MOUNTS)
    finding = checkup.check_filesystem(Path(place), tmp_path)
    assert finding.harm is harm
    assert words in finding.found


@pytest.mark.parametrize(
    ("kind", "harm", "reason"),
    [
        ("ext4", Harm.NONE, ""),
        ("xfs", Harm.NONE, ""),
        ("btrfs", Harm.SLOWS, "the disk's wear"),
        ("zfs", Harm.SLOWS, "the disk's wear"),
        ("fuse.mergerfs", Harm.LOSES_DATA, "it may lose synced writes"),
        ("not-invented-yet", Harm.SLOWS, "the disk's wear"),
    ],
)
def test_only_ext4_and_xfs_pass(kind: str, harm: Harm, reason: str, tmp_path: Path) -> None:
    (tmp_path / "proc/self").mkdir(parents=True)
    (tmp_path / "proc/self/mountinfo").write_text(f"1 0 0:30 / / rw - {kind} disk rw\n")
    finding = checkup.check_filesystem(Path("/data"), tmp_path)
    assert (finding.harm, finding.advice.startswith(reason)) == (harm, True)
    assert finding.advice.endswith("use ext4 or XFS") == bool(reason)


@pytest.mark.parametrize(
    ("latencies_s", "harm"), [([0.001, 0.4], Harm.NONE), ([0.05, 0.06], Harm.SLOWS), ([0.5, 0.5], Harm.STOPS)]
)
def test_a_slow_disk_is_told_from_a_bad_one_by_its_median(
    latencies_s: list[float], harm: Harm, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(checkup, "sync_latencies_s", lambda *_, **__: [*latencies_s[:1] * 10, *latencies_s])
    assert checkup.check_sync(tmp_path).harm is harm


def test_the_real_disk_is_timed_and_left_as_it_was(tmp_path: Path) -> None:
    assert "median" in checkup.check_sync(tmp_path).found
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("now", "synchronised", "harm"),
    [
        (CLOCK_EARLIEST_UNIX_NANO, True, Harm.NONE),
        (CLOCK_EARLIEST_UNIX_NANO, False, Harm.SLOWS),
        (CLOCK_EARLIEST_UNIX_NANO, None, Harm.UNKNOWN),
        (CLOCK_EARLIEST_UNIX_NANO - 1, True, Harm.STOPS),
    ],
)
def test_a_clock_that_was_never_set_is_worse_than_an_unsynchronised_one(
    now: int, synchronised: bool | None, harm: Harm
) -> None:
    assert checkup.check_clock(now, synchronised).harm is harm


def test_the_advice_for_an_unsynchronised_clock_says_what_it_costs() -> None:
    advice = checkup.check_clock(CLOCK_EARLIEST_UNIX_NANO, False).advice
    assert "retention is held back" not in advice
    assert "readings may get wrong times" in advice


def test_a_store_with_larger_pages_is_found_in_its_file(tmp_path: Path) -> None:
    """The result does not depend on the kernel's page size."""
    assert checkup.check_pages(tmp_path / "none").harm is Harm.NONE
    create_environment(tmp_path / "journal", map_bytes=1 << 24).close()
    assert checkup.check_pages(tmp_path).harm is Harm.NONE
    create_environment(tmp_path / "store.1", map_bytes=1 << 24, page_bytes=16_384).close()
    finding = checkup.check_pages(tmp_path)
    assert finding.harm is Harm.SLOWS
    assert finding.found == "store.1/data.mdb has pages of 16 KiB"
    (tmp_path / "journal/data.mdb").write_bytes(b"")
    assert checkup.check_pages(tmp_path).harm is Harm.UNKNOWN


def test_a_data_directory_that_others_can_read_is_found(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    finding = checkup.check_owner(tmp_path)
    assert (finding.harm, finding.advice[-len(str(tmp_path)) :]) == (Harm.LOSES_DATA, str(tmp_path))
    tmp_path.chmod(0o700)
    assert checkup.check_owner(tmp_path).harm is Harm.NONE


def test_every_harmful_finding_has_advice(tmp_path: Path) -> None:
    findings = list(checkup.check_machine(tmp_path / "not" / "there"))
    assert [one for one in findings if one.harm is not Harm.NONE and not one.advice] == list[Finding]()
    assert {one.what for one in findings} >= {"filesystem", "disk", "space", "memory", "clock", "page size"}


@pytest.mark.parametrize(("disabled", "harm"), [(0, Harm.SLOWS), (1, Harm.NONE), (None, Harm.UNKNOWN)])
def test_connected_wifi_that_saves_power_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, disabled: int | None, harm: Harm
) -> None:
    def ioctl(_socket: object, number: int, request: bytes) -> bytes:
        assert (number, request) == (0x8B2D, b"wlan0".ljust(32, b"\0"))
        if disabled is None:
            raise OSError("no wireless extensions")
        return request[:21] + bytes([disabled]) + request[22:]

    for name, state in (("eth0", "up"), ("wlan0", "up"), ("wlan1", "down")):
        folder = tmp_path / "sys/class/net" / name
        (folder / ("phy80211" if name.startswith("w") else "queues")).mkdir(parents=True)
        (folder / "operstate").write_text(f"{state}\n")
    (tmp_path / "proc").mkdir()
    (tmp_path / "proc/mounts").touch()
    monkeypatch.setattr("appliance.host.wifi.fcntl.ioctl", ioctl)
    (finding,) = (one for one in checkup.check_machine(tmp_path, root=tmp_path) if one.what == "wi-fi")
    assert finding.harm is harm
    assert ("wifi.powersave=2" in finding.advice) == (harm is Harm.SLOWS)


def test_a_peer_that_does_not_answer_is_named_with_its_address() -> None:
    assert check_peer("copy", "127.0.0.1:1", is_voter=False).harm > Harm.STOPS
    finding = check_peer("pi-2", "127.0.0.1:1")
    assert finding.harm is Harm.STOPS
    assert "pi-2 at 127.0.0.1:1" in finding.found


def test_the_look_up_of_a_name_is_no_delay_of_the_network(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = 0.0
    look_up = socket.getaddrinfo

    def look_up_slowly(host, *arguments, **options):
        nonlocal now_s
        now_s += host == "pi-2.local"
        return look_up("127.0.0.1", *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", look_up_slowly)
    monkeypatch.setattr("appliance.cli.machine.doctor.time", SimpleNamespace(perf_counter=lambda: now_s))
    with socket.create_server(("127.0.0.1", 0)) as peer:
        assert check_peer("pi-2", f"pi-2.local:{peer.getsockname()[1]}").harm is Harm.NONE


def test_a_port_that_another_program_holds_is_named_with_it() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        port = listening.getsockname()[1]
        held = checkup.check_port("web", port, is_served=False)
        assert held.harm is Harm.STOPS
        assert f"process {os.getpid()}) listens" in held.found
        assert "web.address" in held.advice
        assert checkup.check_port("web", port, is_served=True).harm is Harm.NONE
    assert checkup.check_port("web", port, is_served=False).harm is Harm.NONE
    assert checkup.check_port("web", port, is_served=True).harm is Harm.UNKNOWN


@pytest.mark.parametrize(
    ("days", "harm", "words"),
    [
        (1_000, Harm.NONE, "is valid"),
        (29, Harm.STOPS, "ends in 29"),
        (-2, Harm.STOPS, "ended 2"),
    ],
)
def test_a_certificate_that_was_not_renewed_is_found(days: int, harm: Harm, words: str) -> None:
    finding = checkup.check_certificate(1 + days * checkup.DAY_NS, 1)
    assert finding.harm is harm
    assert words in finding.found


def test_a_partial_key_in_a_log_is_removed_and_a_checksum_is_kept() -> None:
    line, checksum = "Mx" * 32, "0f" * 32
    text = f"{line}\nMxMx=\n-----END PRIVATE KEY-----\nauthorization: bearer abc\nraftberry_session=a-b_c\n{checksum}"
    cleaned = "[removed]\n[removed]\nauthorization: [removed]\n[removed]\n"
    assert without_secrets(text) == cleaned + checksum


def test_no_token_or_key_goes_into_a_bundle() -> None:
    text = (
        "token=rbt1_AAAAAAAAAAAAAAAAAAAAAAbCdEf-_9 Authorization: Bearer abc.def join pi rbj1_BBBBBBBB\n"
        "-----BEGIN EC PRIVATE KEY-----\nMHcCAQEE\n-----END EC PRIVATE KEY-----\nkept"
    )
    cleaned = without_secrets(text)
    assert cleaned == "token=[removed] Authorization: [removed] join pi [removed]\n[removed]\nkept"


def test_a_journal_in_memory_is_named_as_a_gap_in_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(support_bundle, "RUNTIME_JOURNALS", tmp_path)
    (tmp_path / f"{'5' * 32}.other-namespace").mkdir()
    assert log_gap() == ""
    (tmp_path / ("5" * 32)).mkdir()
    assert "nothing from before its last start or power cut" in log_gap()
