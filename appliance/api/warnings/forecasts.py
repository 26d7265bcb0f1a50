"""Words the warnings of a policy's forecast and of a delete's preview. Pure functions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from appliance.names.policy_options import step_of
from appliance.names.roll_ups import ROLL_UP_STATISTICS
from appliance.times.nanoseconds import DAY_NS, HOUR_NS
from appliance.times.text import format_time
from appliance.util.keep_periods import drops_deviations, drops_sooner
from appliance.util.plural import counted
from appliance.util.units import spell_duration, spell_keep
from raftberry.v1 import policy_pb2
from raftberry.v1.policy_pb2 import ChangeWarning, GetPolicyForecastResponse
from raftberry.v1.reading_pb2 import PreviewDeleteResponse

READINGS_LOST: Final = "readings_lost"
"""The code after which commands and pages ask before they change a policy."""

ALARM_BLINDED: Final = "alarm_blinded"
"""They ask after this one too."""

ROLL_UP_ENDS: Final = "roll_up_ends"
"""Commands ask after this one if the readings are dropped, since nothing of them would stay."""

_DEVIATIONS_LOST: Final = "standard deviation and RMS will no longer be kept beyond the readings"


def only_copy_warnings(found: PreviewDeleteResponse) -> Iterator[ChangeWarning]:
    if found.window_count:
        windows = counted(found.window_count, "window of a roll-up", "windows of roll-ups")
        they_are = "it is" if found.window_count == 1 else "they are"
        yield ChangeWarning(
            code="only_copy",
            text=f"this also deletes {windows} whose readings are gone, back to "
            f"{format_time(found.oldest_unix_nano)} in {found.oldest_series}; {they_are} the only copy of that time",
        )


def blinded_alarm_warnings(blinded: Mapping[str, Sequence[str]]) -> Iterator[ChangeWarning]:
    """Yield a warning for each alarm, with the series whose watched roll-ups would end."""
    for alarm, (first, *others) in sorted(blinded.items()):
        series = f"{first} and {len(others)} more series" if others else first
        yield ChangeWarning(
            code=ALARM_BLINDED,
            text=f"alarm {alarm} will no longer fire for {series}, because the roll-up that it watches ends; keep "
            "that roll-up in the policy, or change the alarm",
        )


def forwarding_warnings(series_count: int) -> Iterator[ChangeWarning]:
    """Yield a warning if `auto-forward` sends some of the series that would lose readings."""
    if series_count:
        yield ChangeWarning(
            code="awaits_forwarding",
            text=f"auto-forward sends {series_count} of these series: readings that it has not delivered stay until "
            "it has, unless a store runs out of space; `sudo raftberry auto-forward` shows how many wait",
        )


def lifted_retention_warnings(
    lifted: Iterable[GetPolicyForecastResponse.OtherPolicy],
) -> Iterator[ChangeWarning]:
    """Yield a warning for each policy whose series would be kept for ever, which can fill the disk unnoticed."""
    for other in lifted:
        policy = other.policy
        yield ChangeWarning(
            code="retention_lifted",
            text=f"the readings of {other.series_count} series will be kept for ever, but the policy "
            f"{policy.sensor}/{policy.metric} kept them {spell_keep(policy.keep_nano)}; to keep dropping them, give "
            "this policy that time too",
        )


def combination_warnings(others: Iterable[GetPolicyForecastResponse.OtherPolicy]) -> Iterator[ChangeWarning]:
    """Yield a warning for each policy by which some series will keep more than the wanted one says."""
    for other in others:
        yield ChangeWarning(
            code="combined",
            text=f"{counted(other.series_count, 'series also follows', 'series also follow', spec=',')} "
            f"{describe(other.policy)}; neither pattern is narrower, so "
            "they get the longer retention, and the roll-ups of both",
        )


def policy_warnings(
    found: GetPolicyForecastResponse,
    wanted: policy_pb2.Policy | None,
    longest_losses: Sequence[tuple[str, int]] = (),
) -> Iterator[ChangeWarning]:
    """Yield the warnings that follow from the numbers of a forecast.

    wanted: the policy to set, if any. longest_losses: names of series, with the nanoseconds that they lose.
    """
    for other in found.overruling:
        yield ChangeWarning(
            code="overruled",
            text=f"{counted(other.series_count, 'series follows', 'series follow', spec=',')} "
            f"{describe(other.policy)}, instead of this one",
        )
    for other in found.displaced:
        yield ChangeWarning(
            code="shorter_keeping",
            text=f"it takes {other.series_count} series over from {describe(other.policy)}; "
            f"{_describe_takeover(other.policy, wanted)}",
        )
    for ended in found.ended_roll_ups:
        width = _spell_width(ended)
        if wanted and step_of(ended) in map(step_of, wanted.roll_ups):
            yield ChangeWarning(
                code="roll_up_zone",
                text=f"the roll-up of {width} changes its time zone to {wanted.time_zone or 'UTC'}, and continues "
                "in new series; the stored windows of the earlier zone stay",
            )
        else:
            yield ChangeWarning(
                code=ROLL_UP_ENDS,
                text=f"the roll-up of {width} ends: its stored windows stay, but newer readings get none; a policy "
                "has only the roll-ups that it names",
            )
    lacking = found.new_series_count - found.free_series_count
    if lacking > 0:
        series_per_roll_up = len(ROLL_UP_STATISTICS) + (1 if wanted and wanted.stddev else 0)
        yield ChangeWarning(
            code="roll_ups_full",
            text=f"{-(-lacking // series_per_roll_up)} of the roll-ups will not fit: {found.new_series_count} more "
            f"series are needed, there is room for {found.free_series_count}; take fewer widths or a narrower glob",
        )
    if found.refused_count:
        yield ChangeWarning(
            code="roll_ups_refused",
            text=f"{found.refused_count} of the roll-ups cannot be written, such as {found.first_refusal}",
        )
    if lacking > 0 or found.refused_count:
        yield ChangeWarning(
            code="readings_kept",
            text="readings are kept until their roll-ups can be written, whatever the policy says",
        )
    if lost := _describe_lost(found):
        yield ChangeWarning(
            code=READINGS_LOST,
            text=f"{lost} of {found.losing_series_count} series will be deleted, back to "
            f"{format_time(found.oldest_lost_unix_nano)}; only a backup brings them back"
            f"{_describe_longest(longest_losses)}",
        )
    if lost and found.is_held:
        yield ChangeWarning(
            code="retention_held",
            text="retention is held, so they may stay longer: this goes by the cluster's date, "
            f"{format_time(found.time_unix_nano)[:10]}, which is not confirmed yet",
        )


def lost_deviation_warnings(found: GetPolicyForecastResponse) -> Iterator[ChangeWarning]:
    """Yield the warnings for the forecast of deleting a policy that keeps standard deviations."""
    for successor in found.successors:
        if drops_deviations(successor.keep_nano, has_stddev=successor.stddev):
            yield ChangeWarning(
                code="shorter_keeping",
                text=f"under the policy {successor.sensor}/{successor.metric}, the {_DEVIATIONS_LOST}",
            )


def _describe_takeover(old: policy_pb2.Policy, new: policy_pb2.Policy | None) -> str:
    """Say what series lose when they go to a policy that keeps less."""
    sooner = "their history will go sooner"
    if not (new and old.stddev and drops_deviations(new.keep_nano, has_stddev=new.stddev)):
        return sooner
    if drops_sooner(_keeps_ns(new), _keeps_ns(old)):
        return f"{sooner}, and their {_DEVIATIONS_LOST}"
    return f"their {_DEVIATIONS_LOST}"


def _keeps_ns(policy: policy_pb2.Policy) -> dict[str | None, int]:
    return {None: policy.keep_nano} | {step_of(roll_up): roll_up.keep_nano for roll_up in policy.roll_ups}


def describe(policy: policy_pb2.Policy) -> str:
    """Describe a policy in a sentence. Durations are spelled out, because 6m is easily taken for six months."""
    roll_ups = "".join(
        f", and roll-ups of {_spell_width(roll_up)} {spell_keep(roll_up.keep_nano)}"
        for roll_up in policy.roll_ups
    )
    if policy.stddev:
        roll_ups += ", with standard deviations"
    return f"the policy {policy.sensor}/{policy.metric}, which keeps readings {spell_keep(policy.keep_nano)}{roll_ups}"


def _describe_lost(found: GetPolicyForecastResponse) -> str:
    if not found.HasField("lost"):
        return "the older readings" if found.losing_series_count else ""
    counts = (
        (found.lost.reading_count, "reading{}"),
        (found.lost.roll_up_value_count, "value{} of roll-ups"),
    )
    return " and ".join(f"{count:,} {what.format('s' * (count > 1))}" for count, what in counts if count)


def _describe_longest(losses: Sequence[tuple[str, int]]) -> str:
    """Name the series that lose the most time. A count of readings hides years of a meter behind a day of a pump."""
    named = ", ".join(f"{name} ({_spell_span(span_ns)})" for name, span_ns in losses)
    return f". The longest history goes from {named}" if named else ""


def _spell_span(span_ns: int) -> str:
    unit_ns = DAY_NS if span_ns >= DAY_NS else HOUR_NS
    return spell_duration(span_ns - span_ns % unit_ns) if span_ns >= HOUR_NS else "under an hour"


def _spell_width(roll_up: policy_pb2.RollUp) -> str:
    """Return a roll-up's width for a sentence, such as `6 minutes`. A calendar step stays as typed."""
    return roll_up.step or spell_duration(roll_up.width_nano)
