"""What a rule ignores, and how rules are stored."""

from __future__ import annotations

from itertools import product
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance import errors, limits
from appliance.mqtt.broker.topics import SubscriptionTree
from appliance.names.topic_filters import covers, overlap
from appliance.state.alarms import series as alarm_series
from appliance.state.alarms.operations import set_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.operations import delete_listed_series
from appliance.state.settings.ignore_rules import IgnoreRule
from appliance.state.settings.operations import add_ignore_rule, delete_ignore_rule
from appliance.tsdb.encoding.series_keys import key_of
from tests.state.fakes import Cluster, write


@pytest.mark.parametrize(
    ("topic_filter", "topic", "sensor", "metric", "is_ignored"),
    [
        ("a/+", "a/b", "a/b", "t", True),
        ("a/+", "a/b/t", "a/b", "t", False),
        ("a/+/+", "a/b", "a/b", "t", False),
        ("a/+/+", "a/b/t", "a/b", "t", True),
        ("a/#", "a", "a", "t", True),
        ("a/#", "ab/c", "ab/c", "t", False),
        ("a.c/(", "abc/(", "abc/(", "t", False),
        ("#", "a\nb", "a%0Ab", "t", True),
        ("rtl/+/Toyota/#", "rtl/events", "rtl/events/Toyota/f1", "kPa", True),
        ("rtl/+/Toyota/#", "rtl/events", "rtl/events/Nexus-TH/4", "C", False),
        ("frigate/stats/cpu_usages/#", "frigate/stats", "frigate/stats", "cpu_usages.7.mem", True),
        ("frigate/stats/cpu_usages/#", "frigate/stats", "frigate/stats", "service.uptime", False),
        ("z/+/linkquality", "z/Hall", "z/Hall", "linkquality", True),
        ("telegraf/#", "telegraf/pi/cpu", "pi", "cpu.idle", True),
    ],
)
def test_a_filter_matches_topics_and_what_a_payload_adds(
    topic_filter: str, topic: str, sensor: str, metric: str, is_ignored: bool
) -> None:
    assert IgnoreRule(topic_filter).ignores_value(topic, sensor, metric) == is_ignored
    assert not IgnoreRule("#", (topic_filter,)).ignores_value(topic, sensor, metric) or not is_ignored


@pytest.mark.parametrize(
    ("rule", "sensor", "feed", "may_be_ignored", "is_ignored"),
    [
        (IgnoreRule("a/#"), "a/b", "", True, True),
        (IgnoreRule("a/#"), "b", "", False, False),
        (IgnoreRule("a/#"), "b", "c/#", False, False),
        (IgnoreRule("a/#"), "b", "+/x", True, False),
        (IgnoreRule("a/#"), "b", "a/x", True, True),
        (IgnoreRule("a/+/x"), "a/b", "", False, False),
        # The topic may be the sensor, or the sensor and the metric.
        (IgnoreRule("a/+"), "a/b", "", True, False),
        (IgnoreRule("a/+/+/+"), "a/b", "", False, False),
        (IgnoreRule("a/+/k/#"), "a/b", "", True, True),
        (IgnoreRule("a/#", ("a/c", "a/b/k/t")), "a/b", "", False, False),
        (IgnoreRule("a/#", ("a/b/k.t",)), "a/b", "", False, False),
        (IgnoreRule("a/#", ("a/c",)), "a/b", "a/b", True, True),
        (IgnoreRule("a/#", ("a/c", "a/x")), "b", "a/x", False, False),
    ],
)
def test_a_series_is_ignored_only_if_each_topic_that_may_write_it_is(
    rule, sensor, feed, may_be_ignored, is_ignored
):
    assert rule.may_ignore_series(sensor, "k.t", feed) == may_be_ignored
    assert rule.ignores_series(sensor, "k.t", feed) == is_ignored


def test_a_rule_has_its_golden_bytes_and_keeps_its_exceptions() -> None:
    node = Cluster()
    node.apply(add_ignore_rule(IgnoreRule("a/#", ("a/b",))), add_ignore_rule(IgnoreRule("a/#", ("a/c",))))
    assert node.state.settings.records() == [(b"ia/#", b"\x01\x0a\x03a/#\x12\x03a/b\x12\x03a/c")]
    node.reopen()
    assert node.state.settings.ignore_rules == {"a/#": IgnoreRule("a/#", ("a/b", "a/c"))}
    node.apply(delete_ignore_rule("a/#"), delete_ignore_rule("unknown"))
    node.checkpoint()
    assert (node.state.settings.ignore_rules, node.store.count("settings")) == ({}, 0)


@pytest.mark.parametrize(
    ("size", "count"), [(3, limits.MQTT_FILTERS_MAX), (400, limits.MQTT_IGNORED_BYTES_MAX // 400)]
)
def test_rules_are_limited_in_number_and_total_size(size: int, count: int) -> None:
    applied = Cluster().apply(*(add_ignore_rule(IgnoreRule(f"{n:0{size}}")) for n in range(count + 1)))
    assert [type(each.error) for each in applied.results] == [type(None)] * count + [errors.Overloaded]


def test_a_list_of_series_is_deleted_up_to_its_limit() -> None:
    node = Cluster()
    node.apply(write([1], [1.0], "a"), write([1], [1.0], "b"))
    keys = [key_of("a", "m"), b"\xff"] * (limits.DELETED_PER_OPERATION_MAX // 2)
    too_many, fitting = node.apply(delete_listed_series([*keys, b""]), delete_listed_series(keys)).results
    assert (type(too_many.error), fitting.series_count) == (errors.InvalidArgument, 1)
    assert list(node.state.series_names()) == [("b", "m")]


@pytest.mark.parametrize("size", [3, 127, 128, limits.NAME_BYTES_MAX])
def test_a_clean_up_under_a_silence_decodes_no_names_of_other_sensors(
    size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = Cluster()
    gone, kept, other = (letter * size for letter in "abc")
    node.apply(*(write([1], [1.0], sensor) for sensor in (gone, kept, other)), write([1], [1.0], kept, "n"))
    node.apply(set_alarm(Rule("silent", "*", "*", Condition.SILENT, for_ns=60 * 10**9)))
    decode = Mock(wraps=alarm_series.names_of)
    monkeypatch.setattr(alarm_series, "names_of", decode)
    node.apply(delete_listed_series([key_of(gone, "m"), key_of(kept, "m")]))
    assert sorted(sensor for _, sensor, _ in node.state.alarms.instances) == [kept, other]
    decode.assert_called_once_with(key_of(kept, "n"))


LEVELS = ("a", "ab", "")
TOPICS = [
    topic
    for depth in range(1, 5)
    for each in product((*LEVELS, "z"), repeat=depth)
    if (topic := "/".join(each))
]
FILTERS = (
    st.tuples(st.lists(st.sampled_from((*LEVELS, "+")), max_size=2), st.sampled_from((*LEVELS, "+", "#")))
    .map(lambda parts: "/".join([*parts[0], parts[1]]))
    .filter(bool)
)


def delivered(topic_filter: str) -> set[str]:
    """Return the topics that the broker sends to a subscriber with this filter."""
    tree: SubscriptionTree[str, None] = SubscriptionTree()
    assert tree.add(topic_filter, "client", None)
    return set(filter(tree.match, TOPICS))


@given(FILTERS, FILTERS)
def test_a_filter_matches_the_topics_that_the_broker_delivers_for_it(topic_filter: str, feed: str) -> None:
    matched, fed = delivered(topic_filter), delivered(feed)
    assert set(filter(IgnoreRule(topic_filter).ignores_message, TOPICS)) == matched
    assert overlap(topic_filter, feed) or not matched & fed
    assert fed <= matched or not covers(topic_filter, feed)
