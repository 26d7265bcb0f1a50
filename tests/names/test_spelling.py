"""Composed and decomposed spellings give the same name, unless a series is already stored with the decomposed one."""

from __future__ import annotations

from unicodedata import normalize

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.limits import NAME_BYTES_MAX
from appliance.names.spelling import composed, is_same_unit, kept_name, spellings

SPELLED, COMPOSED = "Tu\u0308r", "T\u00fcr"
LONGER = "\u0958"
"""A letter of 3 bytes whose normal form has 6."""


def test_the_composed_spelling_is_listed_after_the_original() -> None:
    assert spellings(SPELLED) == (SPELLED, COMPOSED)
    assert spellings(COMPOSED) == (COMPOSED,)
    assert spellings("door") == ("door",)


def test_a_name_that_would_become_too_long_stays_as_it_is() -> None:
    assert composed(LONGER) == normalize("NFC", LONGER) != LONGER
    assert composed(LONGER * 66) == LONGER * 66


@given(st.text(max_size=NAME_BYTES_MAX // 4))
def test_a_composed_text_stays_and_is_never_too_long(text: str) -> None:
    once = composed(text)
    assert composed(once) == once
    assert len(once.encode()) <= NAME_BYTES_MAX


@pytest.mark.parametrize(
    ("stored", "kept"),
    [
        (set[tuple[str, str]](), (COMPOSED, "t")),
        ({(COMPOSED, "t")}, (COMPOSED, "t")),
        ({(SPELLED, "t")}, (SPELLED, "t")),
        ({(SPELLED, "t"), (COMPOSED, "t")}, (SPELLED, "t")),
    ],
)
def test_only_a_stored_series_keeps_its_spelling(stored: set[tuple[str, str]], kept: tuple[str, str]) -> None:
    def find(sensor: str, metric: str) -> object | None:
        return (sensor, metric) if (sensor, metric) in stored else None

    assert kept_name(find, SPELLED, "t") == kept
    assert kept_name(find, COMPOSED, "t") == (COMPOSED, "t")


def test_the_micro_sign_and_the_greek_mu_are_one_unit() -> None:
    assert is_same_unit("\u00b5g/m³", "\u03bcg/m³")
    assert is_same_unit("k\u2126", "k\u03a9")
    assert not is_same_unit("\u00b5g/m³", "mg/m³")
