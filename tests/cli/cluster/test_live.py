"""The live view in a terminal."""

import pytest
from rich.console import Console

from appliance.cli.cluster.live import View
from appliance.cli.cluster.live_screen import renderable
from appliance.cli.cluster.survey import Answer
from appliance.times.text import Instant
from raftberry.v1 import cluster_pb2


@pytest.mark.parametrize(("height", "hidden"), [(14, 35), (24, 25), (48, 1)])
def test_the_values_take_only_the_lines_that_are_left(height, hidden):
    status = cluster_pb2.GetStatusResponse(
        name="a", role=cluster_pb2.ROLE_LEADER, problems=[{"text": "hot " * 45}]
    )
    value = {"sensor": "kitchen" * 20, "metric": "temperature", "value": 21.5, "time": Instant(0)}
    console = Console(width=80, height=height)
    with console.capture() as screen:
        console.print(renderable(View([Answer("a:7440", status, "")], [value] * 40), console))
    lines = screen.get().splitlines()
    assert len(lines) == height
    assert lines[-1].startswith(f"{hidden} more: raftberry latest")
    assert screen.get().count("21.5") == 40 - hidden


def test_only_a_hint_is_not_red() -> None:
    status = cluster_pb2.GetStatusResponse(name="a")
    status.problems.add(text="cluster of one", severity="hint")
    status.problems.add(text="disk is full", severity="critical")
    console = Console()
    segments = console.render(renderable(View([Answer("a:7440", status, "")], []), console))
    assert [one.text for one in segments if "problem" in one.text and one.style] == [
        "problem: a: disk is full"
    ]
