"""Says what a change of the policies will delete, before it is made. The dashboard shows the same forecast."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from appliance.cli.common import note
from appliance.cli.resets import read_earlier
from appliance.client.connection import Connection
from appliance.client.failures import NotServed, Unanswered
from appliance.devices.quantities import in_base_unit
from appliance.errors import InvalidArgument, Overloaded
from appliance.names.roll_ups import ROLL_UP_FIGURES, is_roll_up
from appliance.rpc.methods import GET_POLICY_FORECAST, LIST_DESCRIPTIONS
from appliance.times.text import format_time
from appliance.util.units import format_duration, spell_duration, spell_keep
from raftberry.v1 import device_pb2, policy_pb2
from raftberry.v1.policy_pb2 import GetPolicyForecastRequest, GetPolicyForecastResponse

METERED_UNITS: Final = ("kWh", "m³")


def warn_of_setting(connection: Connection, wanted: policy_pb2.Policy) -> bool:
    """Print what setting a policy would delete, and return whether it may delete readings.

    If the node is too slow or too old to forecast, say so and assume that any limit deletes. An older node's refusal is
    raised if the policy has a time zone.
    """
    try:
        found = connection.call(GET_POLICY_FORECAST, GetPolicyForecastRequest(policy=wanted))
    except (NotServed, Overloaded, Unanswered) as error:
        if wanted.time_zone and isinstance(error, NotServed):
            raise
        note(f"this is {describe(wanted)}")
        note(f"what this policy will delete, and whether its roll-ups fit, is not known: {error}")
        return _is_limited(wanted)
    note(f"this is {describe(wanted)}")
    return note_forecast(found, wanted)


def warn_of_undeclared_meters(connection: Connection, wanted: policy_pb2.Policy) -> None:
    """Warn about series of energy or volume that a policy rolls up, but that are not declared as meters.

    Only the roll-up of a declared meter preserves its totals.
    """
    if not (wanted.keep_nano and wanted.roll_ups):
        return
    request = device_pb2.ListDescriptionsRequest(sensor=wanted.sensor, metric=wanted.metric)
    # It is a hint, which must not keep a slow node from setting the policy.
    with suppress(Overloaded, Unanswered):
        undeclared = [
            one
            for one in read_earlier(connection, LIST_DESCRIPTIONS, request).descriptions
            if one.kind == device_pb2.KIND_MEASUREMENT
            and "kind" not in one.owner_fields
            and in_base_unit(one.unit)[0] in METERED_UNITS
            and not is_roll_up(one.metric)
        ]
        if undeclared:
            are = "is not known as a meter" if len(undeclared) == 1 else "are not known as meters"
            note(
                f"warning: {len(undeclared)} series of energy or volume {are}, such as "
                f"{undeclared[0].sensor}/{undeclared[0].metric}; the totals of a meter stay exact only if "
                "`raftberry series set --kind` declares it before its readings are dropped"
            )


def warn_of_deleting(
    connection: Connection, policy: policy_pb2.Policy, others: list[policy_pb2.Policy]
) -> bool:
    """Print what the remaining policies would delete once `policy` is gone. Return whether they may delete readings."""
    request = GetPolicyForecastRequest(
        policy={"sensor": policy.sensor, "metric": policy.metric}, deletes=True
    )
    try:
        return note_forecast(connection.call(GET_POLICY_FORECAST, request))
    except (InvalidArgument, NotServed, Overloaded, Unanswered):
        # An older node does not know `deletes`, and refuses the bare globs as a policy to set.
        limited = list(filter(_is_limited, others))
    if limited:
        note(
            "warning: this node gave no forecast; older readings will be deleted if one of these takes over:"
        )
    for one in limited:
        note(describe(one))
    return bool(limited)


def note_forecast(found: GetPolicyForecastResponse, wanted: policy_pb2.Policy | None = None) -> bool:
    """Print the warnings of a retention forecast, and return whether it predicts deleted readings."""
    for one in found.successors:
        note(f"series then follow {describe(one)}")
    for other in found.overruling:
        note(
            f"warning: {other.series_count} series follow {describe(other.policy)}, instead of this one: the longest "
            "glob wins, and of equally long ones the first in `policy list`"
        )
    for other in found.displaced:
        note(
            f"warning: it takes {other.series_count} series over from {describe(other.policy)}; their history will "
            "go sooner"
        )
    for ended in found.ended_roll_ups:
        width = _spell_width(ended)
        if wanted and step_of(ended) in map(step_of, wanted.roll_ups):
            note(
                f"warning: the roll-up of {width} changes its time zone to {wanted.time_zone or 'UTC'}, and goes on "
                "in new series; the stored windows of the earlier zone stay"
            )
        else:
            note(
                f"warning: the roll-up of {width} ends: its stored windows stay, but newer readings "
                "get none; a policy has only the roll-ups that --rollup names"
            )
    lacking = found.new_series_count - found.free_series_count
    if lacking > 0:
        note(
            f"warning: {-(-lacking // len(ROLL_UP_FIGURES))} of the roll-ups will not fit: {found.new_series_count} "
            f"more series are needed, there is room for {found.free_series_count}; take fewer widths or a narrower glob"
        )
    if found.refused_count:
        note(
            f"warning: {found.refused_count} of the roll-ups cannot be written, such as {found.first_refusal}"
        )
    if lacking > 0 or found.refused_count:
        note("readings are kept until their roll-ups can be written, whatever the policy says")
    lost = _describe_lost(found)
    if lost:
        note(
            f"warning: {lost} of {found.losing_series_count} series will be deleted, back to "
            f"{format_time(found.oldest_lost_unix_nano)}; only a backup brings them back"
        )
    if lost and found.is_held:
        note(
            "retention is held, so they may stay longer: this goes by the cluster's date, "
            f"{format_time(found.time_unix_nano)[:10]}, which is not confirmed yet (see `policy list`)"
        )
    return bool(lost)


def describe(policy: policy_pb2.Policy) -> str:
    """Describe a policy in a sentence. Durations are spelled out, because 6m is easily taken for six months."""
    roll_ups = "".join(
        f", and roll-ups of {_spell_width(one)} {spell_keep(one.keep_nano)}" for one in policy.roll_ups
    )
    return f"the policy {policy.sensor}/{policy.metric}, which keeps readings {spell_keep(policy.keep_nano)}{roll_ups}"


def _describe_lost(found: GetPolicyForecastResponse) -> str:
    if not found.HasField("lost"):
        return "the older readings" if found.losing_series_count else ""
    counts = ((found.lost.reading_count, "readings"), (found.lost.roll_up_value_count, "values of roll-ups"))
    return " and ".join(f"{count} {what}" for count, what in counts if count)


def step_of(roll_up: policy_pb2.RollUp) -> str:
    """Return the width as --rollup takes it, such as `1d`. It is the same with a time zone and without."""
    return roll_up.step or format_duration(roll_up.width_nano)


def _spell_width(roll_up: policy_pb2.RollUp) -> str:
    """Return a roll-up's width for a sentence, such as `6 minutes`. A calendar step stays as typed."""
    return roll_up.step or spell_duration(roll_up.width_nano)


def _is_limited(policy: policy_pb2.Policy) -> bool:
    return bool(policy.keep_nano) or any(one.keep_nano for one in policy.roll_ups)
