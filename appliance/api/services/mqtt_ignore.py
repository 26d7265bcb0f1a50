"""raftberry.v1.MqttIgnoreService: the topics that are not stored, and the series that they have left behind.

Invariant: a search gives the loop back every few milliseconds, and one operation deletes a bounded number of series.
Loop thread.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, suppress
from itertools import islice
from typing import Final

from appliance import limits
from appliance.api import validate
from appliance.api.calls import Context, Service, deadline_ns
from appliance.api.services.mqtt import valid_filters
from appliance.devices.discovered import discovery_operations, without_ignored
from appliance.devices.regulars import BRIEF_NS, GONE_NS, is_described_by_owner
from appliance.errors import NotApplied, NotFound
from appliance.names.families import family_of, filter_like
from appliance.names.roll_ups import rolled_from
from appliance.node.budget import Budget
from appliance.node.standby import AnyNode
from appliance.state.operations import delete_listed_series
from appliance.state.settings.ignore_rules import IgnoreRule
from appliance.state.settings.operations import add_ignore_rule, delete_ignore_rule
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, encoded_names_of, names_of
from appliance.tsdb.series.row import Series
from raftberry.v1 import mqtt_ignore_pb2 as pb
from raftberry.v1 import reading_pb2

DELETED_PER_CALL_MAX: Final = 5_000
KEYS_AT_ONCE: Final = 100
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
        rule = _rule_of(request.rule)
        return await self._preview(rule.with_exceptions_of(rules.get(rule.filter)))

    async def GetIgnoreProposal(
        self, request: pb.GetIgnoreProposalRequest, context: Context
    ) -> pb.GetIgnoreProposalResponse:
        sensor = validate.name("sensor", request.sensor)
        rules = await self._rules(context)
        topic_filter = filter_like(sensor, await self._family_of(sensor))
        rule = rules.get(topic_filter, IgnoreRule(topic_filter))
        found = await self._preview(rule)
        kept = [
            f"{each}/#" for each in found.regular_sensors if each != sensor and not {"+", "#"} & set(each)
        ]
        fits = found.regular_count + len(rule.exceptions) <= limits.MQTT_FILTERS_MAX
        # Where most sensors are regular, as the slots of a forecast are, that does not single out the owner's.
        if fits and 2 * len(kept) < found.sensor_count:
            rule = IgnoreRule(topic_filter, tuple(kept)).with_exceptions_of(rule)
        return pb.GetIgnoreProposalResponse(rule=_message_of(rule))

    async def DeleteIgnoredSeries(
        self, request: pb.DeleteIgnoredSeriesRequest, context: Context
    ) -> pb.DeleteIgnoredSeriesResponse:
        rule = await self._stored_rule(request.filter, context)
        keys: list[SeriesKey] = []
        async with aclosing(self._slices()) as slices:
            async for some in slices:
                keys += [series.key for _, series in self._matching(rule, some)]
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

    async def _slices(self) -> AsyncGenerator[list[SeriesKey], None]:
        keys = self._node.state.series_keys(include_text=True)
        with Budget() as budget:
            while some := list(islice(keys, KEYS_AT_ONCE)):
                yield some
                await budget.pause()

    def _matching(self, rule: IgnoreRule, keys: list[SeriesKey]) -> Iterator[tuple[Names, Series]]:
        """Yield the series of a rule, and their roll-ups."""
        state = self._node.state
        for key in keys:
            sensor, metric = names = names_of(key)
            source = rolled_from(metric)[0]
            if rule.matches_series(sensor, source) and (series := state.series_by_key(key)):
                written = series if source == metric else state.find_series(sensor, source)
                # MQTT gives no series an origin.
                if not (written and written.packed_origins):
                    yield names, series

    async def _preview(self, rule: IgnoreRule) -> pb.PreviewIgnoreRuleResponse:
        response = pb.PreviewIgnoreRuleResponse(rule=_message_of(rule))
        recent_ns = 0
        with suppress(NotApplied):  # The clock is not set.
            recent_ns = self._node.wall_ns() - GONE_NS
        seen: set[int] = set()
        regular: set[int] = set()
        series_count = 0
        async for keys in self._slices():
            descriptions = self._node.state.descriptions
            for names, series in self._matching(rule, keys):
                sensor = names[0]
                series_count += 1
                if len(seen) < EXAMPLES_MAX and hash(sensor) not in seen:
                    response.sensors.append(sensor)
                seen.add(hash(sensor))
                last_ns = series.last_time
                sends = last_ns > recent_ns and last_ns - series.first_time >= BRIEF_NS
                if sends or is_described_by_owner(descriptions, sensor, names):
                    if hash(sensor) not in regular and len(regular) < limits.MQTT_FILTERS_MAX:
                        response.regular_sensors.append(sensor)
                    regular.add(hash(sensor))
        response.series_count = series_count
        response.sensor_count = len(seen)
        response.regular_count = len(regular)
        return response

    async def _family_of(self, sensor: str) -> list[Names]:
        """Return the names of some series of a sensor, and of sensors like it."""
        wanted = family_of(sensor.encode(), b"")
        found: list[Names] = []
        async with aclosing(self._slices()) as slices:
            async for keys in slices:
                found += [names_of(key) for key in keys if family_of(encoded_names_of(key)[0], b"") == wanted]
                if len(found) >= FAMILY_SAMPLE_MAX:
                    break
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
