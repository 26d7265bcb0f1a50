"""Exports of InfluxDB: every number is there once, wherever the file or its pieces end."""

from __future__ import annotations

from pathlib import Path

import pytest

from appliance.tools.importer import lines
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode

THEN = 1_700_000_000_000_000_000
DAY = 86_400 * 10**9
LARGE = (1 << 62) + 1
"""An integer that a double cannot hold exactly."""

HEAD = """# INFLUXDB EXPORT: 1677-09-21T00:12:43Z - 2262-04-11T23:47:16Z
# DDL
CREATE DATABASE _internal WITH NAME monitor
CREATE DATABASE home WITH NAME autogen
# DML
# CONTEXT-DATABASE:_internal
# CONTEXT-RETENTION-POLICY:monitor
# writing wal data
runtime,hostname=old Alloc=1i 1700000000000000000
# CONTEXT-DATABASE:home
# CONTEXT-RETENTION-POLICY:autogen
# writing tsm data
"""
LINES = f"""cpu,host=pi usage=1.5 {THEN}
cpu,host=pi usage=1e+21 {THEN + DAY}
°C,domain=sensor,entity_id=kitchen state="one \\"two\\"
# CONTEXT-RETENTION-POLICY:other
x y=1 {THEN}
" {THEN}
°C,domain=sensor,entity_id=kitchen value=21.5 {THEN}
# writing wal data
energy,host=pi total={LARGE}i {THEN}
energy,host=pi is\\ on=true {THEN}
"""
SERIES = {
    ("pi", "cpu.usage"): {THEN: 1.5, THEN + DAY: 1e21},
    ("sensor.kitchen", "°C"): {THEN: 21.5},
    ("pi", "energy.total"): {THEN: LARGE},
    ("pi", "energy.is on"): {THEN: 1.0},
}


@pytest.mark.parametrize("piece_bytes", [1, 50, 200, 1 << 20])
def test_every_number_is_there_wherever_the_file_is_cut(
    raftberry: Raftberry,
    tmp_path: Path,
    node: ServedNode,
    monkeypatch: pytest.MonkeyPatch,
    piece_bytes: int,
) -> None:
    monkeypatch.setattr(lines, "PIECE_BYTES", piece_bytes)
    (tmp_path / "export").write_text(HEAD + LINES)
    result = raftberry("import", str(tmp_path / "export"), "--yes")
    assert (result.status, result.out) == (0, "export: 6 rows in 5 series, 6 written now\n")
    assert node.series == SERIES
    text = f'one "two"\n# CONTEXT-RETENTION-POLICY:other\nx y=1 {THEN}\n'
    assert node.texts == {("sensor.kitchen", "°C.state"): {THEN: text}}
    assert "not read: _internal/monitor" in result.err


def test_a_last_line_is_left_out_wherever_it_is_cut(without_node: Raftberry, tmp_path: Path) -> None:
    path = tmp_path / "gas.txt"
    last = f'gas v=2,n="a" {THEN + DAY}'
    for length in range(1, len(last)):
        path.write_text(f"gas v=1 {THEN}\n{last[:length]}\0\0")
        result = without_node("import", str(path), "--dry-run")
        assert "the last line is cut off and skipped" in result.out
        assert "gas v: 1 reading," in result.out
    path.write_text(f"gas v=1 {THEN}\n{last}")
    assert "gas v: 2 readings" in without_node("import", str(path), "--dry-run").out
