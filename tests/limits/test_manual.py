"""Each limit of docs/reference/limits.md can be reached at a port of a real node, and not passed."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from tests.limits.broker_client import allow_many_connections
from tests.limits.manual import broker, outage, series, settings  # noqa: F401 they register their limits
from tests.limits.manual.limit import LIMITS, Limit, Refused, Rig
from tests.process.support.forks import FORKS
from tests.process.support.nodes import ROOT, STEADY, Cluster

PAGE: Final = ROOT / "docs/reference/limits.md"
ROWS: Final = dict(
    re.findall(r"^\| (.+) \| (.+) \|$", re.sub(r"\[|\]\(.*?\)", "", PAGE.read_text()), re.M)[1:]
)

SECURED: Final = ("Alarms", "Logins", "Open invites", "Tokens")
"""The rows that need the local socket, or a cluster with certificates."""

SETTINGS: Final = {"RAFTBERRY_STORAGE__SHARE_COMMITS": "false"}
"""Thousands of calls would each wait for a group commit."""

TESTED_ELSEWHERE: Final = {
    "Readings": "tests/process/test_filling.py",
    "Disk for readings": "tests/process/test_filling.py",
    "Disk that stays free": "tests/process/test_full_disk.py",
    "Memory of a node": "tests/limits/test_costs.py",
    "Port": "tests/docs/test_defaults.py",
}
"""The rows that have no fixed figure for a client to reach."""

WITHOUT_A_CASE: Final = {
    # The cases of these rows count with them.
    "Last texts": ["128"],
    "Origins": ["256"],
    "Labels": ["512", "100"],
    "Topics that feed series": ["100"],
    # These are times. test_idle_connections.py has the first two, and `open_queries` the last.
    "Connections by gRPC": ["4", "11"],
    "Queries at a time": ["2"],
}
"""The other figures of the page."""


def figures_in(text: str) -> set[str]:
    return set(re.findall(r"\d+(?:,\d{3})*", text))


def test_each_figure_of_the_page_has_a_test() -> None:
    known = [(limit.row, limit.figure) for limit in LIMITS]
    known += [(row, figure) for row, figures in WITHOUT_A_CASE.items() for figure in figures]
    for what, text in ROWS.items():
        if not what.startswith(tuple(TESTED_ELSEWHERE)):
            tested = figures_in(" ".join(figure for row, figure in known if what.startswith(row)))
            assert tested, what
            assert figures_in(text) <= tested, what
    assert [path for path in TESTED_ELSEWHERE.values() if not (ROOT / path).exists()] == []


@pytest.fixture(scope="module", autouse=True)
def fork_servers() -> Iterator[None]:
    with FORKS.opened():
        yield


@pytest.mark.process
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize(
    "limit", [pytest.param(one, id=one.name, marks=[pytest.mark.long] * one.is_long) for one in LIMITS]
)
def test_a_node_takes_what_the_page_promises_and_no_more(limit: Limit, tmp_path: Path) -> None:
    (row,) = (text for what, text in ROWS.items() if what.startswith(limit.row))
    row = row.replace("as many again", ROWS["Series of numbers"])
    assert re.search(rf"(?<![\d,]){limit.figure}(?!,?\d)", row)
    distance = round(limit.margin * limit.amount)
    below, above = limit.amount - distance, limit.amount + max(distance, 1)
    allow_many_connections()
    options = SETTINGS | (STEADY if limit.node_count > 1 else {})
    with (
        Cluster(tmp_path, size=limit.node_count, secured=limit.row in SECURED, settings=options) as cluster,
        ExitStack() as held,
    ):
        cluster.start()
        rig = Rig(cluster, held)
        limit.reach(rig, 0, below)
        with pytest.raises(Refused) as refusal:
            limit.reach(rig, below, above)
    for words in refusal.value.args:
        assert (limit.said or limit.figure) in words or str(limit.amount) in words.replace(",", "")
