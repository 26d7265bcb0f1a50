"""raftberry.v1.KeyValueService: the small replicated map.

Invariant: validation happens before the node is asked for anything. Loop thread.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from typing import Final

from appliance.api import convert, validate
from appliance.api.access import present_caller
from appliance.api.calls import Context, Service, read_barrier
from appliance.api.columns import MESSAGE_BYTES_TARGET, grouped
from appliance.api.keys.key_changes import KeyChanges
from appliance.api.watching import FanOut, KeyFilter, run_watch
from appliance.errors import InvalidArgument, NotFound
from appliance.node.reads.scan import capture
from appliance.node.reads.watches import AppliedEffects
from appliance.node.standby import AnyNode
from appliance.state.keys import check_counts
from appliance.state.results import KeyRecord
from raftberry.internal.v1 import command_pb2
from raftberry.v1 import key_value_pb2

KEYS_PER_MESSAGE: Final = 512
"""The most keys in one response of a list. They take about a millisecond, and sending a message a tenth of that."""


class KeyValueService(Service):
    """The calls about keys."""

    descriptor = key_value_pb2.DESCRIPTOR.services_by_name["KeyValueService"]

    def __init__(self, node: AnyNode) -> None:
        self._node = node
        self._fan_out = FanOut()
        self._changes = KeyChanges(node)

    async def Put(self, request: key_value_pb2.PutRequest, context: Context) -> key_value_pb2.PutResponse:
        operation = command_pb2.Operation(
            producer_id=validate.producer(request.producer_id, request.sequence),
            sequence=request.sequence,
            put=command_pb2.PutKey(
                key=validate.name("key", request.key),
                value=validate.value("value", request.value),
                if_mod_revision=request.if_mod_revision if request.HasField("if_mod_revision") else None,
                ttl_seconds=validate.ttl_seconds(request.ttl_seconds),
            ),
        )
        outcome = await self._changes.commit(operation, context)
        return key_value_pb2.PutResponse(
            index=outcome.index,
            term=outcome.term,
            duplicate=outcome.is_duplicate,
            mod_revision=outcome.mod_revision,
        )

    async def Get(self, request: key_value_pb2.GetRequest, context: Context) -> key_value_pb2.GetResponse:
        key = validate.name("key", request.key)
        present_caller().check_key_read(key)
        await read_barrier(self._node, context, request.consistency)
        state = self._node.state
        record = state.key(key)
        if record is None:
            raise NotFound(f"key {key!r} does not exist at index {state.position.index}")
        return key_value_pb2.GetResponse(
            key_value=convert.key_value_message(record), index=state.position.index, term=state.position.term
        )

    async def Delete(
        self, request: key_value_pb2.DeleteRequest, context: Context
    ) -> key_value_pb2.DeleteResponse:
        operation = command_pb2.Operation(
            producer_id=validate.producer(request.producer_id, request.sequence),
            sequence=request.sequence,
            delete=command_pb2.DeleteKey(
                key=validate.name("key", request.key),
                if_mod_revision=request.if_mod_revision if request.HasField("if_mod_revision") else None,
            ),
        )
        outcome = await self._changes.commit(operation, context)
        return key_value_pb2.DeleteResponse(
            index=outcome.index, term=outcome.term, duplicate=outcome.is_duplicate, deleted=outcome.deleted
        )

    async def Transact(
        self, request: key_value_pb2.TransactRequest, context: Context
    ) -> key_value_pb2.TransactResponse:
        operation = command_pb2.Operation(
            producer_id=validate.producer(request.producer_id, request.sequence),
            sequence=request.sequence,
            transact=_validated(request),
        )
        outcome = await self._changes.commit(operation, context)
        first = outcome.mod_revision
        return key_value_pb2.TransactResponse(
            index=outcome.index,
            term=outcome.term,
            duplicate=outcome.is_duplicate,
            mod_revisions=range(first, first + len(request.puts)),
            deleted_count=outcome.deleted_count,
        )

    async def List(
        self, request: key_value_pb2.ListRequest, context: Context
    ) -> AsyncIterator[key_value_pb2.ListResponse]:
        prefix = validate.prefix("prefix", request.prefix)
        is_visible = present_caller().check_keys_read()
        await read_barrier(self._node, context, request.consistency)
        # There is no await in between, so that the keys are those of exactly this position.
        position = self._node.state.position
        keys = self._node.state.begin_keys(prefix, request.limit, is_visible)
        await capture(keys)
        for records in _in_responses(keys.results()):
            response = key_value_pb2.ListResponse(index=position.index, term=position.term)
            add, value_bytes_max = response.key_values.add, request.value_bytes_max
            for record in records:
                convert.fill_key_value(add(), record, value_bytes_max)
            yield response

    async def Watch(self, request: key_value_pb2.KeyValueServiceWatchRequest, context: Context) -> None:
        is_wanted = visible_key_filter(request)

        def make(applied: AppliedEffects) -> Sequence[bytes]:
            return [message.SerializeToString() for message in key_messages(applied, is_wanted)]

        responses = self._fan_out.shared((request.key, request.is_prefix, present_caller().read_scopes), make)
        after_index = request.after_index if request.HasField("after_index") else None
        await run_watch(
            self._node, context, after_index=after_index, responses=responses, progress=_watch_progress
        )


def _validated(request: key_value_pb2.TransactRequest) -> command_pb2.TransactKeys:
    check_counts(len(request.conditions), len(request.puts) + len(request.deletes))
    transaction = command_pb2.TransactKeys()
    for at, condition in enumerate(request.conditions):
        field = condition.WhichOneof("revision")
        if field is None:
            raise InvalidArgument(f"conditions[{at}]", "give mod_revision or create_revision")
        transaction.conditions.add(
            key=validate.name(f"conditions[{at}].key", condition.key),
            revision=getattr(condition, field),
            is_of_creation=field == "create_revision",
        )
    for at, put in enumerate(request.puts):
        transaction.puts.add(
            key=validate.name(f"puts[{at}].key", put.key),
            value=validate.value(f"puts[{at}].value", put.value),
            ttl_seconds=validate.ttl_seconds(put.ttl_seconds),
        )
    transaction.deletes.extend(validate.name(f"deletes[{at}]", key) for at, key in enumerate(request.deletes))
    return transaction


def _in_responses(records: Iterable[KeyRecord]) -> Iterator[list[KeyRecord]]:
    """Split the records into those of each response. There is always one, which tells the position."""
    group: list[KeyRecord] = []
    value_bytes = 0
    for record in records:
        if len(group) == KEYS_PER_MESSAGE or value_bytes >= MESSAGE_BYTES_TARGET:
            yield group
            group, value_bytes = [], 0
        group.append(record)
        value_bytes += len(record.value)
    yield group


def key_filter(request: key_value_pb2.KeyValueServiceWatchRequest) -> KeyFilter:
    """Return the filter of a watch: one key, or all keys that begin with the prefix (empty: all)."""
    if request.is_prefix:
        prefix = validate.prefix("key", request.key)
        return lambda key: key.startswith(prefix)
    wanted = validate.name("key", request.key)
    return lambda key: key == wanted


def visible_key_filter(request: key_value_pb2.KeyValueServiceWatchRequest) -> KeyFilter:
    """Return the filter of a watch without the keys that the caller may not read.

    Raises PermissionDenied if the watch is for one key that the caller may not read.
    """
    is_wanted = key_filter(request)
    if not request.is_prefix:
        present_caller().check_key_read(request.key)
        return is_wanted
    is_visible = present_caller().check_keys_read()
    if is_visible is None:
        return is_wanted
    return lambda key: is_wanted(key) and is_visible(key)


def key_messages(
    applied: AppliedEffects, is_wanted: KeyFilter
) -> list[key_value_pb2.KeyValueServiceWatchResponse]:
    """Return the watch responses for the wanted key events of one log entry. Only the last has the log index."""
    events = (
        convert.key_event_message(event) for event in applied.effects.key_events if is_wanted(event.key)
    )
    messages = [key_value_pb2.KeyValueServiceWatchResponse(events=group) for group in grouped(events)]
    if messages:
        messages[-1].index = applied.index
    return messages


def _watch_progress(index: int) -> key_value_pb2.KeyValueServiceWatchResponse:
    return key_value_pb2.KeyValueServiceWatchResponse(index=index, progress=True)
