"""Every later version reads the messages that a version stored or sent, and encodes them to the same bytes."""

from __future__ import annotations

from tests.golden_messages import describe, missing_fields, parse, read_lines


def test_golden_bytes_keep_their_meaning() -> None:
    for name, encoded, text in read_lines():
        message = parse(name, encoded)
        assert describe(message) == text, name
        assert message.SerializeToString(deterministic=True) == encoded, name


def test_every_field_has_golden_bytes() -> None:
    """A new field needs a line. `python -m tests.golden_messages` adds it and keeps the others."""
    assert missing_fields() == set()
