"""The checkers excuse nothing that Promises does not."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.simulation.reasons import Reason

DOCS = Path(__file__).parents[2] / "docs"
ONLY_WITH_0_2 = (Reason.BEFORE_SPOOLS, Reason.BEFORE_STORED_TIME)


@pytest.mark.parametrize("reason", [reason for reason in Reason if reason not in ONLY_WITH_0_2])
def test_a_reason_is_in_promises(reason: Reason) -> None:
    pages = ("start/promises.md", "reference/exceptions.md")
    assert any(reason.value in (DOCS / page).read_text() for page in pages)


@pytest.mark.parametrize("reason", ONLY_WITH_0_2)
def test_a_reason_about_an_old_release_is_in_its_rows_of_the_notes(reason: Reason) -> None:
    page = (DOCS / "reference/releases.md").read_text()
    assert reason.value in page[page.index("| 0.2.0 or older |") : page.index("| 0.1.0 |")]
