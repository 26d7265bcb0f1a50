"""A short run of the comparison with InfluxDB. script/check influxql is the long one."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.system.influxql_answers import run


@pytest.mark.parametrize("count", [200, pytest.param(800, marks=pytest.mark.long)])
def test_random_statements_get_the_answers_of_influxdb(tmp_path: Path, count: int) -> None:
    assert "none differs" in run(tmp_path, seed=2, count=count)
