"""The members that a superseding restore leaves behind."""

from __future__ import annotations

from appliance.model import Member


def members(letters: str) -> tuple[Member, ...]:
    """Return a member for each letter. Capitals vote."""
    return tuple(Member(ord(letter.lower()), letter.lower(), 1, "", letter.isupper()) for letter in letters)
