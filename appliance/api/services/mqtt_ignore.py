"""raftberry.v1.MqttIgnoreService: the topics that are not stored, and the series that they have left behind.

Invariant: a search gives the loop back every few milliseconds, and one operation deletes a bounded number of series.
Loop thread.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Final

from appliance import limits
from appliance.api import validate
from appliance.api.calls import Context, Service, deadline_ns
from appliance.api.services.mqtt import valid_filters
from appliance.devices.discovered import discovery_operations, without_ignored
from appliance.devices.regulars import BRIEF_NS, GONE_NS, is_described_by_owner
from appliance.errors import NotFound
from appliance.names.families import family_of, filter_like
from appliance.names.roll_ups import rolled_from
from appliance.node.budget import Budget
from appliance.node.standby import AnyNode
from appliance.state.operations import delete_listed_series
from appliance.state.settings.ignore_rules import IgnoreRule
from appliance.state.settings.operations import add_ignore_rule, delete_ignore_rule
from appliance.tsdb.encoding.series_keys import Names, encoded_names_of, is_text_key, names_of
from appliance.tsdb.series.row import Series
from raftberry.v1 import mqtt_ignore_pb2 as pb
from raftberry.v1 import reading_pb2

DELETED_PER_CALL_MAX: Final = 10_000
EXAMPLES_MAX: Final = 5
FAMILY_SAMPLE_MAX: Final = 1_000
"""The number of series of a family from which a filter is proposed."""


class MqttIgnoreService(Service):
    descriptor = pb.DESCRIPTOR.services_by_name["MqttIgnoreService"]

    def __init__(self, node: AnyNode) -> None:
        self._node = node

    async def AddIgnoreRule(
        self, request: pb.AddIgnoreRuleRequest, context: Context
    ) -> pb.AddIgnoreRuleResponse:
        operation = add_ignore_rule(_rule_of(request.rule))
        await self._rules(context)  # After the read barrier, a follower knows the current level.
        outcome = await self._node.commit(operation, deadline_ns=deadline_ns(context))
        return pb.AddIgnoreRuleResponse(index=outcome.index, term=outcome.term)

    async def ListIgnoreRules(
        self, request: pb.ListIgnoreRulesRequest, context: Context
    ) -> pb.ListIgnoreRulesResponse:
        rules = await self._rules(context)
        return pb.ListIgnoreRulesResponse(rules=[_message_of(rules[each]) for each in sorted(rules)])

    async def DeleteIgnoreRule(
        self, request: pb.DeleteIgnoreRuleRequest, context: Context
    ) -> pb.DeleteIgnoreRuleResponse:
        operation = delete_ignore_rule((await self._stored_rule(request.filter, context)).filter)
        outcome = await self._node.commit(operation, deadline_ns=deadline_ns(context))
        return pb.DeleteIgnoreRuleResponse(index=outcome.index, term=outcome.term)

    async def PreviewIgnoreRule(
        self, request: pb.PreviewIgnoreRuleRequest, context: Context
    ) -> pb.PreviewIgnoreRuleResponse:
        rules = await self._rules(context)
        if not request.HasField("like_sensor"):
            rule = _rule_of(request.rule)
            return await self._preview(rule.with_exceptions_of(rules.get(rule.filter)))
        sensor = validate.name("like_sensor", request.like_sensor)
        rule = IgnoreRule(filter_like(sensor, await self._family_of(sensor)))
        rule = rule.with_exceptions_of(rules.get(rule.filter))
        found = await self._preview(rule)
        # Where most sensors are regular, as the slots of a forecast are, that does not single out the owner's.
        kept = [
            f"{each}/#" for each in found.regular_sensors if each != sensor and not {"+", "#"} & set(each)
        ]
        fits = found.regular_count + len(rule.exceptions) <= limits.MQTT_FILTERS_MAX
        if kept and fits and 2 * len(kept) < found.sensor_count:
            return await self._preview(IgnoreRule(rule.filter, tuple(kept)).with_exceptions_of(rule))
        return found

    async def DeleteIgnoredSeries(
        self, request: pb.DeleteIgnoredSeriesRequest, context: Context
    ) -> pb.DeleteIgnoredSeriesResponse:
        rule = await self._stored_rule(request.filter, context)
        keys = []
        async with aclosing(self._matching(rule)) as matching:
            async for series in matching:
                keys.append(series.key)
                if len(keys) > DELETED_PER_CALL_MAX:
                    break
        response = pb.DeleteIgnoredSeriesResponse(has_more=len(keys) > DELETED_PER_CALL_MAX)
        del keys[DELETED_PER_CALL_MAX:]
        for begin in range(0, len(keys), limits.DELETED_PER_OPERATION_MAX):
            operation = delete_listed_series(keys[begin : begin + limits.DELETED_PER_OPERATION_MAX])
            outcome = await self._node.commit(operation, deadline_ns=deadline_ns(context))
            response.series_count += outcome.series_count
        if not response.has_more:
            await self._delete_descriptions(context)
        return response

    async def _rules(self, context: Context) -> dict[str, IgnoreRule]:
        await self._node.read_barrier(reading_pb2.CONSISTENCY_LINEARIZABLE, deadline_ns=deadline_ns(context))
        return self._node.state.settings.ignore_rules

    async def _stored_rule(self, topic_filter: str, context: Context) -> IgnoreRule:
        valid_filters("filter", [topic_filter])
        rule = (await self._rules(context)).get(topic_filter)
        if rule is None:
            raise NotFound(f"{topic_filter!r} is not ignored; `raftberry mqtt ignore list` shows the filters")
        return rule

    async def _matching(self, rule: IgnoreRule) -> AsyncIterator[Series]:
        """Yield the series of a rule with their roll-ups. Each is valid until the loop runs."""
        with Budget() as budget:
            for key in self._node.state.series_keys(include_text=True):
                sensor, metric = names_of(key)
                source = rolled_from(metric)[0]
                if rule.matches_series(sensor, source):
                    find = self._node.state.find_series
                    series = find(sensor, metric, is_text=is_text_key(key))
                    written = series if source == metric else find(sensor, source)
                    # MQTT gives no series an origin.
                    if series and not (written and written.packed_origins):
                        yield series
                await budget.pause()

    async def _preview(self, rule: IgnoreRule) -> pb.PreviewIgnoreRuleResponse:
        response = pb.PreviewIgnoreRuleResponse(rule=_message_of(rule))
        now_ns = self._node.wall_ns()
        seen: set[int] = set()
        regular: set[int] = set()
        async for series in self._matching(rule):
            sensor, _ = names = series.names
            response.series_count += 1
            if hash(sensor) not in seen and len(seen) < EXAMPLES_MAX:
                response.sensors.append(sensor)
            seen.add(hash(sensor))
            sends = series.last_time - series.first_time >= BRIEF_NS and now_ns - series.last_time < GONE_NS
            if sends or is_described_by_owner(self._node.state.descriptions, sensor, names):
                if hash(sensor) not in regular and len(regular) < limits.MQTT_FILTERS_MAX:
                    response.regular_sensors.append(sensor)
                regular.add(hash(sensor))
        response.sensor_count = len(seen)
        response.regular_count = len(regular)
        return response

    async def _family_of(self, sensor: str) -> list[Names]:
        """Return the names of some series of a sensor, and of sensors like it."""
        wanted = family_of(sensor.encode(), b"")
        found: list[Names] = []
        with Budget() as budget:
            for key in self._node.state.series_keys(include_text=True):
                if family_of(encoded_names_of(key)[0], b"") == wanted:
                    found.append(names_of(key))
                    if len(found) == FAMILY_SAMPLE_MAX:
                        break
                await budget.pause()
        return found

    async def _delete_descriptions(self, context: Context) -> None:
        """Remove what discovery messages have said of ignored series that do not exist."""
        state = self._node.state
        changed = []
        with Budget() as budget:
            for topic in state.descriptions.discovery.topics():
                described = state.descriptions.discovery.of_topic(topic)
                if len(kept := without_ignored(state, described)) < len(described):
                    changed.append((topic, kept))
                await budget.pause()
        for operation in discovery_operations(state.descriptions, changed):
            await self._node.commit(operation, deadline_ns=deadline_ns(context))


def _rule_of(message: pb.IgnoreRule) -> IgnoreRule:
    (topic_filter,) = valid_filters("rule.filter", [message.filter])
    return IgnoreRule(topic_filter, valid_filters("rule.exceptions", message.exceptions))


def _message_of(rule: IgnoreRule) -> pb.IgnoreRule:
    return pb.IgnoreRule(filter=rule.filter, exceptions=rule.exceptions)
