"""The operations and records that feature level 20 has added, as tests by which a recording shows that it has them."""

from __future__ import annotations

import numpy as np

from appliance.model import ValueType
from appliance.names.twins import device_twin
from appliance.state.forward.marks import REF, USUAL_MARKS
from appliance.state.settings.handovers import open_handovers
from appliance.state.settings.writers import RefusalReason
from appliance.times.nanoseconds import TIME_MIN

TWIN = device_twin("a", "k")

OPERATIONS = {
    "a removed assignment": lambda one: any(
        not (claim.device or claim.item) for claim in one.set_feeds.claims
    ),
    "a deleted declaration": lambda one: one.change_settings.delete_topic_keys,
    "a mute of what fires": lambda one: one.mute_alarm.only_firing,
    "a mute of a sensor": lambda one: one.mute_alarm.sensor and not one.mute_alarm.metric,
    "a switch of a position": lambda one: (
        one.change_forwarding.add_marks.HasField("is_corrected")
        and not one.change_forwarding.add_marks.is_new
    ),
    "the ends of a window": lambda one: any(each.metric == "m@1m-Last.mean" for each in one.roll_up.columns),
}
"""Each takes an operation. The others that need the level are in REQUIREMENTS."""


def _positions(state):
    return [state.marks.find(one.position_id) for one in state.marks.capture()]


def _has_scattered_marks(position):
    return any(
        np.bincount(marks[REF], minlength=1).max() > USUAL_MARKS
        for marks in (position.closed, position.open.late)
    )


def _is_guarded_from_successor(state):
    """Return whether a settled handover keeps the holder of a series from the readings before it."""
    series = state.find_series("a", "m")
    handovers = state.settings.writers.handovers_of(series.series_ref).handovers if series else ()
    return (
        handovers
        and not open_handovers(handovers, series)
        and state.settings.writers.is_holder(handovers[-1].writer, series.series_ref)
        and state.refusal_reason_for(series, handovers[-1].writer, TIME_MIN) is RefusalReason.OVERLAPS
    )


def _has_event(test):
    return lambda state: any(map(test, state.alarms.events.by_id.values()))


def _has_instance(test):
    return lambda state: any(map(test, state.alarms.instances.values()))


RECORDS = {
    "an assignment": lambda state: state.descriptions.assignments.by_sensor,
    "the beginning of assignments": lambda state: state.descriptions.assignments.first_ref,
    "declared keys": lambda state: state.settings.topic_keys,
    "the cluster's name": lambda state: state.settings.cluster_name,
    "a twin under its original's alarm": lambda state: any(
        sensor == TWIN and state.alarms.rules[alarm].rule.sensor in ("a", "[ab]")
        for alarm, sensor, _ in state.alarms.instances
    ),
    "a twin under its original's policy": lambda state: state.find_series(TWIN, "m@1m.max"),
    "first values": lambda state: state.find_series("a", "m@1m-First.mean"),
    "last values": lambda state: state.find_series("a", "m@1m-Last.mean"),
    "a corrected position": lambda state: any(one.header.is_corrected for one in _positions(state)),
    "scattered marks": lambda state: any(map(_has_scattered_marks, _positions(state))),
    "a receiver's choice of raw readings": lambda state: any(
        one.raw is not None for one in state.settings.forwarding.receivers.values()
    ),
    "a key's time of creation": lambda state: any(
        (record := state.key(key)) and record.created_unix_ns for key in ("k", "l")
    ),
    "an escalation that is due later": _has_instance(lambda one: one.escalates_at_ns),
    "an escalated alarm": _has_instance(lambda one: one.is_escalated),
    "a mute of a series": _has_instance(lambda one: one.mute),
    "a mute of a rule": lambda state: any(one.mute for one in state.alarms.rules.values()),
    "an event of an escalation": _has_event(lambda one: one.escalation),
    "an event of a renaming": _has_event(lambda one: one.edit and one.renamed_from),
    "an event with its mute's caller": _has_event(lambda one: any(mute.caller for mute in one.mutes)),
    "a token that may mute": lambda state: any(one.mute for one in state.access.tokens.values()),
    "a login that may mute": lambda state: any(one.may_mute for one in state.access.logins.by_id.values()),
    "a widened series": lambda state: (
        (one := state.find_series("w", "m")) and one.value_type is ValueType.FLOAT
    ),
    "a settled successor": _is_guarded_from_successor,
}
"""Each takes a state at a checkpoint, whose records a recording compares."""
