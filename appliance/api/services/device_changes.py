"""raftberry.v1.DeviceChangeService: replacements, renames and new units of devices.

Invariant: a change is stored with all its steps before the first is taken, and it is deleted after the last is undone.
So any node can finish or undo a change that was interrupted. Loop thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress

from appliance import limits
from appliance.api.calls import Context, Service, deadline_ns, read_barrier
from appliance.api.replacements import (
    check_not_replaced,
    check_replacement,
    device_ids,
    plan_replacement,
    stored_replacement,
)
from appliance.api.services.correction import commit_correction
from appliance.api.unit_changes import locate_unit_change
from appliance.devices.changes.plans import Plan
from appliance.devices.changes.shown import ShownChange, shown_change, shown_changes
from appliance.devices.changes.steps import corrections_in, due_operation
from appliance.errors import ConditionFailed, NotApplied, NotFound, OutcomeUnknown, limit_reached
from appliance.names.policies import Policy
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield
from appliance.state.descriptions.device_changes import delete_device_change, is_hint, set_device_change
from appliance.state.retention.inheritance import staying_notes
from appliance.state.retention.policies import set_policy
from raftberry.internal.v1.device_changes_pb2 import DeviceChangeRecord
from raftberry.v1 import device_change_pb2 as messages
from raftberry.v1 import reading_pb2


class DeviceChangeService(Service):
    descriptor = messages.DESCRIPTOR.services_by_name["DeviceChangeService"]

    def __init__(self, node: AnyNode) -> None:
        self._node = node
        self._lock = asyncio.Lock()

    async def PreviewReplacement(
        self, request: messages.PreviewReplacementRequest, context: Context
    ) -> messages.PreviewReplacementResponse:
        check_replacement(request.replacement)
        await read_barrier(self._node, context)
        ids = await device_ids(self._node, request.replacement)
        planned = await plan_replacement(self._node, ids, request.replacement)
        return messages.PreviewReplacementResponse(plan=planned.message)

    async def ReplaceDevice(
        self, request: messages.ReplaceDeviceRequest, context: Context
    ) -> messages.ReplaceDeviceResponse:
        check_replacement(request.replacement)
        async with self._changing(context) as end_ns:
            return await self._replace(request.replacement, end_ns)

    async def ListDeviceChanges(
        self, request: messages.ListDeviceChangesRequest, context: Context
    ) -> messages.ListDeviceChangesResponse:
        await read_barrier(self._node, context)
        response = messages.ListDeviceChangesResponse()
        for one in shown_changes(self._node.state, with_done=True):
            response.changes.add(
                id=one.record.id,
                kind=one.kind,
                state=one.progress,
                time_unix_nano=one.record.time_unix_nano,
                device=one.device,
                old_device=one.old_device,
                text=one.text,
                can_apply=one.can_apply,
            )
            await maybe_yield()
        return response

    async def ApplyDeviceChange(
        self, request: messages.ApplyDeviceChangeRequest, context: Context
    ) -> messages.ApplyDeviceChangeResponse:
        async with self._changing(context) as end_ns:
            record = self._node.state.descriptions.changes.get(request.id)
            notes: list[str] = []
            if not is_hint(record):
                if not record.is_done:
                    await self._finish(record.id, end_ns)
            elif (hint := shown_change(self._node.state, record)) is None:
                raise NotFound(f"the hint {record.id} no longer holds: nothing was changed")
            elif hint.is_mixed:
                raise ConditionFailed(
                    f"{hint.text}, which no correction fixes: nothing was changed; `raftberry device dismiss "
                    f"{record.id}` ends the hint"
                )
            elif hint.is_waiting:
                raise ConditionFailed(
                    f"{hint.text}, which has no reading yet: nothing was changed; make the device send"
                )
            elif hint.old_device:
                self._check_is_first(hint)
                wanted = messages.Replacement(old_device=hint.old_device, new_device=hint.device)
                plan = (await self._replace(wanted, end_ns)).plan
                left_out = (one for one in plan.pairs if one.reason)
                notes = [
                    *plan.notes,
                    *(f"{one.old_series.name} is skipped: {one.reason}" for one in left_out),
                ]
            else:
                notes = await self._convert(hint, end_ns, with_alarms=request.convert_alarms)
        return messages.ApplyDeviceChangeResponse(notes=notes)

    async def UndoDeviceChange(
        self, request: messages.UndoDeviceChangeRequest, context: Context
    ) -> messages.UndoDeviceChangeResponse:
        async with self._changing(context) as end_ns:
            record = self._node.state.descriptions.changes.get(request.id)
            if request.only_hint and not is_hint(record):
                raise ConditionFailed(
                    f"change {record.id} was applied: nothing was changed; `raftberry device undo {record.id}` takes "
                    "it back"
                )
            await self._check_is_last(record)
            if record.is_done:
                record.is_done = False
                await self._node.commit(set_device_change(record), deadline_ns=end_ns)
            async with _interruptible(record.id, is_begun=not is_hint(record)):
                await self._run_steps(record, end_ns, is_undo=True)
                record = self._node.state.descriptions.changes.get(record.id)
                await self._node.commit(delete_device_change(record), deadline_ns=end_ns)
        successors = (one.names for one in corrections_in(record.steps) if one.old_sensor)
        notes = staying_notes(self._node.state.retention.policies, successors)
        return messages.UndoDeviceChangeResponse(was_hint=is_hint(record), notes=notes)

    @asynccontextmanager
    async def _changing(self, context: Context) -> AsyncIterator[int]:
        """Hold this node's lock for device changes, pass a read barrier, and yield the call's deadline."""
        end_ns = deadline_ns(context)
        async with self._lock:
            await self._node.read_barrier(reading_pb2.CONSISTENCY_LINEARIZABLE, deadline_ns=end_ns)
            yield end_ns

    async def _replace(self, wanted: messages.Replacement, end_ns: int) -> messages.ReplaceDeviceResponse:
        ids = await device_ids(self._node, wanted)
        check_not_replaced(self._node.state, ids)
        # A plan from a half-changed state would convert a series twice.
        if earlier := stored_replacement(self._node.state, ids):
            await self._finish(earlier.id, end_ns)
        planned = await plan_replacement(self._node, ids, wanted)
        record = planned.record
        pairs = planned.message.pairs
        if all(one.reason for one in pairs):
            raise ConditionFailed(
                f"no series of {record.old_device} has a pair: nothing was changed; {pairs[0].old_series.name}: "
                f"{pairs[0].reason}"
            )
        if not record.steps:
            raise ConditionFailed(
                f"{record.new_device} continues {record.old_device} already: nothing was changed"
            )
        await self._begin(record, end_ns, planned.policies)
        return messages.ReplaceDeviceResponse(plan=planned.message, id=record.id)

    async def _convert(self, hint: ShownChange, end_ns: int, *, with_alarms: bool) -> list[str]:
        record = hint.record
        if hint.conversion is None:
            raise ConditionFailed(
                f"no conversion from {record.old_unit} to {record.new_unit} is known: nothing was changed; "
                "`raftberry correction convert` takes a factor"
            )
        for other in shown_changes(self._node.state, with_done=False):
            if other.record.id < record.id and other.conversion and other.series.keys() & hint.series.keys():
                raise ConditionFailed(
                    f"the unit has changed before: nothing was changed; apply or dismiss hint {other.record.id} first"
                )
        change_times, notes = {}, []
        for one in record.series:
            if (names := (one.sensor, one.metric)) in hint.series:
                at, note = await locate_unit_change(
                    self._node, record, names, one.at_unix_nano, hint.conversion
                )
                change_times[names] = one.at_unix_nano = at
                notes.append(note)
        plan = Plan(self._node.state)
        plan.convert_unit(record, change_times, hint.conversion, with_alarms=with_alarms)
        record.steps.extend(plan.steps)
        await self._begin(record, end_ns)
        return [*filter(None, notes), *plan.notes]

    async def _begin(self, record: DeviceChangeRecord, end_ns: int, policies: Sequence[Policy] = ()) -> None:
        """Check a change's new corrections, set the policies that it needs, store the change, and run its steps."""
        state = self._node.state
        stored = state.descriptions.changes.by_id.get(record.id, DeviceChangeRecord())
        added = corrections_in(record.steps[len(stored.steps) :])
        if len(state.corrections.by_id) + len(added) > limits.CORRECTIONS_MAX:
            raise limit_reached(
                f"this needs {len(added)} corrections, and the limit is {limits.CORRECTIONS_MAX} in all: nothing was "
                "changed; delete some first"
            )
        corrections = state.corrections.present
        for correction in added:
            corrections = state.corrections.with_added(corrections, correction)
            await maybe_yield()
        for policy in policies:
            await self._node.commit(set_policy(policy), deadline_ns=end_ns)
        if record != stored:
            await self._node.commit(set_device_change(record), deadline_ns=end_ns)
        await self._finish(record.id, end_ns)

    async def _finish(self, change_id: int, end_ns: int) -> None:
        """Run the remaining steps of a stored change, and mark it as done."""
        async with _interruptible(change_id, is_begun=True):
            record = self._node.state.descriptions.changes.get(change_id)
            await self._run_steps(record, end_ns, is_undo=False)
            record = self._node.state.descriptions.changes.get(change_id)
            if not record.is_done:
                record.is_done = True
                await self._node.commit(set_device_change(record), deadline_ns=end_ns)

    async def _run_steps(self, record: DeviceChangeRecord, end_ns: int, *, is_undo: bool) -> None:
        """Commit what is left to do of each step, in order. With `is_undo`, revert the steps, last first."""
        for step_index in sorted(range(len(record.steps)), reverse=is_undo):
            # The owner may have deleted a series since.
            with suppress(NotFound):
                while operation := due_operation(self._node.state, record, step_index, is_undo=is_undo):
                    if operation.HasField("change_corrections"):
                        await commit_correction(self._node, operation, end_ns)
                    else:
                        await self._node.commit(operation, deadline_ns=end_ns)
            await maybe_yield()

    def _check_is_first(self, rename: ShownChange) -> None:
        """Raise ConditionFailed if the device has an earlier unapplied rename, which could not follow this one."""
        for other in shown_changes(self._node.state, with_done=False):
            if other.record.id < rename.record.id and other.old_device and other.device == rename.old_device:
                raise ConditionFailed(
                    f"{other.text} before: nothing was changed; apply or dismiss hint {other.record.id} first"
                )

    async def _check_is_last(self, record: DeviceChangeRecord) -> None:
        """Raise ConditionFailed if a later change builds on the corrections of this one."""
        # The id of a step's correction is that of the newest one when it was planned.
        planned_at = {one.names: one.id for one in corrections_in(record.steps)}
        for later in reversed(list(self._node.state.descriptions.changes.by_id.values())):
            if later.id != record.id and any(
                planned_at.get(names, one.id) < one.id
                for one in corrections_in(later.steps)
                for names in (one.names, one.old_names)
            ):
                raise ConditionFailed(
                    f"a later change builds on this one: nothing was changed; undo change {later.id} first"
                )
            await maybe_yield()


@asynccontextmanager
async def _interruptible(change_id: int, *, is_begun: bool) -> AsyncIterator[None]:
    """Turn NotApplied into OutcomeUnknown if `is_begun`, with a message on how to finish or undo the change."""
    try:
        yield
    except NotApplied as error:
        if not is_begun:
            raise
        raise OutcomeUnknown(
            f"change {change_id} is unfinished: `raftberry device apply {change_id}` finishes it, and `raftberry "
            f"device undo {change_id}` takes it back. A step was refused: {error}"
        ) from error
