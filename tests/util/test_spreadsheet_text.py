"""Names in CSV files stay text in every spreadsheet, and come back as they were."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.util.spreadsheet_text import from_spreadsheet, to_spreadsheet


@pytest.mark.parametrize(
    "name", ["=1+2", "+1", "-5", "@SUM(A1)", "\t=1", "\r=1", "'=1+2", "''-x", "＝1"]
)  # fmt: skip
def test_a_name_that_a_spreadsheet_would_compute_gets_an_apostrophe(name: str) -> None:
    assert to_spreadsheet(name) == "'" + name
    assert from_spreadsheet("'" + name) == name


@pytest.mark.parametrize("name", ["", "kitchen", "'", "'tis", "''", "a=b", "5", "°C", " -"])
def test_names_that_are_not_formulas_stay_unchanged(name: str) -> None:
    assert to_spreadsheet(name) == name
    assert from_spreadsheet(name) == name


@given(st.text(st.sampled_from("'=+-@\t\rab "), max_size=6) | st.text())
def test_every_name_comes_back(name: str) -> None:
    assert from_spreadsheet(to_spreadsheet(name)) == name
