"""Exports of InfluxDB: every number is there once, under the name that its line gets on the way in."""

from __future__ import annotations

import gzip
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


@pytest.fixture
def export(tmp_path: Path) -> Path:
    """Write an export of all databases."""
    path = tmp_path / "export"
    path.write_text(HEAD + LINES)
    return path


@pytest.mark.parametrize("piece_bytes", [1, 50, 200, 1 << 20])
def test_every_number_is_there_wherever_the_file_is_cut(
    raftberry: Raftberry,
    export: Path,
    node: ServedNode,
    monkeypatch: pytest.MonkeyPatch,
    piece_bytes: int,
) -> None:
    monkeypatch.setattr(lines, "PIECE_BYTES", piece_bytes)
    result = raftberry("import", str(export), "--yes")
    assert (result.status, result.out) == (0, "export: 6 rows in 5 series, 6 written now\n")
    assert node.series == SERIES
    text = f'one "two"\n# CONTEXT-RETENTION-POLICY:other\nx y=1 {THEN}\n'
    assert node.texts == {("sensor.kitchen", "°C.state"): {THEN: text}}
    assert "not read: _internal/monitor" in result.err


def test_a_text_keeps_its_line_ends_and_a_long_one_is_counted(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path
) -> None:
    content = f'a b="1\r\n2",c="{"x" * 1024}",d="{"x" * 1025}",e={2**64 - 1}u {THEN // 10**9}\r\n'
    (tmp_path / "lines").write_bytes(content.encode())
    assert "1 texts left out" in raftberry("import", str(tmp_path / "lines"), "--yes").err
    assert node.texts == {("a", "b"): {THEN: "1\r\n2"}, ("a", "c"): {THEN: "x" * 1024}}
    assert node.series == {("a", "e"): {THEN: 2.0**64}}


def test_a_packed_export_goes_on_from_a_day_under_a_prefix(
    raftberry: Raftberry, tmp_path: Path, node: ServedNode
) -> None:
    path = tmp_path / "export.gz"
    path.write_bytes(gzip.compress((HEAD + LINES).encode()))
    assert raftberry("import", str(path), "--prefix", "old/", "--start", "2023-11-15T00:00:00Z").status == 0
    assert node.series == {("old/pi", "cpu.usage"): {THEN + DAY: 1e21}}


def test_one_policy_is_read_at_a_time(raftberry: Raftberry, export: Path, node: ServedNode) -> None:
    with export.open("a") as file:
        file.write(f"# CONTEXT-DATABASE:home\n# CONTEXT-RETENTION-POLICY:year\ncpu,host=pi usage=7 {THEN}\n")
    refused = raftberry("import", str(export), "--yes")
    assert refused.status == 1
    assert "'autogen' and 'year'" in refused.err
    missing = raftberry("import", str(export), "--policy", "week")
    assert missing.status == 1
    assert "it names: _internal/monitor, home/autogen, home/year" in missing.err
    assert raftberry("import", str(export), "--policy", "year").status == 0
    assert node.series == {("pi", "cpu.usage"): {THEN: 7}}


def test_plain_lines_are_known_by_their_content(
    raftberry: Raftberry, tmp_path: Path, node: ServedNode
) -> None:
    path = tmp_path / "lines.txt"
    path.write_text(f"kitchen temperature=21.5 {THEN}\nkitchen temperature=warm {THEN + 1}\n")
    refused = raftberry("import", str(path))
    assert refused.status == 1
    assert "a value is no number" in refused.err
    assert raftberry("import", str(path), "--skip-bad").status == 0
    assert node.series == {("kitchen", "temperature"): {THEN: 21.5}}


@pytest.mark.parametrize(("unit", "scale"), [("s", 10**9), ("ms", 10**6), ("us", 10**3), ("ns", 1)])
@pytest.mark.parametrize("start", ["", "\ufeff", "\ufeff# DML\n"])
def test_the_unit_of_times_is_recognised(
    raftberry: Raftberry, tmp_path: Path, node: ServedNode, unit: str, scale: int, start: str
) -> None:
    path = tmp_path / "gas.txt"
    path.write_text(f'{start}gas note="new" {THEN // scale}\ngas value=64 {THEN // scale}\n')
    assert raftberry("import", str(path)).status == 0
    assert raftberry("import", str(path), "--time-unit", unit).status == 0
    assert node.series == {("gas", "value"): {THEN: 64}}


def test_a_last_line_is_left_out_wherever_it_is_cut(raftberry: Raftberry, tmp_path: Path) -> None:
    path = tmp_path / "gas.txt"
    last = f'gas v=2,n="a" {THEN + DAY}'
    for length in range(1, len(last)):
        path.write_text(f"gas v=1 {THEN}\n{last[:length]}\0\0")
        result = raftberry("import", str(path), "--dry-run")
        assert "the last line is cut off and left out" in result.out
        assert "gas v: 1 readings" in result.out
    path.write_text(f"gas v=1 {THEN}\n{last}")
    assert "gas v: 2 readings" in raftberry("import", str(path), "--dry-run").out


@pytest.mark.parametrize(
    ("content", "options", "complaint"),
    [
        ("kitchen temperature=21.5\n", (), "has no time"),
        (f"kitchen temperature=21.5 {THEN}\n", ("--sensor", "a"), "leave out the options for tables"),
        (f'kitchen text="open {THEN}\n', (), "a text is not closed"),
        ("kitchen temperature=21.5 86400000\n", (), "its time is in 1970"),
        (f"kitchen temperature=21.5 {THEN}\n", ("--time-unit", "digits"), "count from 1970"),
        ("time,value\n2026-01-01,1\n", ("--policy", "autogen"), "no retention policies"),
    ],
)
def test_invalid_files_and_options_are_refused(
    raftberry: Raftberry, tmp_path: Path, content: str, options: tuple[str, ...], complaint: str
) -> None:
    path = tmp_path / "bad"
    path.write_text(content)
    result = raftberry("import", str(path), *options)
    assert result.status == 1
    assert complaint in result.err
