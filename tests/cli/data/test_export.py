"""export at the limit of a sheet."""

from __future__ import annotations

import pytest

from appliance.cli.data import export_command

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("rows_max", "is_refused"), [(3, True), (4, False), (5, False)])
def test_more_rows_than_a_sheet_shows_are_refused(
    raftberry, node, tmp_path, monkeypatch, rows_max, is_refused
):
    monkeypatch.setattr(export_command, "SHEET_ROWS_MAX", rows_max)
    node.store("a", "t", {1_767_268_800 * 10**9 + step * 10**9: 1.5 for step in range(3)})
    file = tmp_path / "a.csv"
    result = raftberry("export", str(file), "--for-excel", "de")
    assert (result.status != 0, file.exists()) == (is_refused, not is_refused)
