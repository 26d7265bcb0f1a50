"""Statements that read a day of 1,000 series: the table `queries` of `script/benchmark many_series`."""

from __future__ import annotations

import json
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

from benchmarks.fast_sensors.calls import medians_in_turns_ms, running, wait_until_idle
from benchmarks.harness.addresses import connect_http
from benchmarks.loads.panels import DAY_S, Panel, ask, fill, paths_of, plug_lines
from tests.process.support.nodes import Node, Program
from tests.system.influxql_answers import is_alike

ROUNDS: Final = 15

STATEMENTS: Final = {
    "the top 10 of 1,000 series": "SELECT top(value, plug, 10) FROM power WHERE {span}",
    "a count above a value, over 1,000 series": "SELECT count(value) FROM power WHERE value > 22 AND {span}",
    "the median of 1,000 series in 10 groups": (
        "SELECT median(value) FROM power WHERE {span} GROUP BY time(1h), floor"
    ),
}


def _connect(node: Node) -> closing[HTTPConnection]:
    return closing(connect_http(node.web_address))


def _answer(path: str, node: Node) -> object:
    with _connect(node) as connection:
        return json.loads(ask(connection, path)[1])


def measure_queries(programs: Sequence[Program]) -> Iterator[tuple[str, list[float]]]:
    """Yield each statement's title, and the CPU of a node of each version in ms. Their answers must be alike."""
    with tempfile.TemporaryDirectory(prefix="raftberry-queries-") as folder, ExitStack() as stack:
        nodes = [stack.enter_context(running(program, Path(folder, program.name))) for program in programs]
        with ExitStack() as connections:
            fill([connections.enter_context(_connect(node)) for node in nodes], plug_lines())
        for node in nodes:
            wait_until_idle(node)
        for title, statement in STATEMENTS.items():
            answer = partial(_answer, paths_of(Panel(title, statement, None, DAY_S))[0])
            ours, *others = map(answer, nodes)
            assert all(is_alike(ours, other) for other in others), f"the answers differ: {title}"
            yield title, list(medians_in_turns_ms(nodes, answer, ROUNDS).values())
