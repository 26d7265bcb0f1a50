"""recover and restore at a terminal: they ask, and stop and start the service only if it uses their directory."""

from __future__ import annotations

import io
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec import Struct, field

from appliance.cli.cluster import backup, login, own_service
from appliance.cli.cluster.old_members import OldMembers
from appliance.cli.main import EXIT_CONFLICT, EXIT_INTERRUPTED, EXIT_USAGE, run
from appliance.config.load import load
from appliance.host import service
from appliance.security.keyring import Keyring
from appliance.storage.identity import IDENTITY_FILE, decode_identity, stored_identity
from raftberry.v1 import cluster_pb2
from tests.cli.cluster.superseded import members
from tests.node.recovery.backups import a_backup, a_state
from tests.node.recovery.founders import OLD, make_founder

pytestmark = pytest.mark.slow

PEERS = [cluster_pb2.Peer(name=name) for name in "abc"]


class Machine(Struct, dict=True):
    """A machine whose service runs on the directory of one of three nodes."""

    data: Path
    file: Path
    patch: pytest.MonkeyPatch
    state: str = "active"
    statuses: list[cluster_pb2.GetStatusResponse] = field(default_factory=list)
    """The service's answers, in order. After them it does not answer."""

    events: list[str] = field(default_factory=list)
    failing_verb: str = ""
    announced_cluster_id: str = ""
    """The cluster that answers to the shared name, if any."""

    async def find_foreign(self, _name: str, cluster_id: str, _address: str) -> list[str]:
        return [] if self.announced_cluster_id in ("", cluster_id) else ["192.0.2.2"]

    def systemctl(self, verb: str) -> subprocess.CompletedProcess[str]:
        if verb != "is-active":
            self.events.append(f"{verb} {'old' if self.is_unchanged else 'new'}")
        return subprocess.CompletedProcess([], int(verb == self.failing_verb), f"{self.state}\n", "")

    @property
    def is_unchanged(self) -> bool:
        return decode_identity((self.data / IDENTITY_FILE).read_bytes()).cluster_id == OLD

    def type(self, *words: str, answer: str = "", is_terminal: bool = True) -> int:
        self.patch.setattr(sys, "stdin", io.StringIO(answer))
        for stream in (sys.stdin, sys.stdout):
            self.patch.setattr(stream, "isatty", lambda: is_terminal)
        return run([*words] if "--data" in words else [*words, "--data", str(self.data)])


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Machine:
    make_founder(tmp_path)
    made = Machine(tmp_path / "data", tmp_path / "home.backup", monkeypatch)
    made.file.write_bytes(a_backup(a_state()[1]))
    config = load(path=None, environment={}, flags={"storage.data": str(made.data)})
    monkeypatch.setattr(own_service, "load", lambda **_: config)
    monkeypatch.setattr(service, "_systemctl", made.systemctl)
    monkeypatch.setattr(
        own_service.OwnService, "status", lambda _: made.statuses.pop(0) if made.statuses else None
    )
    monkeypatch.setattr(own_service, "STATUS_TIMEOUT_S", 0.01)
    monkeypatch.setattr(own_service, "START_TIMEOUT_S", 0.01)
    monkeypatch.setattr(backup, "advertised_host", lambda: "pi-9.local")
    monkeypatch.setattr(login, "primary_address", lambda: "192.0.2.9")
    monkeypatch.setattr(login, "find_foreign", made.find_foreign)
    monkeypatch.setattr(backup, "print_link", lambda *_: made.events.append("login"))
    return made


def status(*, has_quorum: bool) -> cluster_pb2.GetStatusResponse:
    return cluster_pb2.GetStatusResponse(peers=PEERS, has_quorum=has_quorum)


def test_recover_stops_a_serving_node_only_after_a_yes(machine: Machine) -> None:
    machine.statuses = [status(has_quorum=False)] * 3
    assert (machine.type("recover", answer="\n"), machine.events) == (EXIT_INTERRUPTED, [])
    assert (machine.type("recover", answer="y\n"), machine.events) == (0, ["stop old", "start new"])


def test_recover_starts_a_node_again_that_it_stopped_to_look_at(machine: Machine) -> None:
    assert machine.type("recover", answer="n\n") == EXIT_INTERRUPTED
    assert machine.events == ["stop old", "start old"]


@pytest.mark.parametrize("quorums", [(True,), (False, True)], ids=["at once", "during the question"])
def test_recover_refuses_a_node_with_a_majority(machine: Machine, quorums: tuple[bool, ...]) -> None:
    machine.statuses = [status(has_quorum=one) for one in quorums]
    assert machine.type("recover", "--force-new-cluster", answer="y\n") == EXIT_CONFLICT
    assert (machine.events, machine.is_unchanged) == ([], True)


def test_restore_asks_even_with_replace_and_ends_with_a_login(machine: Machine) -> None:
    assert machine.type("restore", str(machine.file), "--replace", answer="n\n") == EXIT_INTERRUPTED
    assert machine.type("restore", str(machine.file), answer="y\n") == 0
    assert machine.events == ["stop old", "start new", "login"]
    assert len(list(machine.data.glob("discarded*"))) == 1


def test_the_old_node_runs_again_after_a_damaged_backup(machine: Machine) -> None:
    machine.file.write_bytes(machine.file.read_bytes()[:-1])
    assert machine.type("restore", str(machine.file), answer="y\n") == 1
    assert machine.events == ["stop old", "start old"]


def test_a_script_is_not_asked_and_leaves_the_service_alone(machine: Machine) -> None:
    for words, expected in (
        (["recover"], EXIT_USAGE),
        (["recover", "--force-new-cluster"], 1),
        (["restore", str(machine.file)], 1),
    ):
        assert machine.type(*words, answer="y\n", is_terminal=False) == expected
    assert machine.is_unchanged
    assert machine.type("recover", "--force-new-cluster", "--yes", is_terminal=False) == 0
    assert machine.events == []


def test_a_service_that_is_stopped_or_has_another_directory_is_left_alone(machine: Machine) -> None:
    assert machine.type("restore", str(machine.file), "--data", str(machine.data.with_name("other"))) == 0
    machine.state = "inactive"
    assert machine.type("restore", str(machine.file), answer="y\n") == 0
    assert (machine.events, machine.is_unchanged) == ([], False)


def test_restore_beside_a_living_cluster_asks_but_not_in_a_script(
    machine: Machine, capsys: pytest.CaptureFixture[str]
) -> None:
    machine.announced_cluster_id = "house"
    trial = machine.data.with_name("trial")
    words = ("restore", str(machine.file), "--data", str(trial))
    assert (machine.type(*words, answer="n\n"), trial.exists()) == (EXIT_INTERRUPTED, False)
    assert "beside the cluster at 192.0.2.2?" in capsys.readouterr().err
    assert machine.type(*words, is_terminal=False) == 0


@pytest.mark.parametrize("size", [1, 3])
def test_restore_warns_of_its_own_cluster_only_if_that_goes_on(
    machine: Machine, capsys: pytest.CaptureFixture[str], size: int
) -> None:
    machine.announced_cluster_id = "house"
    machine.statuses = [cluster_pb2.GetStatusResponse(cluster_id="house", peers=PEERS[:size])]
    assert machine.type("restore", str(machine.file), answer="n\n") == EXIT_INTERRUPTED
    assert ("another cluster answers" in capsys.readouterr().err) == (size > 1)


@pytest.mark.parametrize(
    ("running", "voter_count", "ending"),
    [("B", 1, "and stop b?"), ("B", 3, "and stop b?"), ("BC", 3, "beside the cluster at 192.0.2.2?")],
)
def test_restore_asks_whether_to_stop_the_members_that_it_supersedes(
    machine: Machine, capsys: pytest.CaptureFixture[str], running: str, voter_count: int, ending: str
) -> None:
    Keyring(machine.data).found(OLD)
    machine.announced_cluster_id = "house"
    old = OldMembers(members(running), (), voter_count)
    machine.patch.setattr(backup, "own_member", lambda data, _: stored_identity(data))
    machine.patch.setattr(backup, "look_for_members", lambda *_, **__: old)
    assert machine.type("restore", str(machine.file), "--keep-ca", answer="n\n") == EXIT_INTERRUPTED
    assert f"from the backup, {ending}" in capsys.readouterr().err


def test_a_failed_start_does_not_hide_the_restore(
    machine: Machine, capsys: pytest.CaptureFixture[str]
) -> None:
    machine.failing_verb = "start"
    assert machine.type("restore", str(machine.file), answer="y\n") == 1
    printed = capsys.readouterr()
    assert "cluster_id" in printed.out
    assert "data/discarded" in printed.err
    assert "systemctl start" in printed.err


def test_a_failed_start_does_not_hide_an_earlier_error(machine: Machine) -> None:
    machine.failing_verb = "start"
    warnings: list[str] = []
    with pytest.raises(ValueError, match="first"), service.stopped(warnings.append):
        raise ValueError("first")
    assert "systemctl start" in warnings[0]
