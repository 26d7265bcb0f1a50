"""The commands with several nodes or a trimmed log, and the start of the program. The scenarios have the rest."""

from __future__ import annotations

import gc
import json
import os
from functools import partial

import click
import pytest

from appliance.cli.main import COMMANDS, cli, run
from appliance.model import Role
from appliance.rpc import methods
from raftberry.v1 import cluster_pb2
from raftberry_grpc import connection
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode

pytestmark = pytest.mark.slow


def test_a_query_gives_every_row_of_several_messages(raftberry: Raftberry, node: ServedNode) -> None:
    node.store("kitchen", "load", {number: float(number) for number in range(10_000)})
    assert len(raftberry("query", "kitchen", "-o", "jsonl").out.splitlines()) == 10_000


def test_status_has_a_row_for_each_node_asked_or_known_to_the_leader(
    raftberry: Raftberry, nodes: list[ServedNode]
) -> None:
    nodes[0].add_absent_member()
    nodes[0].status["store_size_bytes"] = 3 << 20
    nodes[1].run(partial(nodes[1].node.read_barrier, 0, deadline_ns=None))
    rows = json.loads(raftberry("status", "-o", "json").out)
    assert [(row["name"], row["role"], row["lag"]) for row in rows] == [
        ("node-1", "leader", 0),
        ("node-2", "follower", 0),
        ("node-9", "unreachable", nodes[0].node.state.position.index),
    ]
    table = raftberry("status").out.splitlines()
    assert table[0].split()[:2] == ["NAME", "ROLE"]
    assert "3.0 MiB" in table[1]


def test_status_in_json_has_the_documented_figures_of_the_card(
    raftberry: Raftberry, node: ServedNode
) -> None:
    node.add_absent_member()
    node.status = {
        "written_bytes": 5 << 30,
        "written_bytes_per_day": 1 << 30,
        "card_written_bytes": 9 << 30,
        "written_bytes_uncertain": True,
        "card_life_used_percent": 20,
        "scrubbed_unix_nano": 1_790_000_000 * 10**9,
    }
    figures = node.status | {"card_written_bytes_per_day": 3 << 30}
    node.status["card_counted_seconds"] = 3 * 86_400
    asked, unasked = json.loads(raftberry("status", "-o", "json").out)
    assert asked.items() >= figures.items()
    assert unasked["written_bytes"] is None


def test_status_exits_with_3_without_a_quorum(raftberry: Raftberry, node: ServedNode) -> None:
    node.status = {"leader": "", "role": Role.FOLLOWER, "has_quorum": False}
    result = raftberry("status")
    assert result.status == 3
    assert "no quorum" in result.err


@pytest.mark.parametrize("role", [Role.FOUNDING, Role.JOINING, Role.REMOVED, Role.QUARANTINED])
def test_status_of_a_node_that_takes_no_part_does_not_blame_the_cluster(
    raftberry: Raftberry, node: ServedNode, role: Role
) -> None:
    node.status = {"leader": "", "role": role, "has_quorum": False}
    result = raftberry("status")
    assert result.status == 3
    assert "no quorum" not in result.err
    assert "takes no part in a cluster now" in result.err


def test_members_of_a_node_that_knows_no_cluster_exits_with_3_and_says_why(
    raftberry: Raftberry, node: ServedNode
) -> None:
    node.answers["ListMembers"] = cluster_pb2.ListMembersResponse()
    node.answers["GetStatus"] = cluster_pb2.GetStatusResponse(
        name="node-1", alarms=["waiting for the other initial members"]
    )
    for arguments in (("members",), ("members", "list", "-o", "json")):
        result = raftberry(*arguments)
        assert (result.status, result.out) == (3, "")
        assert "node-1 knows no members of a cluster: waiting for the other initial members" in result.err


@pytest.mark.usefixtures("nodes")
def test_members_and_transfer_print_their_result(raftberry: Raftberry) -> None:
    assert "0000000000000002" in raftberry("members").out
    assert [one["name"] for one in json.loads(raftberry("members", "-o", "json").out)] == ["node-1", "node-2"]
    assert json.loads(raftberry("transfer", "node-2", "-o", "json").out) == {"leader": "node-2", "term": 2}


@pytest.mark.parametrize("command", [("write", "kitchen", "temperature", "1"), ("members",), ("status",)])
def test_a_command_waits_for_a_node_to_start_only_with_timeout(
    raftberry: Raftberry, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    probe = connection._probe
    answers: list[str] = []
    monkeypatch.setattr(connection, "_probe", lambda *given: answers.pop() if answers else probe(*given))
    for details, options, status in (
        ("Connection refused", (), 3),
        ("CERTIFICATE_VERIFY_FAILED", ("--timeout", "60s"), 3),
        ("Connection refused", ("--timeout", "60s"), 0),
    ):
        answers[:] = [details] * 2
        assert raftberry(*command, *options).status == status


def test_every_method_is_a_read_or_may_change_something() -> None:
    changing = {each.descriptor.name for each in methods.METHODS if not each.is_read}
    assert changing == {
        *("ReplaceDevice", "ApplyDeviceChange", "UndoDeviceChange"),
        *("AddCorrection", "DeleteCorrection", "SetDatabase", "AddOrigins", "Transact"),
        *("SetView", "DeleteView", "SetPrices", "CreateDisplayLogin"),
        *("Write", "StreamWrite", "SetSeries", "DeleteSeries", "DeleteReadings", "Put", "Delete", "Set"),
        *(
            "AddMember",
            "RemoveMember",
            "PromoteMember",
            "DemoteMember",
            "UpdateMember",
            "TransferLeadership",
            "Checkpoint",
        ),
        *(
            "CreateToken",
            "SetToken",
            "RevokeToken",
            "CreateInvite",
            "Open",
            "StartJoin",
            "Join",
            "CancelJoin",
            "ConfirmMove",
            "SetPolicy",
            "DeletePolicy",
            "ConfirmTime",
            "AddTimeZone",
        ),
        *("SetAlarm", "DeleteAlarm", "MuteAlarm", "TestAlarmTarget", "SetAlarmTarget", "DeleteAlarmTarget"),
        *("SetBroker", "SetMqttUsers", "DeleteMqttUser", "SetMqttSource", "DeleteMqttSource"),
        *("DeleteMqttClients", "DeleteRetained", "SetDiscoveryPrefix", "SetTopicKeys", "DeleteTopicKeys"),
        *("StartBackups", "StopBackups", "SetBackupReminder", "RecordBackup"),
        *("StartAutoForward", "StopAutoForward", "ReportForward", "AddMarks", "ConfirmMarks"),
        *("AddIgnoreRule", "DeleteIgnoreRule", "DeleteIgnoredSeries"),
        *("TakeAddress", "TakeMqttSession", "SetClusterName"),
        *("SetAddress", "DeleteAddress", "SetDescription", "SetDevice", "CreateLogin", "EndLogin"),
    }


def test_an_unreachable_cluster_exits_with_3_and_names_the_endpoints(
    raftberry: Raftberry, nodes: list[ServedNode]
) -> None:
    for node in nodes:
        node.stop()
    result = raftberry("latest")
    assert result.status == 3
    assert nodes[1].address in result.err


def test_a_bug_is_one_line_that_says_how_to_see_the_trace(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("appliance.cli.machine.version.installed_version", lambda: 1 / 0)
    assert run(["version"]) == 1
    err = capsys.readouterr().err
    assert "internal error: ZeroDivisionError" in err
    assert "Traceback" not in err


def test_names_are_resolved_by_the_machine_which_knows_mdns(monkeypatch: pytest.MonkeyPatch) -> None:
    """gRPC's own resolver asks DNS servers only, which know nothing of `pi-1.local`."""
    monkeypatch.delenv("GRPC_DNS_RESOLVER", raising=False)
    assert run(["version"]) == 0
    assert os.environ["GRPC_DNS_RESOLVER"] == "native"


def test_every_command_has_a_help_with_an_example(capsys: pytest.CaptureFixture[str]) -> None:
    for name in COMMANDS:
        assert run([name, "--help"]) == 0, name
        assert f"Example: raftberry {name}" in capsys.readouterr().out, name


def test_modules_of_a_command_are_imported_without_garbage_collection() -> None:
    gc.unfreeze()
    assert cli.get_command(click.Context(cli), "version") is not None
    assert gc.isenabled()
    assert gc.get_freeze_count() > 0


@pytest.mark.parametrize(("after", "values"), [(None, [3, 4]), (0, [3, 4]), (1, [4])])
def test_a_watch_after_0_begins_with_the_earliest_kept_change(
    raftberry: Raftberry, node: ServedNode, after: int | None, values: list[int]
) -> None:
    for value in range(3):
        node.store("kitchen", "temperature", {1: value})
    earliest = node.run(node.node.trim_log)
    for value in (3, 4):
        node.store("kitchen", "temperature", {1: value})
    index = 0 if after is None else earliest + after
    result = raftberry("watch", "--after", str(index), "--count", str(len(values)), "-o", "jsonl")
    assert result.status == 0
    assert [json.loads(line)["value"] for line in result.out.splitlines()] == values


def test_a_watch_that_begins_before_the_kept_history_says_so(raftberry: Raftberry, node: ServedNode) -> None:
    node.run(node.node.trim_log)
    result = raftberry("watch", "--after", "1")
    assert result.status == 1
    assert "the log behind index 1 was trimmed" in result.err
