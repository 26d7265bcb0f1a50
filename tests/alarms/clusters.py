"""Rules, targets and steps for tests of alarms on a simulated cluster."""

from __future__ import annotations

from appliance.alarms.notify.requests import is_firing
from appliance.alarms.notify.texts import text_of
from appliance.node.status.report import own_problems
from appliance.state.alarms.rules import Condition, Rule, Target
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1 import command_pb2
from tests.replication.harness import Cluster, Machine
from tests.replication.retention.writing import Serving, write

SECOND_MS = 1_000
MINUTE_MS = 60 * SECOND_MS
PHONE = Target("phone", "json", "http://phone.example/hook")
ALARMS_ONLY = Target("phone", "json", "http://phone.example/hook", wants_node_problems=False)
FREEZER = Rule("freezer", "freezer", "t", Condition.ABOVE, -10.0, -12.0, 20 * SECOND_NS)
SILENT = Rule("greenhouse", "greenhouse", "*", Condition.SILENT, for_ns=20 * SECOND_NS)


def submit(made: Cluster, operation: command_pb2.Operation) -> None:
    done: list[object] = []
    made.leader.core.submit(operation, made.clock.now_ns + 10**10, done.append)
    made.run_for(30)
    assert done


def read(made: Cluster, value: float, sensor: str = "freezer") -> None:
    submit(made, write([made.clock.wall_ns()], [value], sensor))


def isolate(made: Cluster, machine: Machine) -> None:
    for other in made.machines:
        if other != machine.member.member_id:
            made.disconnect(machine.member.member_id, other)


def notifications(made: Cluster) -> list[tuple[str, bool]]:
    return [(text_of(message), is_firing(message)) for _, message in made.receiver.taken]


def notifications_of_the_leader(made: Cluster) -> list[tuple[str, bool]]:
    """Leave out what a node that is cut off says of itself."""
    return [one for one in notifications(made) if "majority" not in one[0]]


def report_own_problems(machine):
    """Give a bare core the list of problems that the runtime would."""
    notifier = machine.alarm_jobs.node_problems.notifier
    notifier.list_problems = lambda: own_problems(machine.core, Serving(machine))
