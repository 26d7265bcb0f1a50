"""Node problems of which alarm targets were notified: a node that is down, a full disk, an address without holder.

The leader finds them (alarms/node_problems.py). The state remembers which have begun, so that the begin and the
end of each are sent once, whichever node leads by then. Pure functions.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from appliance.state.alarms.rules import Target
from appliance.state.log_times import Now
from raftberry.internal.v1 import command_pb2

NODES_ALARM: Final = "[nodes]"
"""The name of the alarm in events about nodes. No rule can have it, because names hold no `[`."""

DOWN: Final = "down"
FULL: Final = "full"
CLOCK: Final = "clock"
UNHELD: Final = "unheld"

NOTIFIED: Final = "told/"
"""The prefix of the kinds that make no event. They mark what a node has sent by itself: alarms/receipts.py."""

ProblemKey = tuple[str, str]
"""The name of the node, or the shared address for UNHELD, and the kind of the problem. A leader's mark has none."""


def report_node(key: ProblemKey, text: str, *, is_firing: bool, taker: int) -> command_pb2.Operation:
    """Return the operation that records the begin or the end of a node problem. taker: the member that notifies."""
    problem = command_pb2.NodeProblem(node=key[0], kind=key[1])
    report = command_pb2.ReportNode(problem=problem, ringing=is_firing, text=text, taker=taker)
    return command_pb2.Operation(report_node=report)


def problem_event(
    report: command_pb2.ReportNode, targets: Mapping[str, Target], now: Now
) -> command_pb2.AlarmEvent:
    """Return the alarm event for a node problem, with a notification to each target that wants node problems."""
    event = command_pb2.AlarmEvent(
        rule=command_pb2.AlarmRule(name=NODES_ALARM),
        sensor=report.problem.node,
        metric=report.problem.kind,
        ringing=report.ringing,
        text=report.text,
        time_unix_nano=now.unix_ns,
        elapsed_nano=now.elapsed_ns,
    )
    for name, target in sorted(targets.items()):
        if target.wants_node_problems:
            event.notices.add(target=name, taker=report.taker)
    return event
