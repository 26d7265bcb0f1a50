"""raftberry.v1.CorrectionService: corrections of how series are read. Loop thread."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Final

from msgspec.structs import replace

from appliance import limits
from appliance.alarms.blind_spots import range_warning
from appliance.api import validate
from appliance.api.access import check_list
from appliance.api.calls import Context, Service, deadline_ns, read_barrier
from appliance.api.slices import ITEMS_PER_MESSAGE
from appliance.api.spelled_globs import listable
from appliance.errors import ConditionFailed, InvalidArgument
from appliance.names.globs import is_pattern
from appliance.names.roll_ups import ALL_STATISTICS
from appliance.names.spelling import kept_name
from appliance.node.reads.newest import first_result
from appliance.node.reads.series_search import CheckRead, series_filter
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield
from appliance.state import OperationResult
from appliance.state.corrections import add_correction, corrected_window, delete_correction
from appliance.state.retention.inheritance import inheritance_note, inherited_policies
from appliance.state.retention.policies import set_policy
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Correction, CorrectionKind, Corrections
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.encoding.text_ids import text_id
from appliance.tsdb.query.spec import QuerySpec
from appliance.tsdb.series.present_readings import FUTURE_AFTER_NS, bits_of_value
from raftberry.internal.v1 import command_pb2
from raftberry.internal.v1.corrections_pb2 import ChangeCorrections
from raftberry.v1 import correction_pb2, reading_pb2

EVALUATED_ROLL_UPS_MAX: Final = len(ALL_STATISTICS) * limits.ROLL_UPS_MAX
"""The most roll-up series whose newest window a change carries: every statistic of a policy's widths."""


class CorrectionService(Service):
    """The calls about corrections. `apply` checks a change again, because another may come first."""

    descriptor = correction_pb2.DESCRIPTOR.services_by_name["CorrectionService"]

    def __init__(self, node: AnyNode) -> None:
        self._node = node

    async def AddCorrection(
        self, request: correction_pb2.AddCorrectionRequest, context: Context
    ) -> correction_pb2.AddCorrectionResponse:
        await read_barrier(self._node, context)
        correction = await _completed(
            self._node, request.correction, self._node.state.corrections.present, check_list
        )
        state = self._node.state
        stored = _stored_equal(correction, state.corrections.present.of_series(correction.names).corrections)
        policies = []
        if stored:
            index, term = state.position.index, state.position.term
        else:
            correction = replace(correction, request_id=request.request_id)
            if correction.kind is CorrectionKind.CONTINUE:
                # A correction that will be refused must leave no policy behind.
                state.corrections.with_added(state.corrections.present, correction)
                policies = inherited_policies(
                    state.retention.policies, [(correction.old_names, correction.names)]
                )
            for policy in policies:
                await self._node.commit(set_policy(policy), deadline_ns=deadline_ns(context))
            outcome = await commit_correction(self._node, add_correction(correction), deadline_ns(context))
            correction = replace(correction, id=outcome.correction_id)
            index, term, state = outcome.index, outcome.term, self._node.state
        return correction_pb2.AddCorrectionResponse(
            correction=_message(stored or state.corrections.by_id.get(correction.id, correction)),
            index=index,
            term=term,
            warning=range_warning(state.alarms, state.corrections.present.of_series(correction.names)),
            changed=not stored,
            notes=map(inheritance_note, policies),
        )

    async def ListCorrections(
        self, request: correction_pb2.ListCorrectionsRequest, context: Context
    ) -> AsyncIterator[correction_pb2.ListCorrectionsResponse]:
        globs = validate.pattern("sensor", request.sensor), validate.pattern("metric", request.metric)
        sensor, metric, is_visible = listable(self._node.state, *globs)
        is_wanted = series_filter(sensor, metric, is_visible=is_visible)
        await read_barrier(self._node, context, request.consistency)
        position = self._node.state.position
        found = list(self._node.state.corrections.by_id.values())
        is_one = all(glob and not is_pattern(glob) for glob in globs)
        forwarding_count = self._node.state.marks.corrected_count(*globs) if is_one else 0
        for begin in range(0, len(found) or 1, ITEMS_PER_MESSAGE):
            some = [
                _message(correction)
                for correction in found[begin : begin + ITEMS_PER_MESSAGE]
                if is_wanted(*correction.names)
            ]
            if some or not begin:
                yield correction_pb2.ListCorrectionsResponse(
                    corrections=some,
                    index=position.index,
                    term=position.term,
                    forwarding_count=forwarding_count,
                )
            await maybe_yield()

    async def DeleteCorrection(
        self, request: correction_pb2.DeleteCorrectionRequest, context: Context
    ) -> correction_pb2.DeleteCorrectionResponse:
        await read_barrier(self._node, context)
        correction = self._node.state.corrections.get(request.id)
        outcome = await commit_correction(self._node, delete_correction(request.id), deadline_ns(context))
        return correction_pb2.DeleteCorrectionResponse(
            correction=_message(correction), index=outcome.index, term=outcome.term
        )


def _stored_equal(wanted: Correction, others: Sequence[Correction]) -> Correction | None:
    """Return the stored correction that a request repeats, if any.

    Raises ConditionFailed for a convert with the numbers of a stored one in an overlapping span, as when a script with
    a relative time runs again. Both would apply. Other kinds do not add up.
    """
    for other in others:
        if replace(other, id=0).message_fields() == wanted.message_fields():
            return other
    for other in others if wanted.kind is CorrectionKind.CONVERT else ():
        is_equal = (other.factor, other.offset) == (wanted.factor, wanted.offset)
        if is_equal and other.span.meets(wanted.span.first, wanted.span.last):
            raise ConditionFailed(
                f"correction {other.id} already converts readings of this span in the same way: nothing was changed; "
                f"give another span, or first type `sudo raftberry correction delete {other.id}`"
            )
    return None


async def commit_correction(node: AnyNode, operation: command_pb2.Operation, end_ns: int) -> OperationResult:
    """Commit an operation that adds or deletes a correction. Raises NotApplied, OutcomeUnknown.

    The operation gets the series' newest values after the change, on which `apply` evaluates the alarms. If a
    concurrent change overtakes it, they are read again. `end_ns` is the deadline.
    """
    change = operation.change_corrections
    while True:
        table = node.state.corrections
        if change.HasField("add"):
            correction = Correction.of(change.add)
            is_repeated = table.added_already(correction)
            changed = table.present if is_repeated else table.with_added(table.present, correction)
        else:
            correction = table.get(change.delete)
            changed = table.present.without([correction])
        await _set_newest(node, change, correction.names, changed)
        try:
            return await node.commit(operation, deadline_ns=end_ns)
        except ConditionFailed:
            if not node.state.corrections.is_overtaken(correction.sensor, change):
                raise


async def _set_newest(node: AnyNode, change: ChangeCorrections, names: Names, changed: Corrections) -> None:
    """Write into `change` the series' newest reading and newest roll-up windows under the corrections `changed`."""
    del change.present[:], change.windows[:]
    for is_text in (False, True):
        spec = QuerySpec(*names, descending=True, include_text=is_text, include_numbers=not is_text)
        end = min(node.wall_ns() + FUTURE_AFTER_NS, TIME_MAX)
        shown = await first_result(node, replace(spec, end=end, corrections=changed))
        stored = shown and await first_result(node, replace(spec.raw(), start=shown.time, end=shown.time + 1))
        if stored:
            value = stored.value
            bits = text_id(value.encode()) if isinstance(value, str) else bits_of_value(value)
            change.present.add(is_text=is_text, time_unix_nano=stored.time, bits=bits)
    roll_ups = node.state.corrections.roll_ups_of([names]).get(names, [])[-EVALUATED_ROLL_UPS_MAX:]
    for metric, last_time in [(roll_up.metric, roll_up.last_time) for roll_up in roll_ups]:
        spec = QuerySpec(names[0], metric, descending=True, corrections=changed)
        newest = await first_result(node, replace(spec, start=last_time)) or await first_result(node, spec)
        window = change.windows.add(metric=metric, last_time_unix_nano=last_time)
        if newest and not isinstance(newest.value, str):
            window.MergeFrom(corrected_window(metric, newest.time, newest.value))


async def previewed(
    node: AnyNode, added: Sequence[reading_pb2.Correction], check_read: CheckRead
) -> Corrections:
    """Return the stored corrections plus the unsaved ones in `added`, for a query's preview. Raises NotApplied."""
    if len(added) > limits.PREVIEWED_CORRECTIONS_MAX:
        raise InvalidArgument(
            "preview", f"{len(added)} corrections; at most {limits.PREVIEWED_CORRECTIONS_MAX}"
        )
    corrections = node.state.corrections.present
    for message in added:
        correction = await _completed(node, message, corrections, check_read)
        corrections = node.state.corrections.with_added(corrections, correction)
        await maybe_yield()
    return corrections


async def _completed(
    node: AnyNode, message: reading_pb2.Correction, others: Corrections, check_read: CheckRead
) -> Correction:
    """Convert a Correction message, fill in its defaults, and give its names their stored spelling.

    Raises PermissionDenied unless `check_read` allows its series.
    """
    message.DiscardUnknownFields()
    correction = Correction.of(message)
    sensor, metric = _readable_names(node, check_read, "", *correction.names)
    correction = replace(correction, id=0, sensor=sensor, metric=metric)
    if correction.kind is CorrectionKind.CONVERT:
        if correction.factor is None and correction.offset is None:
            raise InvalidArgument("factor", "a convert needs factor, offset or both")
        factor = 1.0 if correction.factor is None else correction.factor
        return replace(correction, factor=factor, offset=correction.offset or 0.0)
    if correction.kind is CorrectionKind.CONTINUE:
        old_sensor, old_metric = _readable_names(node, check_read, "old_", *correction.old_names)
        at = correction.at_time_unix_nano
        at = await first_time(node, correction.names, others) if at is None else at
        return replace(correction, old_sensor=old_sensor, old_metric=old_metric, at_time_unix_nano=at)
    return correction


def _readable_names(node: AnyNode, check_read: CheckRead, prefix: str, sensor: str, metric: str) -> Names:
    names = kept_name(
        node.state.keeps_spelling,
        validate.name(f"{prefix}sensor", sensor),
        validate.name(f"{prefix}metric", metric),
    )
    check_read(*names)
    return names


async def first_time(node: AnyNode, names: Names, corrections: Corrections) -> int:
    """Return the time of a series' first reading, or that of its first roll-up if retention has dropped readings.

    For a series without either, return the current time.
    """
    numbers = node.state.find_series(*names)
    specs = [QuerySpec(*names), QuerySpec(*names, include_text=True, include_numbers=False)]
    if numbers is None or numbers.dropped_before > TIME_MIN:
        roll_ups = node.state.corrections.roll_ups_of([names]).get(names, [])
        specs += [QuerySpec(*roll_up.names) for roll_up in roll_ups]
    firsts = [await first_result(node, replace(spec, corrections=corrections)) for spec in specs]
    return min((first.time for first in firsts if first), default=node.wall_ns())


def _message(correction: Correction) -> reading_pb2.Correction:
    return reading_pb2.Correction(**correction.message_fields())
