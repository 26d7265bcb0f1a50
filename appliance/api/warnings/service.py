"""raftberry.v1.WarningService: what a destructive request would cost beyond what it names. Loop thread."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterator

from appliance.api.calls import Context, Service, answer_by_ns, read_barrier
from appliance.api.delete_preview import find_only_copies, spelled_deletes, whole_series_to_delete
from appliance.api.services.cluster import peers_wait_s
from appliance.api.services.ignored_series import deletable, key_slices
from appliance.api.services.mqtt import valid_filters, valid_keys
from appliance.api.services.mqtt_ignore import rule_of
from appliance.api.slices import result_batches
from appliance.api.warnings.databases import database_warnings
from appliance.api.warnings.declarations import declaration_warnings
from appliance.api.warnings.forecasts import only_copy_warnings
from appliance.api.warnings.series import delete_warnings
from appliance.api.warnings.topics import stopped_topic_warnings
from appliance.errors import Overloaded
from appliance.host import manual
from appliance.names.topic_filters import matches
from appliance.node.standby import AnyNode
from appliance.node.status.report import TWO_VOTERS
from appliance.node.yielding import maybe_yield, yielding
from appliance.state.membership import find_member
from appliance.times.nanoseconds import SECOND_NS, TIME_MAX
from appliance.tsdb.encoding.series_keys import Names
from appliance.util.plural import first_named
from raftberry.v1 import warning_pb2
from raftberry.v1.mqtt_pb2 import RetainedSelection
from raftberry.v1.policy_pb2 import ChangeWarning
from raftberry.v1.warning_pb2 import ListWarningsRequest, ListWarningsResponse


class WarningService(Service):
    descriptor = warning_pb2.DESCRIPTOR.services_by_name["WarningService"]

    def __init__(self, node: AnyNode, *, admits_by_secret: bool) -> None:
        self._node = node
        self._admits_by_secret = admits_by_secret

    async def ListWarnings(self, request: ListWarningsRequest, context: Context) -> ListWarningsResponse:
        # Members are removed in times of trouble, when a read barrier would only use up the caller's time.
        if request.remove_voter:
            found = list(self._of_voter(request.remove_voter))
            if request.is_removal and len(self._node.configuration.members) > 1:
                found += await self._of_sensors(request.remove_voter, peers_wait_s(context))
                found += self._of_secret(request.remove_voter)
            return ListWarningsResponse(warnings=found)
        await read_barrier(self._node, context)
        try:
            async with asyncio.timeout((answer_by_ns(context) - time.monotonic_ns()) / SECOND_NS):
                found = [*await self._of_deletes(request), *self._of_settings(request)]
                if request.HasField("delete_retained"):
                    found += [warning async for warning in self._of_retained(request.delete_retained)]
                if request.HasField("change_topics"):
                    found += await self._of_topics(request.change_topics)
                if request.HasField("set_topic_keys"):
                    wanted = valid_keys("set_topic_keys", request.set_topic_keys)
                    found += await declaration_warnings(self._node, wanted)
                if request.HasField("set_database"):
                    found += [
                        warning async for warning in database_warnings(self._node, request.set_database)
                    ]
                return ListWarningsResponse(warnings=found)
        except TimeoutError as error:
            raise Overloaded("too many series to look through in this time; name fewer") from error

    async def _of_deletes(self, request: ListWarningsRequest) -> list[ChangeWarning]:
        node = self._node
        gone = await self._ignored(request) if request.HasField("delete_ignored_series") else set()
        cut_from: dict[Names, int] = {}
        deletes = [
            requested for spelled in request.deletes for requested in await spelled_deletes(node, spelled)
        ]
        for sensor, metric, span in deletes:
            if span is None:
                whole = await whole_series_to_delete(node, sensor, metric)
                gone.update([(info.sensor, info.metric) async for info in yielding(whole)])
                continue
            with await node.reserve_listing(sensor, metric) as reservation:
                async for group in result_batches(
                    node.state.begin_series(sensor, metric, include_text=True), reservation
                ):
                    for info in group:
                        names = info.sensor, info.metric
                        if info.reading_count and span.meets(info.first_time or 0, info.last_time or 0):
                            cut_from[names] = min(span.first, cut_from.get(names, TIME_MAX))
            await maybe_yield()
        found = (
            [warning async for warning in delete_warnings(node, gone, cut_from)] if gone or cut_from else []
        )
        return [*only_copy_warnings(await find_only_copies(node, deletes)), *found]

    async def _ignored(self, request: ListWarningsRequest) -> set[Names]:
        rule = rule_of(request.delete_ignored_series)
        rule = rule.with_exceptions_of(self._node.state.settings.ignore_rules.get(rule.filter))
        return {
            series.names
            async for keys in key_slices(self._node)
            for series in deletable(self._node.state, rule, keys, include_older=request.include_older)
        }

    def _of_voter(self, member: str) -> Iterator[ChangeWarning]:
        configuration = self._node.configuration
        if configuration.members and find_member(configuration, member).is_voter:
            if len(configuration.voters) == 3:
                yield ChangeWarning(code="two_voters", text=f"only two voters remain, and {TWO_VOTERS}")
            elif len(configuration.voters) == 2:
                yield ChangeWarning(
                    code="one_voter",
                    text="one voter remains, so a reading counts as stored when it is on one disk",
                )

    async def _of_sensors(self, member: str, timeout_s: float) -> list[ChangeWarning]:
        name = find_member(self._node.configuration, member).name
        usage = (await self._node.arrival_reports.gather_usage(timeout_s)).get(name)
        if usage is None:
            text = (
                f"{name} does not say which sensors use it: give another node to those that know only {name}"
            )
            return [ChangeWarning(code="sensors_unknown", text=text)]
        if not usage.bound_sensor_count:
            return []
        named = first_named(usage.bound_sensors, len(usage.bound_sensors), count=usage.bound_sensor_count)
        text = f"these sensors may know only {name}, and then need the address of another node: {named}"
        return [ChangeWarning(code="sensors_stranded", text=text)]

    def _of_secret(self, member: str) -> Iterator[ChangeWarning]:
        # This node's list does not decide, but that of whichever member leads.
        if self._admits_by_secret:
            name = find_member(self._node.configuration, member).name
            yield ChangeWarning(
                code="may_join_again",
                text=f"with the cluster's secret, {name} can join again while a member lists it. Take it off "
                "cluster.initial_members on all members, and restart them one by one; with Ansible, take it out of "
                "the inventory, and run the playbook. If it may be in bad hands, only a new secret keeps it out: "
                f'see "After a theft" in {manual.locate_page("docs/run/provisioning.md")}',
            )

    def _of_settings(self, request: ListWarningsRequest) -> Iterator[ChangeWarning]:
        state = self._node.state
        if count := sum(
            instance.is_firing
            for key, instance in state.alarms.instances.items()
            if key[0] == request.delete_alarm
        ):
            yield ChangeWarning(
                code="alarm_firing",
                text=f"it is firing for {count} series, which ends without a notification",
            )
        if count := state.alarms.events.waiting_counts()[request.delete_alarm_target]:
            yield ChangeWarning(
                code="notifications_dropped",
                text=f"the notifications that wait for it ({count}) are not sent",
            )
        if list(state.alarms.targets) == [request.delete_alarm_target]:
            yield ChangeWarning(
                code="last_target", text="it is the only target, so nobody will be notified of alarms"
            )

    async def _of_topics(self, change: warning_pb2.TopicsChange) -> list[ChangeWarning]:
        before = valid_filters("change_topics.before", change.before)
        after = valid_filters("change_topics.after", change.after)
        return await stopped_topic_warnings(self._node, before, after)

    async def _of_retained(self, selection: RetainedSelection) -> AsyncIterator[ChangeWarning]:
        (topic_filter,) = valid_filters("delete_retained.filter", [selection.filter or "#"])
        search = selection.search.casefold()
        async for topic in yielding(self._node.state.descriptions.discovery.topics()):
            if matches(topic_filter, topic) and search in topic.casefold():
                yield ChangeWarning(
                    code="descriptions_lost",
                    text=f"this deletes discovery messages, such as {topic}: series lose the names, units and rooms "
                    "that these gave them",
                )
                return
