"""raftberry.v1.MqttIgnoreService: the topics that are not stored, and the series that they have left behind.

Invariant: a search yields to the event loop every few milliseconds, and one operation deletes a bounded number of
series. Loop thread.
"""

from __future__ import annotations

from contextlib import aclosing
from typing import Final

from appliance import limits
from appliance.api import validate
from appliance.api.calls import Context, Service, deadline_ns, read_barrier
from appliance.api.repeatable import commit_if_changed
from appliance.api.services.ignored_series import (
    IgnoreCertainty,
    deletable,
    find_matches,
    key_slices,
    propose_rule,
)
from appliance.api.services.mqtt import valid_filters
from appliance.devices.discovered import discovery_operations, without_ignored
from appliance.errors import NotFound
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield
from appliance.state.operations import delete_listed_series
from appliance.state.settings.ignore_rules import IgnoreRule
from appliance.state.settings.operations import add_ignore_rule, delete_ignore_rule
from appliance.tsdb.encoding.series_keys import SeriesKey
from raftberry.v1 import mqtt_ignore_pb2 as pb

DELETED_PER_CALL_MAX: Final = 5_000
"""The most series that one call deletes, so that it ends within its deadline. `has_more` asks for another."""


class MqttIgnoreService(Service):
    descriptor = pb.DESCRIPTOR.services_by_name["MqttIgnoreService"]

    def __init__(self, node: AnyNode) -> None:
        self._node = node

    async def AddIgnoreRule(
        self, request: pb.AddIgnoreRuleRequest, context: Context
    ) -> pb.AddIgnoreRuleResponse:
        operation = add_ignore_rule(rule_of(request.rule))
        result = await commit_if_changed(self._node, operation, deadline_ns(context))
        return pb.AddIgnoreRuleResponse(**result)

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
        rule = rule_of(request.rule)
        rule = rule.with_exceptions_of(rules.get(rule.filter))
        found = await find_matches(self._node, rule)
        return pb.PreviewIgnoreRuleResponse(
            rule=_message_of(rule),
            series_count=found.counts[IgnoreCertainty.SURE],
            sensor_count=found.sensor_count,
            sensors=found.examples,
            regular_count=len(found.regular),
            regular_sensors=found.likeliest(limits.MQTT_FILTERS_MAX),
            doubtful_count=found.counts[IgnoreCertainty.DOUBTFUL],
            older_count=found.counts[IgnoreCertainty.OLDER],
        )

    async def GetIgnoreProposal(
        self, request: pb.GetIgnoreProposalRequest, context: Context
    ) -> pb.GetIgnoreProposalResponse:
        sensor = validate.name("sensor", request.sensor)
        rule = await propose_rule(self._node, sensor, await self._rules(context))
        return pb.GetIgnoreProposalResponse(rule=_message_of(rule))

    async def DeleteIgnoredSeries(
        self, request: pb.DeleteIgnoredSeriesRequest, context: Context
    ) -> pb.DeleteIgnoredSeriesResponse:
        rule = await self._stored_rule(request.filter, context)
        keys: list[SeriesKey] = []
        # Roll-ups are newer than their series, and must go first: only the series has `is_from_mqtt`.
        async with aclosing(key_slices(self._node, is_newest_first=True)) as slices:
            async for some in slices:
                found = deletable(self._node.state, rule, some, include_older=request.include_older)
                keys += [series.key for series in found]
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
        await read_barrier(self._node, context)
        return self._node.state.settings.ignore_rules

    async def _stored_rule(self, topic_filter: str, context: Context) -> IgnoreRule:
        valid_filters("filter", [topic_filter])
        rule = (await self._rules(context)).get(topic_filter)
        if rule is None:
            raise NotFound(f"{topic_filter!r} is not ignored; `raftberry mqtt ignore list` shows the filters")
        return rule

    async def _delete_descriptions(self, context: Context) -> None:
        """Delete the descriptions that discovery messages have given to ignored series which do not exist."""
        state = self._node.state
        changed = []
        for topic in state.descriptions.discovery.topics():
            described = state.descriptions.discovery.of_topic(topic)
            if len(kept := without_ignored(state, described)) < len(described):
                changed.append((topic, kept))
            await maybe_yield()
        for operation in discovery_operations(state.descriptions, changed):
            await self._node.commit(operation, deadline_ns=deadline_ns(context))


def rule_of(message: pb.IgnoreRule) -> IgnoreRule:
    (topic_filter,) = valid_filters("rule.filter", [message.filter])
    return IgnoreRule(topic_filter, valid_filters("rule.exceptions", message.exceptions))


def _message_of(rule: IgnoreRule) -> pb.IgnoreRule:
    return pb.IgnoreRule(filter=rule.filter, exceptions=rule.exceptions)
