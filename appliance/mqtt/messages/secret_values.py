"""Finds the passwords, keys and PINs in a message, which are no readings. Pure functions."""

from __future__ import annotations

from typing import Final

from appliance.limits import TEXT_BYTES_MAX
from appliance.mqtt.messages.key_words import is_secret_key
from appliance.mqtt.messages.leaves import VALUE_KEYS, switch_of
from appliance.state.settings.topic_keys import plain_key
from appliance.util.url_logins import has_url_login

_VAGUE_LEVELS: Final = ("state", "value")
_INDEXES: Final = ".0123456789"


def naming_level(topic: str) -> tuple[int, str]:
    """Return the index and the text of the level that says what the single value of a topic is."""
    levels = topic.split("/")
    # Z-Wave JS has a lock's codes at userCode/1, userCode/2 and so on.
    is_vague = levels[-1].lower() in _VAGUE_LEVELS or levels[-1].isdigit()
    index = len(levels) - (2 if len(levels) > 1 and is_vague else 1)
    return index, levels[index]


def naming_key(path: str) -> str:
    """Return the key of a path that says what its value is: the last one, apart from indexes and a key like `value`."""
    parent, _, key = path.rstrip(_INDEXES).rpartition(".")
    return parent.rpartition(".")[2] if parent and plain_key(key) in VALUE_KEYS else key


def is_secret(key: str, value: object) -> bool:
    """Return whether a value gives access: its key says so and it is no switch, or it has a URL with a login."""
    if not isinstance(value, str):
        return not isinstance(value, bool) and is_secret_key(key)
    # A longer text is not stored anyway.
    text = value[:TEXT_BYTES_MAX]
    return has_url_login(text) or (is_secret_key(key) and switch_of(text) is None)
