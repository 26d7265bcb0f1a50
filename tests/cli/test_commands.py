"""The commands against a cluster in memory: their output and their exit status."""

from __future__ import annotations

import csv
import gc
import io
import json
import os
import re
import time
from functools import partial

import click
import grpc
import pytest

from appliance import errors
from appliance.cli.main import COMMANDS, cli, run
from appliance.client import connection
from appliance.model import Role
from appliance.rpc import methods
from appliance.state.retention.policies import Policy, set_policy
from raftberry.v1 import cluster_pb2
from tests.cli.conftest import Raftberry
from tests.cli.served_node import Answer, ServedNode
from tests.node.harness import put

TIME = "2026-01-31T12:00:00Z"


def test_a_written_reading_is_shown_as_latest(raftberry: Raftberry) -> None:
    assert raftberry("write", "kitchen", "temperature", "21.5", "--time", TIME).status == 0
    result = raftberry("latest", "-o", "json")
    assert json.loads(result.out) == [
        {
            "time": TIME, "sensor": "kitchen", "metric": "temperature", "value": 21.5,
            "time_unix_nano": 1_769_860_800_000_000_000,
        }
    ]  # fmt: skip


def test_all_formats_show_the_same_data(raftberry: Raftberry, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    raftberry("write", "kitchen", "temperature", "-21.5", "--time", TIME)
    assert raftberry("latest").out.split("\n")[1].split() == [
        *("2026-01-31", "12:00:00", "UTC", "kitchen", "temperature", "-21.5")
    ]
    assert list(csv.reader(io.StringIO(raftberry("latest", "-o", "csv").out))) == [
        ["time", "sensor", "metric", "value"],
        [TIME, "kitchen", "temperature", "-21.5"],
    ]
    assert json.loads(raftberry("latest", "-o", "jsonl").out)["value"] == -21.5


def test_a_write_warns_if_retention_will_drop_the_reading(raftberry: Raftberry, node: ServedNode) -> None:
    day_ns = 24 * 3600 * 10**9
    node.commit(set_policy(Policy("cellar", "*", day_ns)))
    said = "warning: 1 reading is older than its retention policy keeps it, and will be dropped"
    old = raftberry("write", "cellar", "warmth", "12", "--time", "-2d")
    assert (old.status, said in old.err) == (0, True)
    assert raftberry("write", "cellar", "warmth", "12", "--time", "-1h").err == ""
    assert raftberry("write", "kitchen", "warmth", "21", "--time", "-2d").err == ""


def test_values_that_json_has_no_number_for_are_strings(raftberry: Raftberry) -> None:
    for value in ("nan", "inf", "-inf"):
        raftberry("write", value, "m", value, "--time", TIME)
    rows = json.loads(raftberry("latest", "-o", "json").out)
    assert [row["value"] for row in rows] == ["-Infinity", "Infinity", "NaN"]


def test_no_match_exits_with_4(raftberry: Raftberry) -> None:
    assert raftberry("latest", "cellar").status == 4


def test_a_query_distinguishes_a_missing_series_from_an_empty_span(raftberry: Raftberry) -> None:
    raftberry("write", "kitchen", "temperature", "21.5", "--time", TIME)
    nothing = raftberry("query", "nosuch", "-o", "csv")
    assert (nothing.status, nothing.out) == (4, "time,sensor,metric,value\n")
    assert "no series matches 'nosuch' '*'" in nothing.err
    later = raftberry("query", "kitchen", "--start", "2026-09-10T12:00:00Z")
    assert (later.status, later.out.split()) == (0, ["TIME", "SENSOR", "METRIC", "VALUE"])
    assert "no readings in this span" in later.err
    assert raftberry("query", "kitchen").err == ""


def test_deleting_no_series_exits_with_4(raftberry: Raftberry) -> None:
    raftberry("write", "kitchen", "temperature", "21.5", "--time", TIME)
    nothing = raftberry("series", "delete", "nosuch", "x", "--yes", "-o", "json")
    assert (nothing.status, json.loads(nothing.out)["series_count"]) == (4, 0)
    assert "no series matches 'nosuch' 'x'" in nothing.err
    done = raftberry("series", "delete", "kitchen", "*", "--yes", "-o", "json")
    assert (done.status, json.loads(done.out)["series_count"], done.err) == (0, 1, "")


def test_readings_of_a_time_are_deleted_without_their_series(raftberry: Raftberry) -> None:
    raftberry("write", "kitchen", "temperature", "21.5", "--time", TIME)
    raftberry("write", "kitchen", "temperature", "99", "--time", "2036-02-07T06:28:16Z")
    delete = (
        "series",
        "delete",
        "kitchen",
        "temperature",
        "--start",
        "2036-01-01T00:00:00Z",
        "--yes",
        "-o",
        "json",
    )
    done = raftberry(*delete)
    assert (done.status, json.loads(done.out)["reading_count"], done.err) == (0, 1, "")
    again = raftberry(*delete)
    assert (again.status, json.loads(again.out)["series_count"]) == (4, 0)
    assert "no series that matches 'kitchen' 'temperature' has a reading in this time" in again.err
    assert "21.5" in raftberry("latest", "kitchen").out


def test_an_export_that_matches_nothing_names_the_missing_series(raftberry: Raftberry) -> None:
    result = raftberry("export", "--sensor", "nosuch", "--metric", "x")
    assert (result.status, result.out) == (4, "")
    assert "nosuch x does not exist or has no readings" in result.err


def test_a_query_gives_every_row_of_several_messages(raftberry: Raftberry, node: ServedNode) -> None:
    node.store("kitchen", "load", {number: float(number) for number in range(10_000)})
    assert len(raftberry("query", "kitchen", "-o", "jsonl").out.splitlines()) == 10_000


@pytest.mark.parametrize(
    "arguments",
    [
        ("query", "--last", "1h", "--start", "now"),
        ("query", "--step", "1m"),
        ("query", "--start", "1700000000000"),
        ("write", "kitchen", "temperature", "warm"),
        ("write", "kitchen", "temperature", "1", "--sequence", "5"),
        ("latest", "-e", "nowhere"),
        ("latest", "--timeout", "5"),
        ("kv", "put", "key"),
        ("kv", "put", "key", "1", "--ttl", "1500ms"),
        ("kv", "put", "key", "1", "--ttl", "0s"),
        ("invite", "--ttl", "10ms"),
        ("invite", "--ttl", "8d"),
        ("token", "create", "reader", "--read", "*", "--expires", "0s"),
        ("query", "--quantile", "0.9", "--aggregate", "mean"),
        ("status", "--interval", "5s"),
        ("status", "--for", "1s"),
        ("status", "--live", "-o", "jsonl"),
        ("export", "--start", "2026-01-02T00:00Z", "--end", "2026-01-01T00:00Z"),
        ("unheard-of",),
    ],
)
def test_wrong_usage_exits_with_2(raftberry: Raftberry, arguments: tuple[str, ...]) -> None:
    result = raftberry(*arguments)
    assert (result.status, result.out) == (2, "")
    assert "Traceback" not in result.err


def test_keys_are_put_read_listed_and_deleted(raftberry: Raftberry) -> None:
    assert raftberry("kv", "put", "heating/target", "21", "--if-mod-revision", "0").status == 0
    assert raftberry("kv", "put", "heating/target", "22", "--if-mod-revision", "0").status == 5
    assert json.loads(raftberry("kv", "get", "heating/target", "-o", "json").out)["value"] == "21"
    assert "heating/target" in raftberry("kv", "list", "heating/").out
    assert raftberry("kv", "delete", "heating/target").status == 0
    assert raftberry("kv", "delete", "heating/target").status == 4
    assert raftberry("kv", "get", "heating/target").status == 4


def test_a_value_that_is_not_text_is_shown_as_base64(raftberry: Raftberry, node: ServedNode) -> None:
    node.commit(put("key", b"\xff\x00"))
    row = json.loads(raftberry("kv", "get", "key", "-o", "json").out)
    assert (row["value"], row["encoding"]) == ("/wA=", "base64")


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
        name="node-1", alarms=["waiting for the other founders"]
    )
    for arguments in (("members",), ("members", "list", "-o", "json")):
        result = raftberry(*arguments)
        assert (result.status, result.out) == (3, "")
        assert "node-1 knows no members of a cluster: waiting for the other founders" in result.err


def test_the_live_view_prints_snapshots_where_there_is_no_terminal(raftberry: Raftberry) -> None:
    raftberry("write", "kitchen", "temperature", "21.5", "--time", TIME)
    result = raftberry("status", "--live", "--for", "10ms")
    assert result.status == 0
    assert "node-1 leads in term 1" in result.out
    assert "kitchen" in result.out


@pytest.mark.usefixtures("nodes")
def test_members_series_and_transfer_print_their_result(raftberry: Raftberry) -> None:
    assert "0000000000000002" in raftberry("members").out
    assert [one["name"] for one in json.loads(raftberry("members", "-o", "json").out)] == ["node-1", "node-2"]
    raftberry("write", "kitchen", "temperature", "1", "--time", TIME)
    raftberry("series", "set", "kitchen", "temperature", "--label", "floor=1")
    assert "floor=1" in raftberry("series").out
    assert json.loads(raftberry("series", "list", "-o", "json").out)[0]["first_time"] == TIME
    assert json.loads(raftberry("transfer", "node-2", "-o", "json").out) == {"leader": "node-2", "term": 2}


@pytest.mark.parametrize(
    ("answer", "status", "is_unknown"),
    [
        (errors.InvalidArgument("field", "what the node said"), 2, False),
        (errors.NoLeader("what the node said"), 3, False),
        (errors.NotFound("what the node said"), 4, False),
        (errors.ConditionFailed("what the node said"), 5, False),
        (errors.SequenceReused("what the node said"), 5, False),
        (errors.SequenceTooOld("what the node said"), 1, True),
        (errors.OutcomeUnknown("what the node said"), 1, True),
        (grpc.StatusCode.UNAVAILABLE, 1, True),
        (grpc.StatusCode.INTERNAL, 1, True),
        (grpc.StatusCode.DEADLINE_EXCEEDED, 1, True),
    ],
)
@pytest.mark.slow
def test_the_exit_status_tells_the_outcome_of_a_write(
    raftberry: Raftberry, nodes: list[ServedNode], answer: Answer, status: int, is_unknown: bool
) -> None:
    nodes[0].answers["*"] = nodes[1].answers["*"] = answer
    result = raftberry("write", "kitchen", "temperature", "1", "--timeout", "4s")
    assert (result.status, result.out) == (status, "")
    assert re.search("what (the node|gRPC) said", result.err)
    assert ("outcome is unknown" in result.err) == is_unknown


@pytest.mark.parametrize(
    "command", [("query",), ("latest",), ("series",), ("members",), ("kv", "get", "key")]
)
@pytest.mark.parametrize("code", [grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED])
@pytest.mark.slow
def test_a_read_that_breaks_has_no_unknown_outcome(
    raftberry: Raftberry, nodes: list[ServedNode], command: tuple[str, ...], code: grpc.StatusCode
) -> None:
    nodes[0].answers["*"] = nodes[1].answers["*"] = code
    result = raftberry(*command, "--timeout", "1s")
    assert result.status == 1
    assert "what gRPC said; nothing was changed, try again" in result.err
    assert "outcome" not in result.err


@pytest.mark.parametrize("code", [grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED])
def test_a_write_whose_connection_is_closed_says_so(
    raftberry: Raftberry, nodes: list[ServedNode], code: grpc.StatusCode
) -> None:
    nodes[0].answers["*"] = nodes[1].answers["*"] = code
    result = raftberry("write", "one", "t", "1")
    assert "the node closed the connection before it answered, or the connection broke" in result.err
    assert "The outcome is unknown" in result.err


@pytest.mark.parametrize("command", [("write", "kitchen", "temperature", "1"), ("members",), ("status",)])
def test_a_command_waits_for_a_node_to_start_only_with_timeout(
    raftberry: Raftberry, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    probe = connection._silence
    answers: list[str] = []
    monkeypatch.setattr(connection, "_silence", lambda *given: answers.pop() if answers else probe(*given))
    for details, options, status in (
        ("Connection refused", (), 3),
        ("CERTIFICATE_VERIFY_FAILED", ("--timeout", "60s"), 3),
        ("Connection refused", ("--timeout", "60s"), 0),
    ):
        answers[:] = [details] * 2
        assert raftberry(*command, *options).status == status


def test_a_read_that_breaks_is_sent_to_another_node(raftberry: Raftberry, nodes: list[ServedNode]) -> None:
    raftberry("write", "kitchen", "temperature", "21.5", "--time", TIME)
    nodes[0].answers["*"] = grpc.StatusCode.UNAVAILABLE
    assert "kitchen" in raftberry("latest").out


def test_every_method_is_a_read_or_may_change_something() -> None:
    changing = {each.descriptor.name for each in methods.METHODS if not each.is_read}
    assert changing == {
        *("ReplaceDevice", "ApplyDeviceChange", "UndoDeviceChange"),
        *("AddCorrection", "DeleteCorrection"),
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
        *("DeleteMqttClients", "DeleteRetained", "SetDiscoveryPrefix"),
        *("StartBackups", "StopBackups", "SetBackupReminder", "RecordBackup"),
        *("AddIgnoreRule", "DeleteIgnoreRule", "DeleteIgnoredSeries"),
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


def test_version_needs_no_grpc(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["version"]) == 0
    assert re.match(r"raftberry \S+ \(Python", capsys.readouterr().out)


def test_every_command_has_a_help_with_an_example(capsys: pytest.CaptureFixture[str]) -> None:
    for name in COMMANDS:
        assert run([name, "--help"]) == 0, name
        assert f"Example: raftberry {name}" in capsys.readouterr().out, name


def test_modules_of_a_command_are_imported_without_garbage_collection() -> None:
    gc.unfreeze()
    try:
        assert cli.get_command(click.Context(cli), "version") is not None
        assert gc.isenabled()
        assert gc.get_freeze_count() > 0
    finally:
        gc.unfreeze()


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


def test_the_help_explains_0_and_a_width_alone(raftberry: Raftberry) -> None:
    for command in (("watch",), ("kv", "watch")):
        assert "0: all that is kept" in " ".join(raftberry(*command, "--help").out.split())
    assert "1m for ever" in " ".join(raftberry("policy", "set", "--help").out.split())


def test_a_mistyped_command_gets_the_nearest_as_a_suggestion(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["stauts"]) == 2
    assert "Did you mean 'status'?" in capsys.readouterr().err
    assert run(["series", "lst"]) == 2
    assert "Did you mean one of: 'list', 'set'?" in capsys.readouterr().err


@pytest.mark.parametrize("option", ["--version", "-V"])
def test_the_version_is_an_option_too(option: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["version"]) == 0
    shown = capsys.readouterr().out
    assert run([option]) == 0
    assert shown.startswith("raftberry ")
    assert capsys.readouterr().out == shown


def test_a_transfer_in_a_cluster_of_one_has_the_exit_status_of_no_leader(
    raftberry: Raftberry, monkeypatch: pytest.MonkeyPatch
) -> None:
    # No time is left for such a pause, so the first answer is the last.
    monkeypatch.setattr(connection, "ROUND_PAUSE_S", 3_600.0)
    result = raftberry("transfer")
    assert (result.status, "node-1 is the only node that can lead" in result.err) == (3, True)
