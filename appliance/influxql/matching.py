"""Tests of names and tags, by what a statement compares them with.

Invariant: a test takes time in proportion to the text, whatever the regular expression.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

import re2

from appliance.influxql.statements import AllOf, Condition, KeyChoice, Pattern, TagCondition
from appliance.influxql.tokens import StatementError

PATTERN_BYTES_MAX: Final = 4 << 20
"""The memory that one compiled regular expression may take."""

TextTest = Callable[[str], bool]
TagsTest = Callable[[Mapping[str, str]], bool]


def text_test(wanted: str | Pattern | None) -> TextTest:
    """Return the test of a name. None: every name passes. Raises StatementError."""
    if wanted is None:
        return lambda _: True
    if isinstance(wanted, str):
        return lambda text: text == wanted
    options = re2.Options()
    options.log_errors = False
    options.max_mem = PATTERN_BYTES_MAX
    try:
        pattern = re2.compile(wanted.text, options)
    except re2.error as error:
        reason = error.args[0] if error.args else ""
        reason = reason.decode("utf-8", "replace") if isinstance(reason, bytes) else str(reason)
        raise StatementError(
            f"the regular expression /{wanted.text[:40]}/ is refused: {reason[:200]}"
        ) from error
    return lambda text: pattern.search(text) is not None


def tags_test(condition: Condition | None) -> TagsTest:
    """Return the test of a series' tags. A tag that a series lacks is empty, as in InfluxDB. Raises StatementError."""
    if condition is None:
        return lambda _: True
    if isinstance(condition, TagCondition):
        tag = condition.tag
        test = text_test(condition.value)
        is_wanted = condition.operator in {"=", "=~"}
        return lambda tags: test(tags.get(tag, "")) is is_wanted
    tests = [tags_test(each) for each in condition.conditions]
    if isinstance(condition, AllOf):
        return lambda tags: all(test(tags) for test in tests)
    return lambda tags: any(test(tags) for test in tests)


def key_test(choice: KeyChoice) -> TextTest:
    """Return the test of a tag's key in SHOW TAG VALUES. Raises StatementError."""
    keys = choice.keys
    test = text_test(keys) if isinstance(keys, Pattern) else lambda key: key in keys
    is_wanted = choice.operator in {"=", "=~"}
    return lambda key: test(key) is is_wanted
