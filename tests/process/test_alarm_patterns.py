"""Patterns that name sensors with a slash, and the words of `alarm list`, on a real node."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator

import pytest

from tests.process.support.alarm_steps import sense
from tests.process.support.nodes import Cluster, Node, wait_for

ROOM = "zigbee2mqtt/Living room"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Cluster(tmp_path_factory.mktemp("patterns"), size=1, secured=True) as made:
        made.form()
        sense(made.nodes[0], 35, ROOM, "barn/east", "shed")
        yield made.nodes[0]


def run(node: Node, *words: str) -> tuple[dict[str, object], str]:
    """Return the row that a command prints, and its notes."""
    done = node.command(*words, "-o", "jsonl")
    return json.loads(done.stdout), done.stderr


@pytest.mark.parametrize(
    ("typed", "stored", "note"),
    [
        (ROOM, f"{ROOM}/*", f"the alarm watches '{ROOM}/*'"),
        ("zigbee2mqtt/*", "zigbee2mqtt/*/*", "the alarm watches 'zigbee2mqtt/*/*'"),
        ("shed/temperature", "shed/temperature", ""),
        ("barn/temperature", "barn/temperature", "'barn/*/temperature' matches 1 series"),
        ("barn", "barn/*", "'barn/*/*' matches 1 series"),
        ("attic/north", "attic/north", "read as sensor 'attic', metric 'north'"),
    ],
)
def test_an_alarm_watches_the_sensors_of_a_pattern_that_matches_no_series(
    node: Node, typed: str, stored: str, note: str
) -> None:
    row, notes = run(node, "alarm", "set", "quiet", typed, "--silent", "1h")
    assert row["series"] == stored
    assert note in notes
    assert ("no series" in notes) is bool(note)


def test_policies_and_tokens_keep_their_pattern_and_warn(node: Node) -> None:
    row, notes = run(node, "policy", "set", ROOM, "--keep", "1d")
    assert row["series"] == ROOM
    assert f"'{ROOM}/*' matches 1 series" in notes
    _, notes = run(
        node, "token", "create", "t", "--write", ROOM, "--read", "zigbee2mqtt/*", "--read", "shed/t*e"
    )
    assert notes.count("warning") == 1
    assert f"'{ROOM}/*' matches 1 series" in notes
    assert run(node, "token", "list")[0]["write"] == [ROOM]


def test_a_table_says_pending_and_recovering_and_programs_read_the_words_they_know(node: Node) -> None:
    def states(output: str) -> dict[str, str]:
        text = node.command("alarm", "list", "-o", output).stdout
        if output == "json":
            return {row["alarm"]: f"{row['state']} {row['recovering']}" for row in json.loads(text)}
        return {line.split()[0]: line for line in text.splitlines()}

    run(node, "alarm", "set", "slow", "barn/east/temperature", "--above", "30", "--for", "1h")
    run(node, "alarm", "set", "quick", "shed/temperature", "--above", "30")
    wait_for("the alarm", lambda: states("json")["quick"] == "ringing False")
    sense(node, 20, "shed")
    table, rows = states("table"), states("json")
    assert (rows["slow"], rows["quick"]) == ("running False", "ringing True")
    assert " pending" in table["slow"]
    assert " recovering " in table["quick"]


def test_a_metric_with_a_slash_is_found(node: Node) -> None:
    node.command("write", "sensor.wind", "km/h", "10")
    row, notes = run(node, "alarm", "set", "wind", "sensor.wind/km/h", "--above", "50")
    assert row["watched"] == 1
    assert "sensor 'sensor.wind', metric 'km/h'" in notes
    _, notes = run(node, "policy", "set", "sensor.wind/km/h", "--keep", "1d")
    assert "'sensor.wind/km?h' matches 1 series" in notes


def test_an_alarm_set_before_its_sensor_warns_with_the_command_that_mends_it(node: Node) -> None:
    _, notes = run(node, "alarm", "set", "early", "z2m/Bed room", "--above", "30")
    assert "read as sensor 'z2m', metric 'Bed room'" in notes
    assert "'z2m/Bed room/*'" in notes
    sense(node, 35, "z2m/Bed room")
    mend = "raftberry alarm set early 'z2m/Bed room/*' --above 30"
    wait_for("the warning", lambda: mend in node.command("status").stderr)
    assert mend in node.command("alarm", "list").stderr
    assert run(node, *shlex.split(mend)[1:])[0]["watched"] == 1
    assert "early" not in node.command("status").stderr + node.command("alarm", "list").stderr
