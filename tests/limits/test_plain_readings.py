"""InfluxQL's plain readings are not bound by the limit on computed values, and take little memory on a real node."""

from __future__ import annotations

import json
from pathlib import Path

import httpx
import numpy as np
import pytest

from appliance.influxql import costs
from appliance.limits import MIB
from tests.limits.case import HANG_TIMEOUT_S, Target
from tests.limits.meter import own_mib
from tests.process.support.client import write
from tests.process.support.nodes import Node, Program

BEGIN_S = 1_700_000_000
FIELDS = ("a", "b", "c", "d", "e")
AT_ONCE = 100_000
ROW_COUNT = 4_200_000


@pytest.mark.long
@pytest.mark.process
@pytest.mark.timeout(3_600)
def test_select_star_streams_more_than_20_million_values_in_little_memory(tmp_path: Path) -> None:
    with Node("pi", tmp_path / "data", program=Program(may_fork=False)) as node:
        node.serve()
        # One line makes the series the fields of a measurement. gRPC then fills them much faster.
        line = f"line {','.join(f'{field}=0' for field in FIELDS)} {BEGIN_S * 10**9}"
        assert Target(node).http("POST", "/write", line.encode()) == "204"
        for first in range(0, ROW_COUNT, AT_ONCE):
            numbers = np.arange(first, first + AT_ONCE)
            for column, field in enumerate(FIELDS):
                write(node, "line", field, (numbers + column) % 1_000.0, (BEGIN_S + numbers) * 10**9)
        # Memory that the writes have left behind would hide what the query takes.
        node.checkpoint()
        node.terminate()
        node.serve()
        before_mib = most_mib = own_mib(node)
        row_count = 0
        with httpx.stream(
            "GET",
            f"http://{node.web_address}/query",
            params={"q": "SELECT * FROM line", "epoch": "s", "chunked": "true"},
            # InfluxDB's own clients get a document for each chunk, so the test need not hold the whole answer.
            headers={"accept": "application/x-msgpack"},
            timeout=HANG_TIMEOUT_S,
        ) as answer:
            for chunk in answer.iter_lines():
                most_mib = max(most_mib, own_mib(node))
                (result,) = json.loads(chunk)["results"]
                (table,) = result["series"]
                rows = np.array(table["values"])
                numbers = np.arange(row_count, row_count + len(rows))
                assert table["columns"] == ["time", *FIELDS]
                assert np.array_equal(rows[:, 0], BEGIN_S + numbers)
                assert np.array_equal(rows[:, 1:], (numbers[:, None] + np.arange(len(FIELDS))) % 1_000)
                row_count += len(rows)
    print(f"the node's memory grew from {before_mib} to {most_mib} MiB")
    assert "partial" not in result
    assert row_count == ROW_COUNT
    assert row_count * len(FIELDS) > 20_000_000
    assert (most_mib - before_mib) * MIB < costs.MEMORY_BYTES
