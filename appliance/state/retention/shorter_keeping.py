"""Warns where a series that continues another has a policy that keeps less. Policies do not follow a `continue`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from appliance.names.policies import Policy
from appliance.names.roll_ups import Width, format_width
from appliance.state.retention.policies import PolicyTable
from appliance.tsdb.encoding.series_keys import Names
from appliance.util.keep_periods import drops_deviations, drops_sooner, is_shorter
from appliance.util.units import spell_keep


def describe_shorter_keeping(policies: PolicyTable, pairs: Iterable[tuple[Names, Names]]) -> list[str]:
    """Return warnings for the (old, new) pairs of series in which the new one's policy keeps less history.

    Pairs with the same policy and the same loss share one sentence.
    """
    alike: defaultdict[tuple[Policy, str], list[Names]] = defaultdict(list)
    for old, new in pairs:
        policy = policies.find(*new)
        if policy and (loss := _loss(policies.find(*old) or Policy(*old), policy)):
            alike[policy, loss].append(new)
    return [
        f"the history of {'/'.join(series[0])}{f' and {len(series) - 1} more' * (len(series) > 1)} will be deleted "
        f"sooner than that of the old series: the policy {policy.sensor}/{policy.metric} keeps {loss}; to keep it, "
        "set a policy for the new series"
        for (policy, loss), series in alike.items()
    ]


def keeps_less(new: Policy, old: Policy) -> bool:
    """Return whether the new policy drops readings or stored roll-ups sooner than the old one, or their deviations."""
    if old.stddev and drops_deviations(new.keep_ns, has_stddev=new.stddev):
        return True
    return drops_sooner(_keeps_ns(new), _keeps_ns(old))


def _keeps_ns(policy: Policy) -> dict[Width | None, int]:
    return {None: policy.keep_ns} | {roll_up.width: roll_up.keep_ns for roll_up in policy.roll_ups}


def _loss(old: Policy, new: Policy) -> str:
    """Return what the new policy keeps less of, or an empty text."""
    if not new.keep_ns:
        return ""
    losses = []
    if is_shorter(new.keep_ns, old.keep_ns):
        losses.append(f"readings {spell_keep(new.keep_ns)} instead of {spell_keep(old.keep_ns)}")
    keeps = {roll_up.width: roll_up.keep_ns for roll_up in new.roll_ups}
    for roll_up in old.roll_ups:
        name = f"roll-ups of {format_width(roll_up.width)}"
        if roll_up.width not in keeps:
            losses.append(f"no {name}")
        elif is_shorter(keeps[roll_up.width], roll_up.keep_ns):
            losses.append(
                f"{name} {spell_keep(keeps[roll_up.width])} instead of {spell_keep(roll_up.keep_ns)}"
            )
    if old.stddev and not new.stddev:
        losses.append("no standard deviations")
    return ", and ".join(losses)
