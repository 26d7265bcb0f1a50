"""import never drops one of two values for a series and a time without showing both."""

from __future__ import annotations

from pathlib import Path

import pytest

from appliance.tools.importer import sorted_runs, text_spool
from appliance.tools.importer.table import blocks
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode

ROWS = "2025-10-26 02:00,11\n2025-10-26 02:30,12\n2025-10-26 02:00,13.5\n"
BOTH = "has 11 and 13.5 at 2025-10-26T02:00:00Z"


def save(folder: Path, content: str, name: str = "a.csv") -> str:
    (folder / name).write_text(content)
    return str(folder / name)


@pytest.mark.parametrize("run_readings", [1, 1000])
def test_two_values_for_one_time_need_an_option(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, run_readings: int
) -> None:
    monkeypatch.setattr(sorted_runs, "RUN_READINGS", run_readings)
    monkeypatch.setattr(blocks, "block_characters", lambda _: run_readings)
    file = save(tmp_path, f"time,t\n{ROWS}")
    refused = raftberry("import", file)
    assert (refused.status, node.writes) == (1, [])
    assert all(
        part in refused.err
        for part in (": 1 readings would", BOTH, "--timezone", "--sensor-column", "--keep-last")
    )
    kept = raftberry("import", file, "--keep-last")
    assert (kept.status, BOTH in kept.err) == (0, True)
    assert sorted(node.series["a", "t"].values()) == [12, 13.5]
    assert "3 readings" in raftberry("import", file, "--dry-run", "--timezone", "Europe/Rome").out


def test_the_refusals_lead_to_hours_that_count_from_midnight(raftberry: Raftberry, tmp_path: Path) -> None:
    file = save(tmp_path, "Fecha,Hora,t\n2024-10-27,24,1\n2024-10-27,25,2\n")
    command = ("import", file, "--dry-run", "--timezone", "Europe/Madrid")
    assert "--time 'Fecha+HOUR'" in raftberry(*command).err
    assert "--count-hours" in raftberry(*command, "--time", "Fecha+Hora").err
    assert "--time DATE+HOUR" in raftberry(*command, "--count-hours").err
    assert "to 2024-10-27T23:00:00Z" in raftberry(*command, "--time", "Fecha+Hora", "--count-hours").out


def test_a_later_row_of_the_plain_form_counts_with_a_warning(raftberry: Raftberry, tmp_path: Path) -> None:
    result = raftberry("import", save(tmp_path, f"timestamp,value\n{ROWS}"), "--sensor", "s", "--metric", "m")
    assert (result.status, BOTH in result.err, "--timezone" in result.err) == (0, True, True)


def test_a_later_line_counts_with_a_warning(raftberry: Raftberry, tmp_path: Path) -> None:
    result = raftberry("import", save(tmp_path, "air t=11 1761444000\nair t=13.5 1761444000\n", "a.lp"))
    assert (result.status, BOTH in result.err) == (0, True)


def test_two_files_may_overlap_if_they_agree(
    raftberry: Raftberry, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(text_spool, "KNOWN_TEXTS_MAX", 1)
    content = "entity_id,state,last_changed\na,eco,2026-01-05\na,away,2026-01-06\na,7,2026-01-07\n"
    file = save(tmp_path, content)
    assert (
        "3 readings are there twice with the same value" in raftberry("import", file, file, "--dry-run").out
    )
    result = raftberry("import", file, save(tmp_path, content.replace("eco", "boost"), "b.csv"), "--dry-run")
    assert (result.status, "has 'eco' and 'boost'" in result.err) == (1, True)


def test_replaced_values_of_the_cluster_are_named(raftberry: Raftberry, tmp_path: Path) -> None:
    assert "replaced" not in raftberry("import", save(tmp_path, "time,t\n2026-01-05,1.5\n2026-01-06,2\n")).err
    result = raftberry("import", save(tmp_path, "time,t\n2026-01-05,7\n2026-01-06,2\n"))
    assert (
        "1 readings replaced another stored value, such as '1.5' of a t at 2026-01-05T00:00:00Z" in result.err
    )


@pytest.mark.parametrize(
    ("row_count", "corrected", "status"), [(20, 10, 0), (20, 11, 1), (2000, 20, 0), (2000, 21, 1)]
)
def test_a_table_of_timestamp_and_value_takes_only_a_few_corrections(
    raftberry: Raftberry, tmp_path: Path, row_count: int, corrected: int, status: int
) -> None:
    rows = [
        f"{1767607200 + row},{value}\n"
        for value, count in enumerate((row_count, corrected))
        for row in range(count)
    ]
    assert (
        raftberry("import", save(tmp_path, "timestamp,value\n" + "".join(rows)), "--dry-run").status == status
    )
