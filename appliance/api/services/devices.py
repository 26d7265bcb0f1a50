"""raftberry.v1.DeviceService: calls that list descriptions and devices, and that set the owner's fields.

Invariant: the log holds names, never globs or display names, so `apply` needs no table of well-known names. A change of
many series is several operations, all of which are checked before the first is proposed. Loop thread.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import aclosing
from typing import Final

from appliance import limits
from appliance.api import validate
from appliance.api.access import check_list
from appliance.api.calls import Context, Service, deadline_ns, read_barrier
from appliance.api.repeatable import SetResult, commit_if_changed
from appliance.api.services.device_search import DeviceSearch, has_words
from appliance.api.slices import ITEMS_PER_MESSAGE
from appliance.api.sorting import in_order
from appliance.devices.description import Description
from appliance.devices.descriptions import Descriptions
from appliance.errors import InvalidArgument, NotApplied, NotFound, OutcomeUnknown
from appliance.limits import DISPLAY_NAME_BYTES_MAX, NAME_BYTES_MAX
from appliance.model import MeterKind
from appliance.names.globs import is_pattern
from appliance.names.roll_ups import roll_ups_glob, rolled_from
from appliance.names.spelling import composed, search_form
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield
from appliance.state.descriptions.layer import (
    EMPTY,
    TEXT_BYTES_MAX,
    Kind,
    Layer,
    check_text,
    layer_of,
    message_of,
    with_words,
    words_by_number,
)
from appliance.tsdb.encoding.series_keys import Names
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.descriptions_pb2 import SetOwnerFields
from raftberry.v1 import device_pb2

SERIES_PER_OPERATION: Final = limits.DESCRIBED_PER_OPERATION_MAX // 2
"""Half of an operation's limit, because each series may add its device to the operation."""

KINDS: Final = {
    Kind.MEASUREMENT: device_pb2.KIND_MEASUREMENT,
    Kind.METER: device_pb2.KIND_METER,
    Kind.STATE: device_pb2.KIND_STATE,
}

METER_KINDS: Final = {
    MeterKind.METER: device_pb2.METER_KIND_UNSPECIFIED,
    MeterKind.LIFETIME: device_pb2.METER_KIND_LIFETIME,
    MeterKind.RESTARTING: device_pb2.METER_KIND_RESTARTING,
    MeterKind.NET: device_pb2.METER_KIND_NET,
    MeterKind.AMOUNT: device_pb2.METER_KIND_AMOUNT,
}

SERIES_FIELDS: Final = {
    field: field for field in ("name", "unit", "kind", "diagnostic", "hidden", "pinned", "device", "words")
}
DEVICE_FIELDS: Final = {"name": "device_name", "room": "room", "hidden": "hidden"}
"""The fields of a request, each with its field of the layer."""

ROOM_FIELD: Final = {"room": "room"}

_RESET_IF_EMPTY: Final = ("name", "device")

Request = device_pb2.SetDescriptionRequest | device_pb2.SetDeviceRequest


class DeviceService(Service):
    descriptor = device_pb2.DESCRIPTOR.services_by_name["DeviceService"]

    def __init__(self, node: AnyNode) -> None:
        self._node = node
        self._changing = asyncio.Lock()
        """Held during a change, so that one entry never holds the operations of many."""

    async def ListDescriptions(
        self, request: device_pb2.ListDescriptionsRequest, context: Context
    ) -> AsyncIterator[device_pb2.ListDescriptionsResponse]:
        sensor = validate.pattern("sensor", request.sensor)
        metric = validate.pattern("metric", request.metric)
        words = _words(request.search)
        check_text("device", request.device)
        await read_barrier(self._node, context, request.consistency)
        search = DeviceSearch(self._node, check_list)
        device = await _device_id(search, request.device) if request.device else None
        response = device_pb2.ListDescriptionsResponse()
        async with aclosing(search.descriptions(sensor, metric, with_roll_ups=True)) as found:
            async for description in found:
                if device in (None, description.device) and has_words(description, words):
                    if len(response.descriptions) == ITEMS_PER_MESSAGE:
                        yield response
                        response = device_pb2.ListDescriptionsResponse()
                    response.descriptions.append(self._description_message(description))
        yield response

    async def ListDevices(
        self, request: device_pb2.ListDevicesRequest, context: Context
    ) -> AsyncIterator[device_pb2.ListDevicesResponse]:
        words = _words(request.search)
        await read_barrier(self._node, context, request.consistency)
        counts: Counter[str] = Counter()
        wanted: dict[str, Description] = {}
        search = DeviceSearch(self._node, check_list)
        async with aclosing(search.descriptions()) as found:
            async for description in found:
                counts[description.device] += 1
                if description.device not in wanted and has_words(description, words):
                    wanted[description.device] = description
        response = device_pb2.ListDevicesResponse()
        async for devices in in_order(wanted):
            for device in devices:
                if len(response.devices) == ITEMS_PER_MESSAGE:
                    yield response
                    response = device_pb2.ListDevicesResponse()
                one = wanted.pop(device)
                response.devices.add(
                    device=device,
                    name=one.device_name,
                    room=one.room,
                    hidden=one.device_hidden,
                    series_count=counts.pop(device),
                    owner_fields=owner_fields(
                        self._node.state.descriptions.owner.of_device(device), DEVICE_FIELDS
                    ),
                )
        yield response

    async def ListOwnerFields(
        self, request: device_pb2.ListOwnerFieldsRequest, context: Context
    ) -> AsyncIterator[device_pb2.ListOwnerFieldsResponse]:
        await read_barrier(self._node, context)
        series, devices = self._node.state.descriptions.owner.described()
        async for names in in_order(series):
            yield device_pb2.ListOwnerFieldsResponse(
                series=[_series_fields(name, series[name]) for name in names]
            )
        async for ids in in_order(devices):
            yield device_pb2.ListOwnerFieldsResponse(
                devices=[_device_fields(device_id, devices[device_id]) for device_id in ids]
            )

    async def SetDescription(
        self, request: device_pb2.SetDescriptionRequest, context: Context
    ) -> device_pb2.SetDescriptionResponse:
        sensor = validate.required_pattern("sensor", request.sensor)
        metric = validate.required_pattern("metric", request.metric)
        validate.attributes("", request.labels)
        check_reset(request.reset, SERIES_FIELDS, ROOM_FIELD)
        change = SetOwnerFields(
            series_edit=edit_of(request, SERIES_FIELDS),
            device_edit=edit_of(request, ROOM_FIELD),
            labels=SetOwnerFields.Labels(labels=request.labels) if request.labels else None,
            replace=request.replace,
        )
        if request.meter_kind:
            change.series_edit.layer.kind = Kind.METER
            change.series_edit.layer.meter_kind = _meter_kind_of(request)
        if request.number_words:
            change.series_edit.layer.ClearField("words")
            change.series_edit.layer.MergeFrom(message_of(with_words(EMPTY, _all_words_of(request))))
            layer_of(change.series_edit.layer)
        if is_empty(change.series_edit) and is_empty(change.device_edit) and not request.labels:
            raise InvalidArgument("name", "the request sets and resets no field")
        end_ns = deadline_ns(context)
        await read_barrier(self._node, context)
        async with self._changing:
            names = await self._sources(sensor, metric)
            if request.allow_missing and not (is_pattern(sensor) or is_pattern(metric)):
                if not names and not request.labels:
                    names = [
                        (composed(sensor, NAME_BYTES_MAX), rolled_from(composed(metric, NAME_BYTES_MAX))[0])
                    ]
                self._skip_stored_unit(change.series_edit, names)
            if not names:
                raise NotFound(f"no series matches {sensor!r} {metric!r}: nothing was changed")
            await self._resolve_move(change.series_edit)
            parts = await self._checked_parts(change, names)
            result = await self._write_parts(parts, end_ns)
        return device_pb2.SetDescriptionResponse(
            **result,
            series_count=len(names),
            device_count=sum(len(part.devices) for part in parts),
            meter_kind=request.meter_kind,
        )

    async def SetDevice(
        self, request: device_pb2.SetDeviceRequest, context: Context
    ) -> device_pb2.SetDeviceResponse:
        if not check_text("device", request.device):
            raise InvalidArgument("device", "empty; `raftberry device list` shows the devices")
        check_reset(request.reset, DEVICE_FIELDS)
        edit = edit_of(request, DEVICE_FIELDS)
        if is_empty(edit):
            raise InvalidArgument("name", "the request sets and resets no field")
        end_ns = deadline_ns(context)
        await read_barrier(self._node, context)
        device = request.device
        # A device that the owner has changed need not have series any more.
        if not request.is_id and self._node.state.descriptions.owner.of_device(device) is EMPTY:
            device = await _device_id(DeviceSearch(self._node), device)
        change = SetOwnerFields(devices=[device], device_edit=edit, replace=True)
        result = await commit_if_changed(self._node, Operation(set_owner_fields=change), end_ns)
        return device_pb2.SetDeviceResponse(**result, device=device)

    async def _sources(self, sensor: str, metric: str) -> list[Names]:
        """Return the names of the series that two globs match, with roll-ups replaced by their source series.

        Raises NotApplied if there are too many.
        """
        sources: dict[Names, None] = {}
        # A series of which only roll-ups are left still needs its kind for them.
        for glob in (metric, roll_ups_glob(metric)):
            async with aclosing(DeviceSearch(self._node).names(sensor, glob)) as names:
                async for name in names:
                    source, width = rolled_from(name[1])
                    if width is not None or glob == metric:
                        sources[name[0], source] = None
                    if len(sources) > limits.OWNER_DESCRIPTIONS_MAX:
                        raise InvalidArgument(
                            "sensor",
                            f"the globs match more than {limits.OWNER_DESCRIPTIONS_MAX} series: nothing was "
                            "changed; narrow them, or change whole devices",
                        )
        return list(sources)

    def _skip_stored_unit(self, edit: SetOwnerFields.Edit, names: Sequence[Names]) -> None:
        """Take a unit out of an edit if it only repeats the one that SetSeries has stored."""
        state = self._node.state
        for name in names:
            series = state.find_series(*name)
            is_owned = state.descriptions.owner.of_series(name).unit is not None
            if series and series.unit and series.unit == edit.layer.unit and not is_owned:
                edit.layer.ClearField("unit")

    async def _resolve_move(self, edit: SetOwnerFields.Edit) -> None:
        """Complete an edit that moves series to another device: put in that device's id, default name and room.

        An edit that leaves the device alone is not changed.
        """
        if not edit.layer.HasField("device") and "device" not in edit.reset:
            return
        edit.reset.extend(("device_name", "room"))
        target = await DeviceSearch(self._node).device(edit.layer.device) if edit.layer.device else None
        if target is not None:
            layer = Descriptions(self._node.state).layer(target.sensor, target.metric)
            edit.layer.device = target.device
            # A well-known device has its name and room only through its series, so the moved series needs its own
            # copy.
            for field in ("device_name", "room"):
                if text := getattr(layer, field):
                    setattr(
                        edit.layer,
                        field,
                        text.encode()[: limits.DISPLAY_NAME_BYTES_MAX].decode(errors="ignore"),
                    )

    async def _checked_parts(self, change: SetOwnerFields, names: Sequence[Names]) -> list[SetOwnerFields]:
        """Split a change of the series `names` into operations of bounded size.

        Raises NotApplied, before any is committed, if one would be refused.
        """
        parts = []
        devices: set[str] = set()
        check = self._node.state.descriptions.owner.begin_check()
        for begin in range(0, len(names), SERIES_PER_OPERATION):
            part = SetOwnerFields()
            part.CopyFrom(change)
            for sensor, metric in names[begin : begin + SERIES_PER_OPERATION]:
                await maybe_yield()
                part.series.add(sensor=sensor, metric=metric)
                if not is_empty(change.device_edit):
                    device = self._device_after(change.series_edit, sensor, metric)
                    if device not in devices:
                        devices.add(device)
                        part.devices.append(device)
            check(part)
            parts.append(part)
        return parts

    def _device_after(self, edit: SetOwnerFields.Edit, sensor: str, metric: str) -> str:
        described = Descriptions(self._node.state)
        return (
            edit.layer.device
            or described.describe(sensor, metric, without_owner="device" in edit.reset).device
        )

    async def _write_parts(self, parts: Sequence[SetOwnerFields], end_ns: int) -> SetResult:
        changed_count = 0
        is_changed = False
        for part in parts:
            try:
                result = await commit_if_changed(self._node, Operation(set_owner_fields=part), end_ns)
            except NotApplied as error:
                if not is_changed:
                    raise
                raise OutcomeUnknown(
                    f"only the first {changed_count} series were changed; repeat the call. The next ones were "
                    f"refused: {error}"
                ) from error
            changed_count += len(part.series)
            is_changed |= result["changed"]
        return result | {"changed": is_changed}

    def _description_message(self, one: Description) -> device_pb2.Description:
        owned = self._node.state.descriptions.owner.of_series((one.sensor, rolled_from(one.metric)[0]))
        return device_pb2.Description(
            sensor=one.sensor,
            metric=one.metric,
            device=one.device,
            device_name=one.device_name,
            room=one.room,
            name=one.name,
            unit=one.unit,
            kind=KINDS[one.kind],
            meter_kind=METER_KINDS[one.meter_kind],
            device_class=one.device_class,
            words=one.words or (),
            number_words=[
                device_pb2.NumberWord(number=number, word=word) for number, word in one.number_words
            ],
            rank=one.rank,
            diagnostic=one.diagnostic,
            hidden=one.hidden,
            pinned=one.pinned,
            owner_fields=owner_fields(owned, SERIES_FIELDS),
        )


def _series_fields(names: Names, layer: Layer) -> device_pb2.SetDescriptionRequest:
    return device_pb2.SetDescriptionRequest(
        sensor=names[0],
        metric=names[1],
        name=layer.name,
        unit=layer.unit,
        kind=KINDS[layer.kind] if layer.kind else None,
        meter_kind=METER_KINDS[layer.meter_kind] if layer.meter_kind else None,
        diagnostic=layer.diagnostic,
        hidden=layer.hidden,
        pinned=layer.pinned,
        device=layer.device,
        words=layer.words,
        number_words=[
            device_pb2.NumberWord(number=number, word=word) for number, word in layer.number_words or ()
        ],
    )


def _device_fields(device: str, layer: Layer) -> device_pb2.SetDeviceRequest:
    return device_pb2.SetDeviceRequest(
        device=device, name=layer.device_name, room=layer.room, hidden=layer.hidden
    )


async def _device_id(search: DeviceSearch, wanted: str) -> str:
    """Return the id of the device with an id or a name. Raises NotFound, InvalidArgument."""
    # A script that renames a device gives the original name in each run.
    found = await search.device(wanted) or await search.device(wanted, by_original_name=True)
    if found is None:
        raise NotFound(f"there is no device {wanted!r}; `raftberry device list` shows them all")
    return found.device


def _words(search: str) -> set[str]:
    return set(search_form(check_text("search", search)).split())


def check_reset(reset: Sequence[str], *fields: Mapping[str, str]) -> None:
    known = [name for some in fields for name in some]
    if len(reset) > len(known) or not set(reset) <= set(known):
        raise InvalidArgument("reset", f"it takes these fields, each once: {', '.join(known)}")


def edit_of(request: Request, fields: Mapping[str, str]) -> SetOwnerFields.Edit:
    """Validate the `fields` that a request sets or resets, and return them as an Edit. Raises InvalidArgument.

    `fields` maps the request's field names to those of the owner's layer.
    """
    edit = SetOwnerFields.Edit(reset=[fields[name] for name in request.reset if name in fields])
    for descriptor, given in request.ListFields():
        name = descriptor.name
        if name not in fields:
            continue
        if name in request.reset:
            raise InvalidArgument(name, "it is both set and reset")
        if name == "words":
            edit.layer.words.extend(_words_of(given))
            continue
        value = given
        if name == "kind":
            value = _kind_of(given)
        elif isinstance(given, str):
            bytes_max = TEXT_BYTES_MAX[fields[name]]
            value = composed(check_text(name, given, bytes_max).strip(), bytes_max)
        if value == "" and name in _RESET_IF_EMPTY:
            edit.reset.append(fields[name])
        else:
            setattr(edit.layer, fields[name], value)
    return edit


def is_empty(edit: SetOwnerFields.Edit) -> bool:
    return not edit.reset and not edit.layer.ListFields()


def owner_fields(layer: Layer, fields: Mapping[str, str]) -> list[str]:
    """Return the request names of those `fields` that have a value in the owner's `layer`."""
    return [name for name, field in fields.items() if getattr(layer, field) is not None]


def _words_of(given: Sequence[str]) -> tuple[str, str]:
    if len(given) != 2:
        raise InvalidArgument("words", "give one word for 0 and one for 1")
    zero, one = (composed(check_text("words", word).strip(), DISPLAY_NAME_BYTES_MAX) for word in given)
    if zero and zero.casefold() == one.casefold():
        raise InvalidArgument("words", "the words for 0 and for 1 are the same")
    return zero, one


def _all_words_of(request: device_pb2.SetDescriptionRequest) -> dict[float, str]:
    """Merge a request's `words` and `number_words` into one map from number to word. Raises InvalidArgument."""
    if "words" in request.reset:
        raise InvalidArgument("number_words", "the words are both set and reset")
    if len(request.number_words) > limits.NUMBER_WORDS_MAX + 2:
        raise InvalidArgument("number_words", f"at most {limits.NUMBER_WORDS_MAX} besides those for 0 and 1")
    words = words_by_number(_words_of(request.words) if request.words else None, None)
    for each in request.number_words:
        if not math.isfinite(each.number):
            raise InvalidArgument("number_words", f"{each.number} is no finite number")
        if each.number in words:
            raise InvalidArgument("number_words", f"{each.number:g} has two words")
        word = check_text("number_words", each.word).strip()
        words[each.number] = composed(word, DISPLAY_NAME_BYTES_MAX)
    return words


def _meter_kind_of(request: device_pb2.SetDescriptionRequest) -> MeterKind:
    """Return the kind of meter that a request declares. Raises InvalidArgument."""
    if "kind" in request.reset:
        raise InvalidArgument("meter_kind", "the kind is both set and reset")
    if request.kind not in (device_pb2.KIND_UNSPECIFIED, device_pb2.KIND_METER):
        raise InvalidArgument("meter_kind", "only a meter has it; omit kind, or use KIND_METER")
    for kind, known in METER_KINDS.items():
        if known == request.meter_kind:
            return kind
    known_names = ", ".join(device_pb2.MeterKind.keys()[1:])
    raise InvalidArgument("meter_kind", f"{request.meter_kind} is not known; use one of {known_names}")


def _kind_of(number: int) -> Kind:
    for kind, known in KINDS.items():
        if known == number:
            return kind
    raise InvalidArgument("kind", f"{number} is not known; use KIND_MEASUREMENT, KIND_METER or KIND_STATE")
