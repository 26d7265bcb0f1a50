"""A real node closes a connection without calls when docs/reference/limits.md says so."""

from __future__ import annotations

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from tests.limits.manual.http2 import GOAWAY, Connection
from tests.process.support.nodes import ROOT, Node


def minutes_until_closed(node: Node, call_count: int) -> float:
    began_s = time.monotonic()
    with closing(Connection(node.client_address)) as connection:
        connection.begin_calls(call_count)
        assert connection.finish_calls() == call_count
        assert (GOAWAY, 0) in connection.frames()
    return (time.monotonic() - began_s) / 60


@pytest.mark.long
@pytest.mark.process
@pytest.mark.timeout(3_600)
def test_an_idle_connection_is_closed_but_no_sooner_than_the_page_says(tmp_path: Path) -> None:
    """A slow machine only lengthens the time, so its upper bound is left to the timeout for a hang."""
    page = (ROOT / "docs/reference/limits.md").read_text()
    (soonest,) = re.findall(r"after (\d+) to \d+ minutes without a call", page)
    with ThreadPoolExecutor() as pool, Node("pi", tmp_path / "data") as node:
        node.serve()
        unused, used = pool.map(lambda call_count: minutes_until_closed(node, call_count), (0, 1))
    print(f"closed after {unused:.1f} minutes without any call, and {used:.1f} minutes after one")
    assert min(unused, used) >= int(soonest)
