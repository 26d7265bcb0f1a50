"""Answers the calls of a forwarder from the state. Loop thread only."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

import numpy as np

from appliance.errors import NotFound
from appliance.names.forwarded_twins import device_twins_glob
from appliance.names.spelling import spellings
from appliance.state.forward.generation import Generation
from appliance.state.forward.marks import COUNT, LAST, REF, Column, Marks
from appliance.state.forward.position import Listener, Loss, MarkedPosition
from appliance.state.forward.table import MarkTable, check_confirmation, id_of_name
from appliance.state.record_format import copy_of
from appliance.tsdb.encoding.columns import find
from appliance.tsdb.encoding.series_keys import SeriesKey, is_roll_up_key, is_text_key, names_of
from raftberry.internal.v1 import forwarding_pb2
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.v1 import forward_marks_pb2
from raftberry.v1.forward_marks_pb2 import ForwardPosition, ListMarksResponse

MARKS_PER_RESPONSE: Final = 250
"""So many take the event loop about a millisecond."""

IsVisible = Callable[[str, str], bool]


def _id_of(position: ForwardPosition) -> int:
    return position.id if position.HasField("id") else id_of_name(position.name)


def _globs_of(position: ForwardPosition) -> tuple[list[str], list[str]]:
    """Return the globs of a new position. They cover the twins of devices, as alarms, policies and tokens do."""
    sensors = spellings(position.sensor or "*")
    return [*sensors, *filter(None, map(device_twins_glob, sensors))], list(spellings(position.metric or "*"))


def _find(table: MarkTable, asked: ForwardPosition) -> MarkedPosition:
    position = table.find(_id_of(asked))
    sensors, metrics = _globs_of(asked)
    # A position that was begun without the twins keeps its globs. With others, it would send all history again.
    known_sensors = sensors, list(spellings(asked.sensor or "*"))
    if position and position.header.sensors[:] in known_sensors and position.header.metrics[:] == metrics:
        return position
    raise NotFound("the cluster has no such position of a forwarding")


def add_marks(request: forward_marks_pb2.AddMarksRequest, caller: str = "") -> Operation:
    position = request.position
    sensors, metrics = _globs_of(position)
    change = forwarding_pb2.AddMarks(
        position_id=_id_of(position),
        is_new=request.is_new,
        sensors=sensors,
        metrics=metrics,
        is_by_hand=not position.HasField("id"),
        start_unix_nano=request.start_unix_nano if request.HasField("start_unix_nano") else None,
        is_corrected=request.is_corrected if request.HasField("is_corrected") else None,
    )
    return Operation(change_forwarding=forwarding_pb2.ChangeForwarding(add_marks=change), caller=caller)


def confirm_marks(table: MarkTable, request: forward_marks_pb2.ConfirmMarksRequest) -> Operation:
    """Return the operation of a confirmation, without the series that lack nothing closed. In a steady flow, none does.

    A state that is behind has another revision or more closed marks, so it leaves out nothing that matters.
    """
    check_confirmation(request.confirmation)
    confirmation = copy_of(request.confirmation)
    position = _find(table, request.position)
    if confirmation.series and confirmation.revision == position.header.revision:
        fields = confirmation.series, confirmation.from_unix_nano, confirmation.reading_counts
        columns = np.array([field[:] for field in fields], np.int64)
        places, is_named = find(position.closed[REF], columns[0])
        needed = np.unique(places[is_named & (position.closed[LAST] >= columns[1, places])])
        for field, column in zip(fields, columns[:, needed].tolist(), strict=True):
            field[:] = column
    change = forwarding_pb2.ConfirmMarks(position_id=_id_of(request.position), confirmation=confirmation)
    return Operation(change_forwarding=forwarding_pb2.ChangeForwarding(confirm_marks=change))


def list_marks(
    table: MarkTable,
    request: forward_marks_pb2.ListMarksRequest,
    index: int,
    is_visible: IsVisible | None = None,
) -> Iterator[ListMarksResponse]:
    """Capture the marks as of the entry `index`. Entries may be applied between the responses."""
    position, stats = _find(table, request.position), table.series.stats
    listener, header = position.listener, position.header
    if listener and (listener.run_id, listener.number + 1) == (request.run_id, request.number):
        listener.asked_index = index
        listed, losses = listener.marks.all(), listener.losses
    else:
        listener, listed, losses = None, np.hstack((position.closed, position.open.all())), []
    first = ListMarksResponse(
        is_whole=listener is None,
        reading_count=int(listed[COUNT].sum()),
        index=index,
        revision=header.revision,
        confirmed=header.confirmed,
        removed_count=header.removed_count,
        is_corrected=header.is_corrected,
    )
    if request.only_count:
        return iter([first])
    position.listener = Listener(
        request.run_id, request.number, Generation(stats, position.open.series_max), index
    )
    # A salvage may have lost series.
    rows, is_here = stats.rows_of(listed[REF])
    return _responses(first, stats.keys, rows[is_here], listed[:, is_here], losses, is_visible)


def _responses(
    first: ListMarksResponse,
    keys: list[SeriesKey],
    rows: Column,
    listed: Marks,
    losses: list[Loss],
    is_visible: IsVisible | None,
) -> Iterator[ListMarksResponse]:
    response = first
    for start in range(0, max(len(rows), len(losses), 1), MARKS_PER_RESPONSE):
        part = slice(start, start + MARKS_PER_RESPONSE)
        for row, ref, first_ns, last_ns, count in zip(
            rows[part].tolist(), *listed[:, part].tolist(), strict=True
        ):
            sensor, metric = names_of(key := keys[row])
            if is_visible and not is_visible(sensor, metric):
                response.has_hidden_roll_ups |= is_roll_up_key(key)
                continue
            response.marks.add(
                sensor=sensor,
                metric=metric,
                text=is_text_key(key),
                series=ref,
                first_unix_nano=first_ns,
                last_unix_nano=last_ns,
                reading_count=count,
            )
        for key, count, unlisted_count, is_deleted in losses[part]:
            sensor, metric = names_of(key)
            if not is_visible or is_visible(sensor, metric):
                response.losses.add(
                    sensor=sensor,
                    metric=metric,
                    text=is_text_key(key),
                    reading_count=count,
                    unlisted_count=unlisted_count,
                    is_deleted=is_deleted,
                )
        yield response
        response = ListMarksResponse()
