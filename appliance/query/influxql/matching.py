"""Tests of names and tags, by what a statement compares them with."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from appliance.node.budget import Budget
from appliance.query.influxql.patterns import compile_pattern
from appliance.query.influxql.statements import AllOf, Condition, KeyChoice, Pattern, TagCondition

TextTest = Callable[[str], bool]
TagsTest = Callable[[Mapping[str, str]], bool]


def text_test(wanted: str | Pattern | None, budget: Budget) -> TextTest:
    """Return the test of a name. None: every name passes. Raises StatementError."""
    if wanted is None:
        return lambda _: True
    if isinstance(wanted, str):
        return lambda text: text == wanted
    return compile_pattern(wanted.text, budget)


def tags_test(condition: Condition | None, budget: Budget) -> TagsTest:
    """Return the test of a series' tags. A tag that a series lacks is empty, as in InfluxDB. Raises StatementError."""
    if condition is None:
        return lambda _: True
    if isinstance(condition, TagCondition):
        tag = condition.tag
        test = text_test(condition.value, budget)
        is_wanted = condition.operator in {"=", "=~"}
        return lambda tags: test(tags.get(tag, "")) is is_wanted
    tests = [tags_test(each, budget) for each in condition.conditions]
    if isinstance(condition, AllOf):
        return lambda tags: all(test(tags) for test in tests)
    return lambda tags: any(test(tags) for test in tests)


def key_test(choice: KeyChoice, budget: Budget) -> TextTest:
    """Return the test of a tag's key in SHOW TAG VALUES. Raises StatementError."""
    keys = choice.keys
    test = text_test(keys, budget) if isinstance(keys, Pattern) else frozenset(keys).__contains__
    is_wanted = choice.operator in {"=", "=~"}
    return lambda key: test(key) is is_wanted
