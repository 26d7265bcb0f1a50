"""Notes about times in options."""

from __future__ import annotations

import pytest

from appliance.cli.time_options import TimeType


@pytest.mark.parametrize(
    ("text", "date"),
    [
        ("2026", "2026-01-01"),
        ("202603", "2026-03-01"),
        ("20260131", "2026-01-31"),
        ("0", None),
        ("1000", None),
        ("202613", None),
        ("20260231", None),
        ("1767225600", None),
    ],
)
def test_a_number_that_looks_like_a_date_stays_seconds_with_a_note(
    capsys: pytest.CaptureFixture[str], text: str, date: str | None
) -> None:
    assert TimeType().convert(text, None, None) == int(text) * 10**9
    notes = capsys.readouterr().err
    assert notes.endswith(f"for the date, write {date}\n") if date else not notes
