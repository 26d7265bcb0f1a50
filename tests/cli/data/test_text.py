"""Hard texts in the commands: unchanged in every format, and read back equal from an export."""

from __future__ import annotations

import csv
import io
import json
import math
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.limits import MESSAGE_BYTES_MAX, SERIES_MAX, TEXT_BYTES_MAX
from appliance.names.origins import FieldType, Origin
from appliance.tools.importer import text_spool
from appliance.util.text_cells import text_cell, text_in_cell
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode

pytestmark = pytest.mark.slow

SECOND = 10**9
NOON = 1_767_268_800 * SECOND
NUMBERS = {NOON: 1.013, NOON + SECOND: math.inf}

COMPUTED = [
    "=1+1",
    " =1",
    "+a",
    "-a",
    "@a",
    "\t1",
    "007",
    "1e5",
    "1,5",
    "2026-01-31",
    "12:30",
    "NaN",
    "TRUE",
    "",
    *("Jan 5", "MARCH1", "5. Okt. 2026", "1-déc", "3 PM", "3:15 a.m.", "2026-01-31T12:00:00", "1月5日", "¥5"),
    *("#N/A", "#DIV/0!", "#WERT!", "WAHR", "faux"),
]
TEXTS = [
    *COMPUTED,
    *(
        "unavailable",
        "'",
        "'=1",
        'a "b", c; d',
        " spaces ",
        "a\nb",
        "a\r\nb\r",
        "\n\ufeffa",
        "a\0\0\0\0\0b",
        "\\n",
    ),
    *("\x1b[31mred\x1b]0;title\x07\x9b", "a\u2028b", "<script>", "ü" * (TEXT_BYTES_MAX // 2)),
]


@pytest.fixture
def stored(node: ServedNode) -> ServedNode:
    """Store hard texts, and numbers of the same name at the same times."""
    node.store("a", "state", {NOON + place * SECOND: text for place, text in enumerate(TEXTS)})
    node.store("=b", "only text", {NOON: "1"})
    node.store("a", "state", NUMBERS)
    return node


@given(st.text(st.characters(exclude_categories=("Cs",))) | st.text("'\"=1 ,\n"))
def test_every_text_comes_back_from_its_cell(text: str) -> None:
    ((cell,),) = csv.reader(io.StringIO(text_cell(text), newline=""))
    assert text_in_cell(cell) == text


@pytest.mark.parametrize("text", COMPUTED)
def test_a_spreadsheet_computes_no_text(text: str) -> None:
    assert text_cell(text) == f'"\'{text}"'


@pytest.mark.parametrize("text", ["heat", "May", "Cotton 60", "Room 5", "#ff0000", "error 5 at 3"])
def test_other_text_gets_no_apostrophe(text: str) -> None:
    assert text_cell(text) == f'"{text}"'


def test_every_format_keeps_the_texts(raftberry: Raftberry, stored: ServedNode) -> None:
    def shown(output: str) -> str:
        return raftberry("query", "a", "--text", "-o", output).out

    def texts(rows) -> list[str]:
        return [row["value"] for row in rows if row["value_type"] == "text"]

    assert texts(json.loads(shown("json"))) == TEXTS
    assert texts(map(json.loads, shown("jsonl").splitlines())) == TEXTS
    assert list(map(text_in_cell, texts(csv.DictReader(io.StringIO(shown("csv"), newline=""))))) == TEXTS
    table = shown("table").split("\n")
    assert len(table) == len(TEXTS) + 4
    assert all(line.isprintable() for line in table)


@pytest.mark.parametrize("command", [["query", "-o", "csv"], ["query", "-o", "json"], ["export"]])
def test_no_text_controls_a_terminal(raftberry: Raftberry, stored: ServedNode, monkeypatch, command) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    shown = raftberry(*command, "--text").out
    assert "31mred" in shown
    assert shown.replace("\n", "").isprintable()


def test_an_origin_is_escaped_in_a_table_and_whole_in_json(raftberry: Raftberry, node: ServedNode) -> None:
    node.store("a", "state", NUMBERS, Origin("m", (("k", "v\x1b"),), "f", FieldType.BOOLEAN))
    assert "m,k=v\\x1b f (boolean)" in raftberry("series", "--origins").out
    assert json.loads(raftberry("series", "--origins", "-o", "json").out)[0]["origins"][0]["tags"] == {
        "k": "v\x1b"
    }


@pytest.mark.parametrize(
    "options",
    [
        [],
        ["--wide"],
        ["--for-excel", "de", "--timezone", "Europe/Rome"],
        ["--wide", "--for-excel", "en-GB", "--timezone", "Asia/Tokyo"],
    ],
)
def test_an_export_is_read_back_equal(
    raftberry: Raftberry, stored: ServedNode, tmp_path: Path, options
) -> None:
    file = str(tmp_path / "all.csv")
    assert raftberry("export", file, "--text", *options).status == 0
    before = stored.series, stored.texts
    stored.delete_all()
    zone = options[-2:] if "--timezone" in options else []
    assert raftberry("import", file, *zone).status == 0
    assert (stored.series, stored.texts) == before
    stored.store("a", "state", {NOON: "another"})
    assert raftberry("import", file, *zone, "--yes").out.endswith(" 1 written now\n")


HEADER = "time,sensor,metric,value,value_type\n"


def test_many_long_texts_fit_into_messages_and_longer_ones_are_counted(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(text_spool, "KNOWN_TEXTS_MAX", 10)
    count = 2 * MESSAGE_BYTES_MAX // TEXT_BYTES_MAX
    texts = {NOON + place: f"{place:x<{TEXT_BYTES_MAX}}" for place in range(count)}
    rows = [f"2026-01-01T12:00:00.{time - NOON:09}Z,a,b,{text},text\n" for time, text in texts.items()]
    (tmp_path / "a.csv").write_text(
        f"{HEADER}{''.join(rows)}2026-01-02,a,b,{'x' * (TEXT_BYTES_MAX + 1)},text\n"
    )
    assert raftberry("import", str(tmp_path / "a.csv")).status
    assert not node.texts
    assert "1 text skipped" in raftberry("import", str(tmp_path / "a.csv"), "--yes").err
    assert node.texts == {("a", "b"): texts}


HISTORY = """entity_id,state,last_changed
sensor.t,21.5,2026-01-01T12:00:00.000Z
sensor.t,unavailable,2026-01-01T12:00:01.000Z
light.hall,on,2026-01-01T12:00:00.000Z
sensor.washer,"Cotton, 60",2026-01-01T12:00:00.000Z
"""


def test_series_of_text_count_towards_their_own_limit(raftberry: Raftberry, node, tmp_path: Path) -> None:
    (tmp_path / "history.csv").write_text(HISTORY)
    node.status["series_count"] = SERIES_MAX - 1
    node.status["text_series_count"] = SERIES_MAX - 2
    assert "series of text, and this would add 3" in raftberry("import", str(tmp_path / "history.csv")).err
    node.status["text_series_count"] -= 1
    assert raftberry("import", str(tmp_path / "history.csv")).status == 0
