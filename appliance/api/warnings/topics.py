"""Warns of a change of MQTT's topic filters that stops the storing of topics which are in use. Loop thread."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import accumulate

from appliance.api.services.ignored_series import EXAMPLES_MAX, key_slices
from appliance.devices.regulars import GONE_NS
from appliance.errors import NotApplied
from appliance.names.topic_filters import covers, matches, overlap
from appliance.node.standby import AnyNode
from raftberry.v1.policy_pb2 import ChangeWarning


async def stopped_topic_warnings(
    node: AnyNode, before: Sequence[str], after: Sequence[str]
) -> list[ChangeWarning]:
    """Return a warning if series with a reading in the last day match a filter `before`, and none `after`."""
    dropped = [old for old in before if not any(covers(new, old) for new in after)]
    if not dropped:
        return []
    recent_ns = 0
    with suppress(NotApplied):  # The clock is not set.
        recent_ns = node.wall_ns() - GONE_NS
    count = 0
    sensors: dict[str, None] = {}
    async for keys in key_slices(node):
        state = node.state
        for series in filter(None, map(state.series_by_key, keys)):
            feed = state.descriptions.feeds.topics.get(series.names, "")
            is_active = (
                (feed or series.is_from_mqtt) and series.reading_count and series.last_time > recent_ns
            )
            if is_active and _is_stopped(*series.names, feed, dropped, after):
                count += 1
                if len(sensors) < EXAMPLES_MAX:
                    sensors[series.names[0]] = None
    examples = ", ".join(map(repr, sensors))
    text = (
        f"this stops storing {count:,} series that had readings in the last day, such as those of {examples}"
    )
    return [ChangeWarning(code="topics_stopped", text=text)] if count else []


def _is_stopped(sensor: str, metric: str, feed: str, dropped: Sequence[str], after: Sequence[str]) -> bool:
    if feed:
        return any(overlap(old, feed) for old in dropped) and not any(covers(new, feed) for new in after)
    # The topic is the sensor, the sensor with the metric, or else the part of the sensor before a gateway's device.
    own = sensor, f"{sensor}/{metric.partition('.')[0]}"
    parents = accumulate(sensor.split("/")[:-1], "{}/{}".format)
    for candidates in (own, parents):
        if topics := [topic for topic in candidates if any(matches(old, topic) for old in dropped)]:
            return not any(matches(new, topic) for new in after for topic in topics)
    return False
