"""Which texts of a message are no readings: times, identifiers, and what cannot be stored. Pure functions."""

from __future__ import annotations

import re
import unicodedata
from functools import lru_cache
from typing import Final

from appliance.limits import TEXT_BYTES_MAX
from appliance.mqtt.messages.devices import sender_of
from appliance.mqtt.messages.key_words import is_identifier
from appliance.mqtt.messages.payload_times import TIME_KEYS

TOO_LONG: Final = f"a text has more than {TEXT_BYTES_MAX} bytes"

_CONTROL: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]")
_DATE_AND_TIME: Final = re.compile(
    r"\s*+\d{4}[-/]\d\d[-/]\d\d[T ]\d\d:\d\d[\d:.,]*+ ?(?:Z|UTC|[+-][\d:]++)?\s*+", re.ASCII
)
_NOT_FINITE: Final = re.compile(r"\s*+[+-]?(?:nan|inf|infinity|ovf)\s*+", re.IGNORECASE)
_NEARLY_A_NUMBER: Final = re.compile(
    r"\s*+[+-]?\d[\d.]*+(?P<comma>,\d[\d.]*+)?\s*+(?P<unit>[^\s\d.,:;_+#-][^014-9]{0,4}+)?\s*+"
)
"""A unit has no digit but those of `m2` and `m3`, so that few codes pass for one."""

_CACHED_CHARACTERS_MAX: Final = 64
"""The longest key in the cache of `is_ordinary_key`, so that huge keys cannot fill the memory."""

_TIME_KEYS: Final = frozenset(key.lower() for key in TIME_KEYS)


def why_unfit(text: str) -> str:
    """Return why a text cannot be stored, or "" if it can: it is too long, or has a lone surrogate,
    which JSON allows.
    """
    try:
        return TOO_LONG if len(text.encode()) > TEXT_BYTES_MAX else ""
    except UnicodeEncodeError:
        return "a text is not Unicode"


def why_no_number(text: str) -> str:
    """Return advice for the sender if a text is a number with a decimal comma or a unit, or else ""."""
    match = _NEARLY_A_NUMBER.fullmatch(text)
    if match and match["comma"]:
        return "a number with a comma counts as text. Write it with a point, such as 21.5"
    if match and match["unit"]:
        return "a number with a unit counts as text. Write it without its unit, such as 21.5"
    return ""


def looks_like_reading(text: str) -> bool:
    """Return whether a text is words, or a number with a decimal comma or a unit. Any other may be a secret."""
    # Many scripts write their vowels as marks.
    are_words = all(character in " _-" or unicodedata.category(character)[0] in "LM" for character in text)
    return are_words or bool(why_no_number(text))


def is_not_finite(text: str) -> bool:
    """Return whether a text is what a device prints for a float that is no finite number."""
    return _NOT_FINITE.fullmatch(text) is not None


def is_binary(payload: str) -> bool:
    """Return whether a payload that is no JSON has control characters, as a picture or a packed frame does."""
    return _CONTROL.search(payload) is not None


def is_time(key: str, text: str) -> bool:
    return key.lower() in _TIME_KEYS or _DATE_AND_TIME.fullmatch(text) is not None


def is_ordinary_key(key: str) -> bool:
    """Return whether a key is sure to name neither a sender nor another identifier, whatever its value is."""
    return len(key) <= _CACHED_CHARACTERS_MAX and _is_ordinary(key)


@lru_cache(maxsize=4_096)
def _is_ordinary(key: str) -> bool:
    return not is_identifier(key, 0.0) and not sender_of(key, 0.0)


def names_something(key: str, text: str) -> bool:
    """Return whether a text is an identifier, or one of several, as at the key `correlation_ids`."""
    return (
        is_identifier(key, text) or is_identifier(key.removesuffix("s"), text) or bool(sender_of(key, text))
    )
