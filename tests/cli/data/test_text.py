"""Text in the commands: shown only on request, unchanged in every format, and read back equal from an export."""

from __future__ import annotations

import csv
import io
import json
import math
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance import errors
from appliance.limits import MESSAGE_BYTES_MAX, SERIES_MAX, TEXT_BYTES_MAX
from appliance.names.origins import FieldType, Origin
from appliance.tools.importer import text_spool
from appliance.util.text_cells import text_cell, text_in_cell
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode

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


def test_a_word_without_the_option_is_refused_with_its_name(raftberry: Raftberry) -> None:
    assert "--text" in raftberry("write", "a", "b", "heat").err
    assert "--text" in raftberry("write", "a", "b", "heat", "--integer").err
    assert "--text" not in raftberry("write", "a", "b", "1e999").err
    assert "--text" not in raftberry("write", "a", "b", "1.5", "--integer").err


@pytest.mark.usefixtures("stored")
def test_a_policy_counts_the_text_that_it_drops(raftberry: Raftberry) -> None:
    assert "it matches 1 series now" in raftberry("policy", "set", "=b/*", "--keep", "1d").err
    assert "it matches 2 series now" in raftberry("policy", "set", "a/*", "--keep", "1d").err


@pytest.mark.parametrize("options", [[], ["--wide"]])
@pytest.mark.parametrize(("sensor", "text"), [("a", "x\n# DML\ny"), ("room=a t=1", "x")])
def test_an_export_is_never_taken_for_line_protocol(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path, options: list[str], sensor: str, text: str
) -> None:
    node.store(sensor, "s", {NOON: text})
    assert raftberry("export", str(tmp_path / "a.csv"), "--text", *options).status == 0
    node.delete_all()
    assert raftberry("import", str(tmp_path / "a.csv")).status == 0
    assert node.texts == {(sensor, "s"): {NOON: text}}


def test_a_text_is_written_up_to_its_limit(raftberry: Raftberry, node: ServedNode) -> None:
    longest = "ü" * (TEXT_BYTES_MAX // 2)
    assert raftberry("write", "a", "b", "-5", "--text").status == 0
    assert raftberry("write", "a", "b", longest, "--text").status == 0
    result = raftberry("write", "a", "b", f"{longest}.", "--text")
    assert (result.status, "1025 bytes" in result.err) == (2, True)
    assert raftberry("write", "a", "b", "5", "--text", "--integer").status == 2
    assert list(node.texts["a", "b"].values()) == ["-5", longest]
    assert not node.series


@pytest.mark.parametrize("command", [["query"], ["latest"], ["series"], ["series", "list"], ["export"]])
def test_text_changes_no_output_without_the_option(raftberry: Raftberry, stored: ServedNode, command) -> None:
    before = raftberry(*command).out
    assert "only text" in raftberry(*command, "--text").out
    stored.delete_all()
    stored.store("a", "state", NUMBERS)
    assert raftberry(*command).out == before


def test_a_name_with_only_text_names_the_option(raftberry: Raftberry, stored: ServedNode) -> None:
    for command in ("query", "latest"):
        assert "--text shows" in raftberry(command, "=b").err
        assert "--text" not in raftberry(command, "c").err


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


def test_a_watch_shows_text_on_request(raftberry: Raftberry) -> None:
    raftberry("write", "a", "b", "1", "--text", "--time", "now")
    raftberry("write", "a", "b", "2", "--time", "now")
    watch = ("watch", "--after", "0", "--count", "1", "-o", "json")
    assert json.loads(raftberry(*watch).out)["value"] == 2
    assert json.loads(raftberry(*watch, "--text").out)["value"] == "1"


def test_series_shows_origins_on_request(raftberry: Raftberry, stored: ServedNode) -> None:
    stored.store("a", "state", NUMBERS, Origin("m", (("k", "v\x1b"),), "f", FieldType.BOOLEAN))
    assert "m,k=v\\x1b f (boolean)" in raftberry("series", "--origins").out
    (row,) = json.loads(raftberry("series", "list", "--origins", "-o", "json").out)
    assert row["origins"] == [
        {"measurement": "m", "tags": {"k": "v\x1b"}, "field": "f", "field_type": "boolean"}
    ]


@pytest.mark.parametrize(
    "command",
    [
        *([name, "--text"] for name in ("query", "latest", "watch", "series", "export")),
        ["series", "--origins"],
        ["write", "a", "b", "c", "--text"],
        ["forward", "http://127.0.0.1:1/write", "--as-written", "--once"],
    ],
)
def test_a_node_of_an_earlier_version_is_named(raftberry: Raftberry, node: ServedNode, command) -> None:
    node.status["stores_text"] = None
    node.answers["Write"] = errors.InvalidArgument("value", "is empty")
    result = raftberry(*command)
    assert (bool(result.status), result.out) == (True, "")
    assert "node-1 is of an earlier version" in result.err


def test_an_aggregate_that_an_earlier_version_lacks_is_named(raftberry: Raftberry, node: ServedNode) -> None:
    node.answers["Query"] = errors.InvalidArgument("aggregations", "12 is not known")
    assert "earlier version, which knows no median" in raftberry("query", "--aggregate", "median").err


def test_a_cluster_in_the_middle_of_an_upgrade_says_so(raftberry: Raftberry, stored: ServedNode) -> None:
    stored.status["stores_text"] = False
    result = raftberry("latest", "--text")
    assert (result.status, "until all its members are upgraded" in result.err) == (0, True)


def test_export_says_when_it_leaves_text_out(raftberry: Raftberry, stored: ServedNode) -> None:
    assert "the text of 2 series is left out" in raftberry("export").err
    stored.store("a", "state", {0: 1.0})
    assert "left out" not in raftberry("export", "--end", "2000-01-01").err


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
    assert raftberry("import", file, *zone).out.endswith(" 1 written now\n")


HEADER = "time,sensor,metric,value,value_type\n"


@pytest.mark.parametrize(
    ("row", "complaint"),
    [
        ("2026-01-01T00:00:00Z,a,b,warm,float\n", "'warm' is no float"),
        (f"2026-01-01T00:00:00Z,a,b,{2**63},integer\n", "is no integer"),
        ("2026-01-01T00:00:00Z,a,b,1,te", "'te' is none of the types"),
        ("2026-01-01T00:00:00Z,a,,1,float\n", "is missing"),
        ("2026-01-01T00:00:00Z,a,b,1\n", "4 cells"),
        ("2026-01-01\0,a,b,1,float\n", "is not a time"),
        ("noon,a,b,1,float\n", "'noon' is not a time"),
        ('2026-01-01T00:00:00Z,a,b,"cut', "cut off"),
    ],
)
def test_a_damaged_export_is_refused(
    raftberry: Raftberry, node, tmp_path: Path, row: str, complaint: str
) -> None:
    (tmp_path / "a.csv").write_text(f"{HEADER}2026-01-02T00:00:00Z,a,b,1,float\n{row}")
    result = raftberry("import", str(tmp_path / "a.csv"))
    assert (bool(result.status), node.series) == (True, {})
    assert "line 3" in result.err
    assert complaint in result.err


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
    assert "1 texts left out" in raftberry("import", str(tmp_path / "a.csv")).err
    assert node.texts == {("a", "b"): texts}


HISTORY = """entity_id,state,last_changed
sensor.t,21.5,2026-01-01T12:00:00.000Z
sensor.t,unavailable,2026-01-01T12:00:01.000Z
light.hall,on,2026-01-01T12:00:00.000Z
sensor.washer,"Cotton, 60",2026-01-01T12:00:00.000Z
"""


@pytest.mark.parametrize("options", [[], ["--on-off"]])
def test_the_history_of_home_assistant_keeps_its_text(
    raftberry: Raftberry, node, tmp_path: Path, options
) -> None:
    (tmp_path / "history.csv").write_text(HISTORY)
    assert raftberry("import", str(tmp_path / "history.csv"), *options).status == 0
    numbers = {("sensor.t", "state"): {NOON: 21.5}}
    texts = {
        ("sensor.t", "state"): {NOON + SECOND: "unavailable"},
        ("sensor.washer", "state"): {NOON: "Cotton, 60"},
    }
    (numbers if options else texts)["light.hall", "state"] = {NOON: 1.0 if options else "on"}
    assert (node.series, node.texts) == (numbers, texts)


@pytest.mark.parametrize(
    ("states", "expected", "notes"),
    [
        (["21.50", "-3", "1e-05", "unavailable", "", "nan"], [21.5, -3, 1e-5, "unavailable"], []),
        (["None", "-", "n/a", "1E999", "x\n# DML\ny"], ["None", "-", "n/a", "1E999", "x\n# DML\ny"], []),
        (["007", "1E5"], [7, 1e5], ["2 cells may be text, and are read as numbers, such as '007'"]),
        (["2026.10", "2026.10.1"], [2026.1, "2026.10.1"], ["1 series get both numbers and text"]),
        (["2.5", "1,5"], [2.5, "1,5"], ["1 series get both numbers and text"]),
        (["1.013", "1,5"], [1.013, "1,5"], ["1 series get both numbers and text"]),
        (["1,5"], [1.5], ["1 cells may be text"]),
    ],
)
def test_a_state_is_read_as_home_assistant_reads_it_or_with_a_note(
    raftberry: Raftberry, node, tmp_path: Path, states: list[str], expected: list[object], notes: list[str]
) -> None:
    rows = "".join(f'sensor.p,"{state}",2026-01-01T12:00:0{at}.000Z\n' for at, state in enumerate(states))
    (tmp_path / "history.csv").write_text(f"entity_id,state,last_changed\n{rows}")
    result = raftberry("import", str(tmp_path / "history.csv"))
    name = "sensor.p", "state"
    stored = node.series.get(name, {}) | node.texts.get(name, {})
    assert [stored[time] for time in sorted(stored)] == expected
    assert all(note in result.err for note in notes)
    assert result.err.count("may be text") + result.err.count("both numbers") == len(notes)


def test_series_of_text_count_towards_their_own_limit(raftberry: Raftberry, node, tmp_path: Path) -> None:
    (tmp_path / "history.csv").write_text(HISTORY)
    node.status["series_count"] = SERIES_MAX - 1
    node.status["text_series_count"] = SERIES_MAX - 2
    assert "series of text, and this would add 3" in raftberry("import", str(tmp_path / "history.csv")).err
    node.status["text_series_count"] -= 1
    assert raftberry("import", str(tmp_path / "history.csv")).status == 0


def test_an_import_waits_for_a_new_cluster_to_take_text(raftberry: Raftberry, node, tmp_path: Path) -> None:
    node.node.other_fields.append(
        lambda status: replace(status, stores_text=node.calls.count("GetStatus") > 1)
    )
    (tmp_path / "history.csv").write_text(HISTORY)
    assert "left out" not in raftberry("import", str(tmp_path / "history.csv")).err
    assert len(node.texts) == 3


def test_other_tables_give_no_text(raftberry: Raftberry, node: ServedNode, tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text(
        "time,t,note\n2026-01-01 12:00,1,warm\n2026-01-01 13:00,unavailable,cold\n"
    )
    assert raftberry("import", str(tmp_path / "a.csv")).status == 0
    assert (node.series, node.texts) == ({("a", "t"): {NOON: 1.0}}, {})


def test_an_earlier_version_gets_the_numbers_and_the_user_a_warning(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path
) -> None:
    node.status["stores_text"] = None
    (tmp_path / "history.csv").write_text(HISTORY)
    result = raftberry("import", str(tmp_path / "history.csv"))
    assert (result.status, "3 texts are left out" in result.err) == (0, True)
    assert (node.series, node.texts) == ({("sensor.t", "state"): {NOON: 21.5}}, {})
