"""The checkers excuse nothing that Promises does not."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.simulation.reasons import Reason


@pytest.mark.parametrize("reason", Reason)
def test_a_reason_is_in_promises(reason: Reason) -> None:
    assert reason.value in (Path(__file__).parents[2] / "docs/promises.md").read_text()
