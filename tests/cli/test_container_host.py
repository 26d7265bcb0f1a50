"""The script for a container's host, with the real commands behind a stand-in for `docker`."""

from __future__ import annotations

import json
import os
import stat
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Final

import click
import pytest

from appliance.cli.main import cli
from appliance.host import container
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode
from tests.tools.importer.recorder import HOUR, Recorder

SCRIPT: Final = Path(__file__).resolve().parents[2] / "packaging/container/raftberry"

ENGINE: Final = """#!/bin/sh
export "${3#--env=}"
shift 4
printf '%s\\n' "$*" >>"$RAFTBERRY_VOLUME/../calls"
cd "$RAFTBERRY_VOLUME" && exec "$@"
"""
"""`docker exec -i --env=… raftberry`. Its commands run in the volume, so they find no relative path of the host."""


class Host:
    def __init__(self, root: Path, node: ServedNode) -> None:
        self.home, self.volume, self._tools = (root / name for name in ("home", "volume", "bin"))
        for folder in (self.home, self.volume, self._tools):
            folder.mkdir()
        self.install("docker", ENGINE)
        self._calls = root / "calls"
        self._environment = {
            "PATH": f"{self._tools}:{Path(sys.executable).parent}:{os.defpath}",
            "OPENBLAS_NUM_THREADS": "1",
            "RAFTBERRY_ENDPOINTS": node.address,
            container.VOLUME_VARIABLE: str(self.volume),
        }

    def install(self, name: str, script: str) -> None:
        (self._tools / name).write_text(script)
        (self._tools / name).chmod(0o755)

    def type(self, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [SCRIPT, *words],
            cwd=self.home,
            env=self._environment | variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            umask=0o022,
            check=False,
        )

    @property
    def calls(self) -> list[str]:
        return self._calls.read_text().splitlines()


@pytest.fixture
def host(tmp_path: Path, node: ServedNode) -> Host:
    node.store("kitchen", "temperature", {10**18: 21.5})
    return Host(tmp_path, node)


def last_backup_ns(node: ServedNode) -> int:
    return node.node.state.settings.last_backup.time_unix_nano


@pytest.mark.slow
def test_a_backup_is_written_to_the_host_counts_and_is_restored_from_there(
    host: Host, node: ServedNode
) -> None:
    done = host.type("backup", "-o", "json", "my home.backup")
    file = host.home / "my home.backup"
    assert (done.returncode, done.stderr) == (0, "")
    shown = json.loads(done.stdout)
    assert (shown["file"], shown["size_bytes"]) == (file.name, file.stat().st_size)
    assert (list(host.home.iterdir()), list(host.volume.iterdir())) == ([file], [])
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert last_backup_ns(node)

    restored = host.type("restore", "--data", "new", "--name", "nas", file.name)
    assert "readings: 1" in restored.stdout, restored.stderr
    assert not Path(host.calls[-1].removeprefix("rm -rf ")).exists()


QUIET_ALARM: Final = ("alarm", "set", "hot", "kitchen/temperature", "--above", "30", "--quiet", "22:00-07:00")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("link", "on_host", "in_container", "zone"),
    [
        ("../usr/share/zoneinfo/America/Los_Angeles", "", "", "America/Los_Angeles"),
        ("/usr/share/zoneinfo/posix/Asia/Tokyo", ":/etc/localtime", "", "Asia/Tokyo"),
        ("/usr/share/zoneinfo/Etc/UTC", "", "Europe/Rome", "Europe/Rome"),
        ("/usr/share/zoneinfo/Etc/UTC", "Asia/Tokyo", "Europe/Rome", "Asia/Tokyo"),
    ],
)
def test_quiet_hours_are_in_the_hosts_zone_unless_the_owner_has_set_one(
    host: Host, link: str, on_host: str, in_container: str, zone: str
) -> None:
    host.install("readlink", f"#!/bin/sh\necho {link}")
    host.install("docker", ENGINE.replace("export", f"export TZ={in_container}"))
    done = host.type(*QUIET_ALARM, TZ=on_host)
    assert done.returncode == 0, done.stderr
    assert f"22:00-07:00 {zone}" in host.type("alarm", "list", "-o", "json").stdout


@pytest.mark.slow
def test_a_hosts_zone_without_a_name_serves_tables_and_alarms(host: Host) -> None:
    host.install("readlink", "#!/bin/sh\nexit 1")
    host.install("tail", "#!/bin/sh\necho PST8PDT,M3.2.0,M11.1.0")
    assert host.type(*QUIET_ALARM).returncode == 0
    assert "22:00-07:00 America/Los_Angeles" in host.type("alarm", "list", "-o", "json").stdout
    shown = host.type("query", "kitchen", "temperature", "--since", "2001-01-01", "-o", "table")
    assert "2001-09-08 18:46:40" in shown.stdout, shown


@pytest.mark.long
def test_an_export_is_written_to_the_host_and_imported_from_there(host: Host, node: ServedNode) -> None:
    assert host.type("export", "--sensor", "kitchen", "cellar.csv", "--metric", "temperature").returncode == 0
    assert stat.S_IMODE((host.home / "cellar.csv").stat().st_mode) == 0o644
    done = host.type("import", "--metric", "humidity", "cellar.csv")
    assert done.returncode == 0, done.stderr
    assert node.series["cellar", "humidity"] == {10**18: 21.5}
    assert "kitchen,temperature,21.5" in host.type("export", "-").stdout
    assert not (host.home / "-").exists()
    assert list(host.volume.iterdir()) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "is_kept"), [("", False), ("timestamp,value\n", False), ("RAFTBERRYBACKUP\n\0", True)]
)
def test_an_export_keeps_a_backup_on_the_host(host: Host, old: str, is_kept: bool) -> None:
    host.install("raftberry", "#!/bin/sh\necho new")
    (host.home / "file").write_bytes(old.encode())
    (host.home / "file.1").write_text("taken")
    assert host.type("export", "file").returncode == 0
    found = {file.name: file.read_bytes().decode() for file in host.home.iterdir()}
    assert found == {"file": "new\n", "file.1": "taken"} | ({"file.2": old} if is_kept else {})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "broken", "status"),
    [
        pytest.param(("backup",), "cat", 1, marks=pytest.mark.long),
        (("backup",), "sync", 1),
        (("export", "--sensor", "none"), "", 4),
    ],
)
def test_a_failure_on_either_side_leaves_the_old_file_and_records_nothing(
    host: Host, node: ServedNode, words: tuple[str, ...], broken: str, status: int
) -> None:
    if broken:
        host.install(broken, "#!/bin/sh\nexit 1")
    (host.home / "file").write_text("old")
    assert host.type(*words, "file").returncode == status
    assert [file.read_text() for file in host.home.iterdir()] == ["old"]
    assert not last_backup_ns(node)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["backup", "export", "import", "restore"])
def test_no_value_of_an_option_is_taken_for_a_file(host: Host, raftberry: Raftberry, name: str) -> None:
    (host.volume / "help").write_text(raftberry(name, "--help").out)
    host.install("raftberry", '#!/bin/sh\n[ "$2" != --help ] || cat help')
    (host.home / "value").touch()
    command = cli.get_command(click.Context(cli), name)
    assert command is not None
    words = [
        word
        for option in command.params
        if isinstance(option, click.Option) and not option.hidden
        for spelling in option.opts
        for word in ([spelling] if option.is_flag else [spelling, "value"])
    ]
    assert host.type(name, *words, "/only/in/the/container").returncode == 0
    assert host.calls[1:] == [" ".join(["raftberry", name, *words, "/only/in/the/container"])]


def test_a_backup_into_the_volume_gets_a_warning_and_does_not_count(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(container.VOLUME_VARIABLE, str(tmp_path))
    result = raftberry("backup", str(tmp_path / "home.backup"))
    assert (result.status, "is deleted with them" in result.err, last_backup_ns(node)) == (0, True, 0)


def test_a_link_to_a_running_database_is_imported_with_its_newest_states(
    host: Host, node: ServedNode
) -> None:
    recorder = Recorder(host.home / "home-assistant_v2.db")
    with closing(recorder.database):
        recorder.add("sensor.a", "1", HOUR)
        recorder.database.execute("PRAGMA journal_mode = WAL")
        recorder.add("sensor.a", "2", HOUR + 1)
        (host.home / "link.db").symlink_to(recorder.path)
        result = host.type("import", "link.db")
    assert list(node.series["sensor.a", "value"].values()) == [1.0, 2.0], result.stderr


def test_a_receivers_token_reaches_the_container_by_its_name_only(host: Host) -> None:
    host.install("docker", '#!/bin/sh\necho "$@"\n')
    words = host.type("auto-forward", "on", "https://big/write", INFLUX_TOKEN="hush").stdout.split()
    assert words[3:] == [
        "--env=INFLUX_TOKEN",
        "raftberry",
        "raftberry",
        "auto-forward",
        "on",
        "https://big/write",
    ]
