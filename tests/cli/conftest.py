"""Clusters in memory, and a way to run a command line in this process."""

from __future__ import annotations

import io
import sys
from collections.abc import Callable, Iterator

import pytest
from msgspec import Struct

from appliance.cli.main import run
from tests.cli.served_node import ServedNode, served_cluster


class Result(Struct, frozen=True):
    """The result of a command."""

    status: int
    out: str
    err: str


Raftberry = Callable[..., Result]
AtTerminal = Callable[[str], None]


@pytest.fixture(autouse=True)
def first_node_stays_first(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the order of the endpoints on a busy machine."""
    monkeypatch.setattr("raftberry_grpc.rounds.HEAD_START_S", 120)


@pytest.fixture
def at_terminal(monkeypatch: pytest.MonkeyPatch) -> AtTerminal:
    """Return a function that makes standard input and output terminals, at which a person types an answer."""

    def type_answer(answer: str) -> None:
        monkeypatch.setattr(sys, "stdin", io.StringIO(f"{answer}\n"))
        for stream in (sys.stdin, sys.stdout):
            monkeypatch.setattr(stream, "isatty", lambda: True)

    return type_answer


@pytest.fixture
def node() -> Iterator[ServedNode]:
    with served_cluster(1) as (served,):
        yield served


@pytest.fixture
def nodes() -> Iterator[list[ServedNode]]:
    """A cluster of two, in place of `node`. node-1 leads."""
    with served_cluster(2) as served:
        yield served


@pytest.fixture
def without_node(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Raftberry:
    """Return a function that runs a command. It finds no node, and never the service of this machine."""
    monkeypatch.setenv("RAFTBERRY_ENDPOINTS", "unix:/dev/null/raftberry.sock")

    def invoke(*arguments: str) -> Result:
        capsys.readouterr()
        status = run(arguments)
        captured = capsys.readouterr()
        return Result(status, captured.out, captured.err)

    return invoke


@pytest.fixture
def raftberry(
    request: pytest.FixtureRequest, without_node: Raftberry, monkeypatch: pytest.MonkeyPatch
) -> Raftberry:
    """Return a function that runs a command against the `nodes` of the test, node-1 first, or against `node`."""
    nodes = (
        request.getfixturevalue("nodes")
        if "nodes" in request.fixturenames
        else [request.getfixturevalue("node")]
    )
    monkeypatch.setenv("RAFTBERRY_ENDPOINTS", ",".join(node.address for node in nodes))
    return without_node
