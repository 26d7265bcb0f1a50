"""The checkers excuse nothing that Promises does not."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.simulation.reasons import Reason

DOCS = Path(__file__).parents[2] / "docs"


@pytest.mark.parametrize("reason", Reason)
def test_a_reason_is_in_promises(reason: Reason) -> None:
    pages = ("start/promises.md", "reference/exceptions.md")
    assert any(reason.value in (DOCS / page).read_text() for page in pages)
