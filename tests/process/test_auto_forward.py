"""The leader forwards readings by itself, while it, its forwarding process and the receiver fail."""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Iterator
from operator import itemgetter
from pathlib import Path

import httpx
import pytest

from appliance.node.recovery.backup_file import BackupReader
from tests.forward.receiver import TAKEN, LineReceiver, line_receiver
from tests.process.support.client import readings_of, write
from tests.process.support.nodes import STEADY, THIS_TREE, Cluster, Command, Node, raftberry, wait_for
from tests.process.support.writers import wait_more, writing


@pytest.fixture
def receiver() -> Iterator[LineReceiver]:
    with line_receiver() as receiver:
        yield receiver


def auto_forward(node: Node, *words: str, token: str = "", status: int = 0, program=THIS_TREE) -> str:
    words = ("auto-forward", *words, "-e", node.socket, "--timeout", "60s")
    with Command(*words, program=program, settings={"INFLUX_TOKEN": token}) as command:
        done = command.wait(status=status)
    return done.stdout + done.stderr


def shown(node: Node) -> dict:
    return json.loads(auto_forward(node, "-o", "jsonl").splitlines()[0])


def forwarding_pids(node: Node) -> list[int]:
    return list(filter(is_alive, node.children))


def is_alive(pid: int) -> bool:
    try:
        return b"forward-for-node" in Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return False


def times_at(receiver: LineReceiver) -> set[int]:
    return {int(line.rpartition(" ")[2]) for line in list(receiver.lines)}


def test_every_reading_arrives_though_the_process_and_the_leader_are_killed(
    cluster: Cluster, receiver: LineReceiver
) -> None:
    def wait_for_lines(what: str) -> None:
        goal = len(receiver.lines) + 10
        wait_for(what, lambda: len(receiver.lines) > goal)

    leader = cluster.leader()
    with writing(cluster.endpoints) as writer:
        auto_forward(cluster.followers()[0], "on", f"{receiver.url}&p=hush", "--interval", "1s", token="hush")
        wait_for_lines("the first readings")
        assert [len(forwarding_pids(node)) for node in cluster] == [node is leader for node in cluster]
        (pid,) = forwarding_pids(leader)
        assert b"hush" not in b"".join(
            Path(f"/proc/{pid}/{name}").read_bytes() for name in ("cmdline", "environ")
        )
        os.kill(pid, signal.SIGKILL)
        (pid,) = wait_for("another process", lambda: set(forwarding_pids(leader)) - {pid})
        wait_for_lines("readings by that process")
        leader.kill()
        wait_for("the process to end with its node", lambda: not is_alive(pid))
        wait_more([writer], "under the next leader")
        writer.stop()
    stored = {time for time, _ in readings_of(cluster.leader().channel, "faults", "timed")}
    wait_for("every reading", lambda: times_at(receiver) == stored)
    assert set(receiver.requests) == {("/write?db=home&p=hush", "Token hush")}
    assert not cluster.rows("kv", "list")
    assert "hush" not in "".join(node.log for node in cluster)
    auto_forward(cluster.leader(), "off")
    wait_for("the process to end", lambda: not forwarding_pids(cluster.leader()))


def test_its_url_edits_a_named_receiver_and_keeps_its_options(node: Node, receiver: LineReceiver) -> None:
    auto_forward(node, "on", receiver.url, "--name", "farms", "--sensor", "weather", "--tag", "site=a b")
    said = auto_forward(node, "on", f"{receiver.url}&precision=ns", "--interval", "2s")
    options = "--sensor weather --tag 'site=a b' --interval 2s"
    assert options in said
    assert [
        (row["name"], row["options"])
        for row in map(json.loads, auto_forward(node, "-o", "jsonl").splitlines())
    ] == [("farms", options)]
    auto_forward(node, "on", receiver.url, "--reset", "all", "--metric", "wind")
    assert shown(node)["options"] == "--metric wind"
    auto_forward(node, "on", receiver.url, "--name", "second")
    assert "give --name" in auto_forward(node, "on", receiver.url, status=2)


def test_a_second_database_of_a_server_needs_a_name(node: Node, receiver: LineReceiver) -> None:
    def urls() -> list[str]:
        return [json.loads(row)["url"] for row in auto_forward(node, "-o", "jsonl").splitlines()]

    archive = receiver.url.replace("db=home", "db=archive")
    auto_forward(node, "on", receiver.url)
    name = shown(node)["name"]
    assert f"give --name {name}" in auto_forward(node, "on", archive, status=2)
    assert urls() == [receiver.url]
    auto_forward(node, "on", archive, "--name", "archive")
    auto_forward(node, "on", archive, "--interval", "2s")
    assert urls() == [receiver.url, archive]
    auto_forward(node, "on", f"{archive}2", "--name", name)
    assert urls() == [f"{archive}2", archive]


def test_the_twin_of_a_named_sensor_is_forwarded(node: Node, receiver: LineReceiver) -> None:
    auto_forward(node, "on", receiver.url, "--sensor", "freezer", "--interval", "1s")
    for sensor in ("freezer2", "freezer", "freezer@id:2"):
        write(node, sensor, "t", [1.0])
    sent = {"t,sensor=freezer", "t,sensor=freezer@id:2"}
    wait_for("the readings", lambda: {line.split()[0] for line in list(receiver.lines)} == sent)


@pytest.mark.parametrize("is_probe_open", [False, True])
@pytest.mark.parametrize("user", ["", "anna@"])
def test_an_edit_keeps_the_secret_and_another_url_does_not_get_it(
    node: Node, receiver: LineReceiver, user: str, is_probe_open: bool
) -> None:
    url = receiver.url.replace("//", f"//{user}")
    on = ("auto-forward", "on", url, "--name", "big", "-e", node.socket, "--timeout", "60s")
    with Command(*on, settings={"INFLUX_PASSWORD" if user else "INFLUX_TOKEN": "hush"}) as command:
        command.wait()
    secret = receiver.requests[0][1]
    receiver.answer = lambda lines: (
        TAKEN if receiver.requests[-1][1] == secret or (is_probe_open and not lines) else (401, "who?")
    )
    assert "it keeps its secret" in auto_forward(node, "on", url, "--interval", "1s")
    write(node, "hall", "temperature", [1.0])
    wait_for("the reading", lambda: receiver.lines)

    with line_receiver() as other:
        assert "its secret is erased" in auto_forward(node, "on", other.url, "--name", "big")
        wait_for("the reading at the other", lambda: other.lines)
        assert {authorization for _, authorization in other.requests} == {""}


def test_a_follower_shows_the_present_state_or_says_that_it_does_not_know(
    start_cluster, receiver: LineReceiver
) -> None:
    # The test asks a follower, which an election on a busy machine would make the leader.
    cluster = start_cluster(settings=STEADY)
    leader, (follower, other) = cluster.leader(), cluster.followers()
    receiver.headers["X-Influxdb-Build"] = "OSS"
    write(leader, "hall", "temperature", [1.0, float("nan")], [1, 2])
    auto_forward(follower, "on", receiver.url, "--interval", "1s")
    # No node stores this count.
    wait_for(
        "the present state", lambda: itemgetter("state", "not_sent")(shown(follower)) == ("up to date", 1)
    )
    receiver.answer = lambda _: (401, "")
    write(leader, "hall", "temperature", [2.0], [3])
    wait_for("the refusal", lambda: shown(follower)["state"] == "failing")
    other.kill()
    leader.kill()
    assert shown(follower)["state"] == "unknown"


def test_it_moves_over_from_forward_takes_a_new_token_and_repeats_only_on_request(
    node: Node, receiver: LineReceiver
) -> None:
    receiver.headers["X-Influxdb-Build"] = "OSS"
    on = ("on", receiver.url, "--tag", "site=a", "--interval", "1s", "--name", "big")
    write(node, "hall", "old", [1.0])
    node.command("forward", receiver.url, "--tag", "site=a", "--once")
    (old,) = receiver.lines
    write(node, "hall", "between", [1.0])
    said = auto_forward(node, *on, token="first")
    assert "Stop that command now" in said
    wait_for("the reading between the two", lambda: len(receiver.lines) == 2)

    receiver.answer = lambda _: TAKEN if receiver.requests[-1][1] == "Token second" else (401, "not first")
    write(node, "hall", "late", [1.0])
    wait_for(
        "the cause",
        lambda: "it refuses the token or the password (status 401); to" in (shown(node)["last_error"] or ""),
    )
    assert (shown(node)["state"], shown(node)["waiting"]) == ("failing", 1)
    assert "status 401" in auto_forward(node, *on, token="third", status=5)
    said = auto_forward(node, *on, token="second")
    assert "it continues from its position" in said
    wait_for(
        "the reading that waited", lambda: len(receiver.lines) == 3 and shown(node)["state"] == "up to date"
    )
    assert receiver.lines[old] == 1
    assert "not first" not in node.log
    assert "(unchanged)" in auto_forward(node, *on, token="second")

    auto_forward(node, *on, "--from", "1970-01-01", token="second")
    wait_for("the old reading again", lambda: receiver.lines[old] == 2)


def test_a_restored_cluster_says_that_it_goes_on_and_does(
    node: Node, receiver: LineReceiver, tmp_path: Path
) -> None:
    auto_forward(node, "on", receiver.url, "--interval", "1s", "--name", "big", token="hush")
    receiver.answer = lambda _: (503, "")
    write(node, "hall", "waiting", [1.0])
    node.command("backup", str(tmp_path / "one.backup"))
    node.kill()
    receiver.answer = lambda _: TAKEN
    with Node("spare", tmp_path / "spare" / "data") as spare:
        done = raftberry(
            "restore", str(tmp_path / "one.backup"), "--data", str(spare.data), "--name", "spare"
        )
        assert f"keeps forwarding its readings to big (http://127.0.0.1:{receiver.port})" in done.stderr
        spare.serve()
        write(spare, "hall", "new", [1.0])
        wait_for("both readings", lambda: len(receiver.lines) == 2)
    assert receiver.requests[-1][1] == "Token hush"


def test_a_forward_by_hand_reports_a_refusal_until_it_is_killed(node: Node, receiver: LineReceiver) -> None:
    conflict = 400, "partial write: field type conflict dropped=1"
    receiver.answer = lambda lines: conflict if "=1.0 " in "".join(lines) else TAKEN
    write(node, "hall", "temperature", [1.0, 2.0], [1, 2])
    with Command("forward", receiver.url, "-e", node.client_address):
        node.wait_problem("the receiver has refused at least 1 reading permanently")
        assert "it holds another type in that field" in node.problems()
    wait_for("the problem to end", lambda: "forward" not in node.problems())


def test_on_stores_nothing_for_a_receiver_that_takes_no_readings(
    node: Node, receiver: LineReceiver, tmp_path
) -> None:
    receiver.answer = lambda _: (404, "database not found: hush")
    said = auto_forward(node, "on", f"{receiver.url}&p=hush", status=5)
    assert "(status 404). Nothing was changed; check the URL" in said
    assert "hush" not in said
    receiver.answer = lambda _: (400, "Client sent an HTTP request to an HTTPS server.")
    assert "begin the URL with https://" in auto_forward(node, "on", receiver.url, status=5)
    (tmp_path / "ca.pem").write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    assert "no certificate" in auto_forward(
        node, "on", receiver.url, "--receiver-ca", f"{tmp_path}/ca.pem", status=2
    )
    receiver.answer = lambda _: TAKEN
    node.command("kv", "put", "forward/big", "a note")
    assert "holds something else" in auto_forward(node, "on", receiver.url, "--name", "big", status=2)
    assert "off (unchanged)" in auto_forward(node, "off")
    assert not forwarding_pids(node)


def test_a_deleted_reading_that_waited_is_counted_and_reported(node: Node, receiver: LineReceiver) -> None:
    write(node, "hall", "gone", [1.0, 2.0], [1, 2])
    receiver.answer = lambda lines: (503, "") if lines else TAKEN
    auto_forward(node, "on", receiver.url, "--name", "big")
    wait_for("the failure", lambda: shown(node)["state"] == "failing")
    node.command("series", "delete", "hall", "gone", "--yes")
    receiver.answer = lambda _: TAKEN
    node.wait_problem("auto-forward to big: 2 readings were dropped or deleted unsent")
    assert shown(node)["lost"] == 2


def test_off_leaves_no_part_of_the_url_in_the_state(
    node: Node, receiver: LineReceiver, tmp_path: Path
) -> None:
    def settings() -> bytes:
        node.command("backup", str(tmp_path / "one.backup"))
        with (tmp_path / "one.backup").open("rb") as file:
            return b"".join(
                value for table, _, value in BackupReader(file, where="").records() if table == "settings"
            )

    write(node, "hall", "temperature", [1.0])
    auto_forward(node, "on", f"{receiver.url}&key=hush", token="hush")
    wait_for("a stored position", lambda: b"version" in settings())
    assert settings().count(b"hush") == 2
    auto_forward(node, "off")
    assert b"version" in settings()
    assert b"hush" not in settings()


def test_on_is_refused_if_a_circle_closes_during_the_command(node: Node, receiver: LineReceiver) -> None:
    receiver.headers = {"X-Influxdb-Version": "1.8.0-raftberry", "X-Raftberry-Reaches": "00000000000000aa"}
    ways_back = []

    def answer(_):
        back = {"X-Raftberry-From": "cluster_id=00000000000000aa"}
        url = f"http://{node.web_address}/write"
        ways_back.append(httpx.post(url, headers=back, trust_env=False, timeout=60).status_code)
        return ways_back[-1], ""

    receiver.answer = answer
    assert "circle" in auto_forward(node, "on", receiver.url, status=5)
    assert ways_back[:2] == [204, 508]
    assert answer([]) == TAKEN
