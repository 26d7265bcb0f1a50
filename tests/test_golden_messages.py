"""Every later version reads the messages that a version stored or sent, and encodes them to the same bytes."""

from __future__ import annotations

import pytest

from tests.golden_messages import describe, missing_fields, parse, read_lines

LINES = read_lines()


@pytest.mark.parametrize(("name", "encoded", "text"), LINES, ids=lambda value: str(value)[:40])
def test_golden_bytes_keep_their_meaning(name: str, encoded: bytes, text: str) -> None:
    message = parse(name, encoded)
    assert describe(message) == text
    assert message.SerializeToString(deterministic=True) == encoded


def test_every_field_has_golden_bytes() -> None:
    """A new field needs a line. `python -m tests.golden_messages` adds it and keeps the others."""
    assert missing_fields() == set()
