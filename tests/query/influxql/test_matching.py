"""Series as InfluxQL names them, and the conditions that choose among them."""

from __future__ import annotations

import pytest

from appliance.names.from_tags import series_name
from appliance.node.budget import Budget
from appliance.query.influxql.lexer import StatementError
from appliance.query.influxql.matching import tags_test, text_test
from appliance.query.influxql.series_tags import measurement_and_field, tags_of
from appliance.query.influxql.statements import AllOf, AnyOf, Pattern, TagCondition


def test_tags_of_a_line_are_read_back() -> None:
    tags = {"host": "pi=1", "path": "/usr/lib", "a/b": "50%41"}
    sensor, metric = series_name("disk", tags, "used")
    assert measurement_and_field(metric) == ("disk", "used")
    assert tags.items() <= tags_of(sensor).items()


def test_an_entity_of_home_assistant_has_its_tags() -> None:
    tags = {"domain": "sensor", "entity_id": "kitchen"}
    sensor, metric = series_name("°C", tags, "value")
    assert measurement_and_field(metric) == ("°C", "value")
    assert tags.items() <= tags_of(sensor).items()


def test_conditions_take_a_missing_tag_as_empty() -> None:
    is_pi, is_cpu = TagCondition("host", "=~", Pattern("^(?i)PI$")), TagCondition("cpu", "!=", "")
    assert [
        tags_test(AllOf((is_pi, is_cpu)), Budget())(tags)
        for tags in ({"host": "pi"}, {"host": "pi", "cpu": "0"})
    ] == [
        False,
        True,
    ]
    assert tags_test(AnyOf((is_pi, is_cpu)), Budget())({"host": "pi"})


@pytest.mark.parametrize("pattern", ["(", "((a{100}){100}){100}", "(?<=a)b"])
def test_a_bad_regular_expression_is_refused(pattern: str) -> None:
    with pytest.raises(StatementError, match="is refused: "):
        text_test(Pattern(pattern), Budget())
