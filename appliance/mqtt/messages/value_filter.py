"""Decides which values of a message are stored, and counts the others as left out.

A secret is never stored unless a filter asks for it. A command, metadata, a time or an identifier is stored only if its
series exists or discovery names it.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from msgspec import Struct

from appliance.ingest import left_out
from appliance.ingest.readings import Series
from appliance.mqtt.messages.key_words import is_identifier
from appliance.mqtt.messages.leaves import VALUE, Leaf, switch_of
from appliance.mqtt.messages.parsed import ParsedMessage
from appliance.mqtt.messages.secret_values import is_secret, naming_key, naming_level
from appliance.mqtt.messages.text_rules import is_binary, is_time, names_something, why_unfit
from appliance.mqtt.messages.topics import REQUEST, Filters

IDENTIFIER: Final = "an identifier"

_CODE: Final = re.compile(r"0\d++|\d++[eE]\d++", re.ASCII)
"""Text that reads as a number, but is more likely hexadecimal or base64."""

Exists = Callable[[Series, bool], bool]
"""Returns whether a series is stored already. The second argument says whether that of text is meant."""

IsDiscovered = Callable[[Series], bool]
"""Returns whether a discovery message names a series as a state."""


class ValueFilter(Struct):
    """The facts about one message on which the rules depend, and its result. The reader adds facts as it finds them."""

    topic: str
    filters: Filters
    exists: Exists
    is_discovered: IsDiscovered
    found: ParsedMessage
    other_content: str = ""
    """The kind of the message, such as COMMAND, if it is not meant to hold readings. Otherwise empty."""

    is_json: bool = False
    is_object: bool = False
    unusable_times: dict[str, str] = {}
    """The reason why a time is not used, by its path."""

    def omits_secret(self, path: str, value: object, *, is_single: bool) -> bool:
        """Return whether a value is a secret that nobody has asked for, and count it as left out if so.

        is_single: the topic says what the value is, so a filter can ask for it by spelling out that level.
        """
        level, key = naming_level(self.topic) if is_single else (None, naming_key(path))
        if not is_secret(key, value) or (level is not None and self.filters.names_level(self.topic, level)):
            return False
        self.found.leave_out_secret(path, key)
        return True

    def is_named(self, leaf: Leaf) -> bool:
        """Return whether a discovery message names the series of this leaf."""
        return self.is_discovered(leaf.series)

    def is_reading(self, series: Series, leaf: Leaf) -> bool:
        """Return whether to store a numeric leaf.

        Count it as left out if it is a time, command, metadata or identifier.
        """
        remark, other_content = self._time_remark(leaf), self.other_content
        # A request names the wanted keys with a text, as in {"state": "ON"}.
        if other_content == REQUEST and not (self.is_object and isinstance(leaf.value, str)):
            other_content = ""
        other_content = other_content or self._identifier(leaf)
        if (remark or other_content) and self.is_discovered(series):
            return True
        if remark and not self.exists(series, False):
            self.found.leave_out(left_out.METADATA, leaf.path, leaf.value, remark)
            return False
        return self.is_wanted(series, leaf.value, other_content)

    def is_code(self, series: Series, leaf: Leaf) -> bool:
        """Return whether a text of JSON only looks like a number, and has no series of numbers yet."""
        if not (self.is_json and isinstance(leaf.value, str) and _CODE.fullmatch(leaf.value.strip())):
            return False
        return not self.exists(series, False)

    def is_wanted(self, series: Series, value: object, other_content: str, *, is_text: bool = False) -> bool:
        """Return whether to store a value: if it is no `other_content`, such as a command, or if its series exists.

        Otherwise count it as left out.
        """
        if not other_content or self.exists(series, is_text):
            return True
        remark = f"{other_content} is not stored, unless its series exists"
        self.found.leave_out(left_out.TEXT if is_text else left_out.METADATA, series[1], value, remark)
        return False

    def why_unfit_text(self, text: str) -> str:
        """Return why a text cannot be stored, or "" if it can."""
        if not self.is_json and is_binary(text):
            return "not stored: it is no text"
        if reason := why_unfit(text):
            return f"not stored: {reason}"
        return ""

    def why_unwanted_text(self, series: Series, leaf: Leaf) -> str:
        """Return why a text is left out as a time, command, metadata or identifier, or "" if it is stored."""
        if self.exists(series, True) or self.is_discovered(series):
            return ""
        if remark := self._time_remark(leaf):
            return remark
        key, text = self._key_of(leaf), str(leaf.value)
        other_content = self.other_content
        if not other_content and not self._is_asked_for(key):
            if is_time(key, text):
                other_content = "a time"
            elif names_something(key, text):
                other_content = IDENTIFIER
        return other_content and f"{other_content} is not stored, unless its series exists"

    def _time_remark(self, leaf: Leaf) -> str:
        reason = self.unusable_times.get(leaf.path)
        return f"the time is not used, {reason}" if reason else ""

    def _identifier(self, leaf: Leaf) -> str:
        """Return IDENTIFIER if the leaf is one that no filter asks for, else an empty text."""
        value = leaf.value
        if isinstance(value, bool) or (isinstance(value, str) and switch_of(value) is not None):
            return ""
        key = self._key_of(leaf) if leaf.key else ""
        return IDENTIFIER if is_identifier(key, value) and not self._is_asked_for(key) else ""

    def _key_of(self, leaf: Leaf) -> str:
        """Return the key that says what a leaf is. An item of a list has the key of its list."""
        if leaf.path == VALUE:
            # Victron names the value in the topic, and sends {"value": ...}.
            return self.topic.rpartition("/")[2]
        return leaf.key or leaf.path.rstrip(".0123456789").rpartition(".")[2]

    def _is_asked_for(self, key: str) -> bool:
        """Return whether the key is the last level of the topic, and a filter spells it out."""
        is_last_level = key == self.topic.rpartition("/")[2]
        return is_last_level and self.filters.names_level(self.topic, self.topic.count("/"))
