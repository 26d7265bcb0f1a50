"""A home with alarms: the replicated state, and a leader that looks whenever time passes."""

from __future__ import annotations

from appliance import features
from appliance.model import Verdict
from appliance.state import Applied
from appliance.state.alarms.operations import set_alarm, set_alarm_target, turn_alarms
from appliance.state.alarms.rules import Condition, Rule, Target
from appliance.state.operations import encode_command, raise_feature_level
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster, write

SECOND = 10**9
MINUTE = 60 * SECOND
NOW = 1_800_000_000 * SECOND
YEAR_2036 = 2_085_978_496 * SECOND
LEADER = 7
FREEZER = Rule("freezer", "freezer", "temperature", Condition.ABOVE, -10.0, -12.0, 10 * MINUTE)
SILENT = Rule("greenhouse", "greenhouse", "*", Condition.SILENT, for_ns=15 * MINUTE)
PHONE = Target("phone", "json", "http://phone.example/hook")


class Home(Cluster):
    """A cluster whose leader looks for due alarms whenever time passes."""

    def __init__(self, *rules: Rule) -> None:
        super().__init__()
        self.time = 0
        self.done(self.apply(set_alarm_target(PHONE)))
        for rule in rules:
            self.done(self.apply(set_alarm(rule)))

    def done(self, applied: Applied) -> None:
        assert [result.verdict for result in applied.results] == [Verdict.APPLIED] * len(applied.results)

    def read(self, value: float, sensor: str = "freezer", metric: str = "temperature") -> None:
        self.time += 1
        self.done(self.apply(write([self.time], [value], sensor, metric)))

    def wait(self, duration_ns: int) -> list[command_pb2.AlarmEvent]:
        """Let time pass, begin and end the alarms that are due, and return the new events."""
        before = set(self.state.alarms.events.by_id)
        self.apply(elapsed_ns=duration_ns)
        elapsed_ns = self.state.elapsed_ns
        if elapsed_ns >= self.state.alarms.schedule.next_ns:
            review = self.state.alarms.schedule.review(elapsed_ns, silences_from_ns=0)
            if review.due:
                self.done(self.apply(turn_alarms(review.due, LEADER)))
        return [event for number, event in self.state.alarms.events.by_id.items() if number not in before]


class DatedHome(Home):
    """A home at a feature level, whose entries have the time `unix_ns`. It begins at NOW."""

    def __init__(self, *rules: Rule, level: int = features.LEVEL) -> None:
        self.unix_ns = NOW
        super().__init__()
        self.done(self.apply(raise_feature_level(level, NOW), *map(set_alarm, rules)))

    def apply(self, *operations: command_pb2.Operation, elapsed_ns: int = 0) -> Applied:
        self.unix_ns += elapsed_ns
        index = self.state.position.index + 1
        self.commands[index] = encode_command(
            operations, time_unix_nano=self.unix_ns, elapsed_nano=elapsed_ns
        )
        return self.state.apply(index, 1, self.commands[index])

    def read_at(self, time: int, value: float, sensor: str = "freezer") -> None:
        self.done(self.apply(write([time], [float(value)], sensor, "temperature")))
