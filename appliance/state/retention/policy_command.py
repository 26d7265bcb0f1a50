"""Spells a policy as the command that sets it. Pure functions."""

from __future__ import annotations

from appliance.names.policies import Policy
from appliance.names.roll_ups import CalendarWidth
from appliance.util.shell import shell_command
from appliance.util.units import format_duration


def policy_command(own_command: str, policy: Policy) -> str:
    """Return the command that sets a policy. It has no --yes: the owner must see what it deletes."""
    options = ["--keep", format_duration(policy.keep_ns)] if policy.keep_ns else []
    for roll_up in policy.roll_ups:
        width = (
            str(roll_up.width.step)
            if isinstance(roll_up.width, CalendarWidth)
            else format_duration(roll_up.width)
        )
        options += ["--rollup", f"{width}:{format_duration(roll_up.keep_ns)}" if roll_up.keep_ns else width]
    if policy.roll_ups and not policy.stddev:
        options.append("--no-stddev")
    zones = [roll_up.width.zone for roll_up in policy.roll_ups if isinstance(roll_up.width, CalendarWidth)]
    # With --timezone, every width follows the calendar. A mix of both kinds is typed without it.
    if zones and len(zones) == len(policy.roll_ups):
        options += ["--timezone", zones[0]]
    # The command splits its pattern at the last slash.
    pattern = f"{policy.sensor}/{policy.metric.replace('/', '?')}"
    return shell_command(f"{own_command} policy set", pattern, options=options)
