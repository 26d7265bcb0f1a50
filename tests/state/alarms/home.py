"""A home with alarms: the replicated state, and a leader that looks whenever time passes."""

from __future__ import annotations

from appliance import features
from appliance.state.alarms.operations import set_alarm, set_alarm_target, turn_alarms
from appliance.state.alarms.rules import Condition, Rule, Target
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster, write

SECOND = 10**9
MINUTE = 60 * SECOND
YEAR_2036 = 2_085_978_496 * SECOND
LEADER = 7
FREEZER = Rule("freezer", "freezer", "temperature", Condition.ABOVE, -10.0, -12.0, 10 * MINUTE)
SILENT = Rule("greenhouse", "greenhouse", "*", Condition.SILENT, for_ns=15 * MINUTE)
PHONE = Target("phone", "json", "http://phone.example/hook")


class Home(Cluster):
    """A cluster whose leader looks for due alarms whenever time passes."""

    def __init__(self, *rules: Rule, level: int = features.LEVEL) -> None:
        super().__init__(level=level)
        self.time = 0
        self.commit(set_alarm_target(PHONE), *map(set_alarm, rules))

    def read(self, value: float, sensor: str = "freezer", metric: str = "temperature") -> None:
        self.time += 1
        self.commit(write([self.time], [value], sensor, metric))

    def read_at(self, time: int, value: float, sensor: str = "freezer") -> None:
        self.commit(write([time], [float(value)], sensor, "temperature"))

    def wait(self, duration_ns: int) -> list[command_pb2.AlarmEvent]:
        """Let time pass, begin and end the alarms that are due, and return the new events."""
        before = set(self.state.alarms.events.by_id)
        self.apply(elapsed_ns=duration_ns)
        elapsed_ns = self.state.elapsed_ns
        if elapsed_ns >= self.state.alarms.schedule.next_ns:
            review = self.state.alarms.schedule.review(elapsed_ns, silences_from_ns=0)
            if review.due:
                self.commit(turn_alarms(review.due, LEADER))
        return [event for number, event in self.state.alarms.events.by_id.items() if number not in before]
