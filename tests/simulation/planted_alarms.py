"""Planted bugs in alarms, with the checks that must find them. See bugs.py."""

from __future__ import annotations

import sys
from functools import partial
from typing import Final

from msgspec.structs import replace

from appliance.alarms.interfaces import Message, NotificationSender
from appliance.alarms.jobs import AlarmJobs
from appliance.alarms.keeper import AlarmKeeper
from appliance.alarms.notifications import NotificationDelivery
from appliance.consensus.confirmations import Confirmations
from appliance.replication.clocks.elapsed_clock import ElapsedClock
from appliance.replication.core import NodeCore
from appliance.state import producers
from appliance.state.alarms import instances, operations
from appliance.state.alarms.batches import AlarmBatches
from appliance.state.alarms.firing import AlarmFiring
from appliance.state.alarms.table import AlarmTable
from appliance.state.retention.watched_windows import AlarmWindows
from appliance.tsdb.series import present_readings
from raftberry.internal.v1 import command_pb2
from tests.simulation.bugs import Bug, Search
from tests.simulation.household import QUIET
from tests.simulation.mutation import Patch, mutate
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import NO_KINDS, calm, calm_world, finish, isolate, leader_of, process_of
from tests.simulation.world import Mode, Plan, World


def time_lost_at_a_restart(patch: Patch) -> None:
    """Forget at a restart since when each alarm's condition holds."""
    original = instances.load_instance

    def forgetful(*arguments: object) -> object:
        instance = original(*arguments)  # type: ignore[arg-type]
        instance.since[0] = 0
        return instance

    patch.setattr(sys.modules[AlarmTable.__module__], "load_instance", forgetful)


def only_the_newest_window(patch: Patch) -> None:
    """Evaluate only the last window of a round of roll-ups."""
    mutate(patch, AlarmWindows, "evaluate", "if series.names not in before:", "if True:")
    newest = "earlier, Columns(windows.times[-1:], windows.values[-1:]), now)"
    mutate(patch, AlarmWindows, "_evaluate_after", "earlier, windows, now)", newest)


def everybody_sends(patch: Patch) -> None:
    """Let followers send messages too."""
    mutate(
        patch,
        NotificationDelivery,
        "_dispatch",
        "if notification.taker != node.me.member_id:",
        "if False:",
    )
    mutate(
        patch,
        NotificationDelivery,
        "_step",
        "if node.engine.has_committed_in_term and self.may_send():",
        "if True:",
    )
    patch.setattr(NotificationDelivery, "_note_leadership", lambda self: setattr(self, "_led_term", 1))
    patch.setattr(NotificationDelivery, "may_send", lambda _: True)


def sent_before_the_commit(patch: Patch) -> None:
    """Send messages for events that are only proposed."""
    original = operations.turn_alarms
    keepers: list[AlarmKeeper] = []
    step = AlarmKeeper._step
    senders: dict[int, NotificationSender] = {}
    begin = AlarmJobs.__init__

    def begun(jobs: AlarmJobs, core: NodeCore, sender: NotificationSender) -> None:
        senders[id(core)] = sender
        begin(jobs, core, sender)

    def noted(keeper: AlarmKeeper) -> None:
        keepers[:] = [keeper]
        step(keeper)

    def hasty(*arguments: object) -> command_pb2.Operation:
        node = keepers[0]._node
        table = node.state.alarms
        event = command_pb2.AlarmEvent(id=table.events.last_id + 1)
        for target in table.targets.values():
            senders[id(node)].send(Message(target, (event,), (0,)), lambda: True, lambda _: None)
        return original(*arguments)  # type: ignore[arg-type]

    patch.setattr(AlarmJobs, "__init__", begun)
    patch.setattr(AlarmKeeper, "_step", noted)
    patch.setattr(sys.modules[AlarmKeeper.__module__], "turn_alarms", hasty)


def no_wait_for_reports(patch: Patch) -> None:
    """Let a new leader send at once, though the previous leader may have sent the same messages a moment ago."""
    mutate(
        patch,
        NotificationDelivery,
        "_has_waited_for_reports",
        "return now_ns - self._led_since_ns >= REPORTS_WITHIN_NS",
        "return True",
    )


def outage_taken_for_silence(patch: Patch) -> None:
    """Give sensors no time to report again after an outage."""
    mutate(
        patch,
        AlarmKeeper,
        "_due_operations",
        "silences_from_ns=elapsed_ns - majority_for_ns",
        "silences_from_ns=0",
    )


def late_echoes_hide_an_outage(patch: Patch) -> None:
    """Measure an outage between the starts of the confirmed rounds, however late their echoes came."""
    mutate(patch, Confirmations, "note", "confirmed_ns + delay_ns", "confirmed_ns")


def timers_stop_during_commits(patch: Patch) -> None:
    """Let a leader count the elapsed time from the end of each commit."""
    mutate(patch, ElapsedClock, "applied", "applied.term == self._proposed_term", "False")


def timers_count_twice(patch: Patch) -> None:
    """Let a leader count again what its last entry has counted."""
    mutate(patch, ElapsedClock, "_note_proposal", "    self._set_idle_time(0)\n", "")


def future_taken_for_present(patch: Patch) -> None:
    """Let alarms judge readings of the future."""
    patch.setattr(present_readings, "FUTURE_AFTER_NS", 1 << 61)


def present_lost_at_a_restart(patch: Patch) -> None:
    """Forget at a restart which series have a reading of the future."""
    patch.setattr(present_readings.PresentReadings, "load", lambda *_: None)


def only_the_last_of_a_batch(patch: Patch) -> None:
    """Judge only the last reading of each series in a batch."""
    last = "counts = is_present & np.append(is_first[1:], True)"
    mutate(patch, AlarmBatches, "_for_numbers", "counts = is_present | is_first", last)


def missed_reminders_made_up(patch: Patch) -> None:
    """Count the next reminder from when this one was due, so that those of an outage come in a burst."""
    mutate(
        patch,
        AlarmFiring,
        "_remind",
        "instance.remind_at_ns = _next_reminder_ns(instance.rule, now)",
        "instance.remind_at_ns += instance.rule.repeat_ns",
    )


def escalated_despite_a_mute(patch: Patch) -> None:
    """Notify the further targets of an alarm that somebody has muted."""
    due = property(lambda instance: min(instance.reminds_at_ns, instance.escalates_at_ns or instances.NEVER))
    patch.setattr(instances.AlarmInstance, "notifies_at_ns", due)


def escalated_twice(patch: Patch) -> None:
    """Leave an escalation due after it was sent."""
    again = "instance.escalates_at_ns += instance.rule.after_ns"
    mutate(patch, AlarmFiring, "_escalate", "instance.escalates_at_ns = 0", again)


def escalation_never_due(patch: Patch) -> None:
    """Let the leader overlook the time of an escalation."""
    patch.setattr(instances.AlarmInstance, "notifies_at_ns", instances.AlarmInstance.reminds_at_ns)


def one_producer_for_all_tokens(patch: Patch) -> None:
    """Let all tokens share the sequences of a producer."""
    patch.setattr(producers, "producer_key", lambda producer_id, _: producer_id)


def an_outage_and_a_sensor_that_needs_time() -> None:
    """Cut all connections when an alarm is nearly due. The sensor writes again half a second after an election.

    The leader dies, or it might propose the alarm while it is cut off, and commit that later.
    """
    with calm_world(mode=Mode.ALARMS, operations_per_second=5) as world:
        world.phone.is_well = True
        world.household.phases = ("good",)
        world.run_for(3 * SECOND_NS)
        world.household.is_resting = True
        world.run_for(10 * QUIET.for_ns // 12)
        # The alarm's timer advances only with an entry.
        leader = process_of(leader_of(world))
        leader.call(partial(leader.core.writes.propose_own, []))
        world.run_for(SECOND_NS // 50)
        leader.machine.crash()
        for machine in world.machines:
            isolate(world, machine)
        world.run_for(3 * SECOND_NS)
        world.network.unblock_all()
        world.run_until(lambda: world.leader() is not None)
        world.run_for(SECOND_NS // 2)
        world.household.is_resting = False
        world.run_for(3 * SECOND_NS)
        finish(world)


def a_leader_that_outlasts_an_outage() -> None:
    """Play several outages, since only in some do the late answers confirm every round."""
    for seed in range(4):
        _outlast_an_outage(seed)


def _outlast_an_outage(seed: int) -> None:
    """Delay all answers to the leader while a sensor rests."""
    world = World(Plan(seed, Mode.ALARMS, 3, kinds=NO_KINDS, is_tiny=True, operations_per_second=5))
    for machine in world.machines:
        patient = replace(machine.cluster.consensus, election_timeout_max_ns=3 * SECOND_NS)
        machine.cluster = replace(machine.cluster, consensus=patient)
    with calm(world):
        world.start()
        world.phone.is_well, world.phone.transfer_rate = True, 0.0
        world.household.phases = ("good",)
        world.run_until(lambda: world.leader() is not None)
        world.run_for(4 * SECOND_NS)
        world.household.is_resting = True
        # The alarm must not become due in the first election timeout of the outage, when the leader still proposes.
        world.run_for(QUIET.for_ns // 3)
        leader = leader_of(world)
        term = process_of(leader).core.engine.term
        for machine in world.machines:
            if machine is not leader:
                world.network.slow(machine.member_id, leader.member_id, 5 * SECOND_NS)
        world.run_for(6 * SECOND_NS)
        assert process_of(leader_of(world)).core.engine.term == term
        world.household.is_resting = False
        finish(world)


def a_leader_that_hands_over_before_it_is_answered() -> None:
    """Let the phone answer so late that another node leads by then."""
    with calm_world(mode=Mode.ALARMS, operations_per_second=5) as world:
        world.phone.is_well, world.phone.transfer_rate, world.phone.answer_ms = True, 1.0, (400, 600)
        world.run_until(lambda: len(world.phone.received) >= 3, bound_ns=60 * SECOND_NS)
        world.run_for(4 * SECOND_NS)
        finish(world)


def an_escalation_that_the_next_leader_owes() -> None:
    """Let the leader die when the alarm has just fired, and nobody mute it."""
    with calm_world(mode=Mode.ALARMS, operations_per_second=5) as world:
        assert world.alarms is not None
        world.phone.is_well, world.phone.transfer_rate = True, 0.0
        world.household.phases, world.household.mutes = ("good",), False
        world.run_for(5 * SECOND_NS)
        world.household.phases = ("bad",)
        counts = world.alarms.counts
        ended_count = counts["relay_ended"]
        world.run_until(lambda: counts["relay_began"] > ended_count)
        leader_of(world).crash()
        world.run_for(10 * SECOND_NS)
        finish(world)
        assert counts["relay_escalated_by_next_leader"] == 1


def a_busy_leader() -> None:
    with calm_world(operations_per_second=400) as world:
        world.run_for(SECOND_NS)


_SEEDS: Final = Search(partial(Plan, mode=Mode.ALARMS))

BUGS: Final = (
    Bug(no_wait_for_reports, a_leader_that_hands_over_before_it_is_answered, "message_once"),
    Bug(
        outage_taken_for_silence, an_outage_and_a_sensor_that_needs_time, "outage_is_no_silence", is_long=True
    ),
    Bug(late_echoes_hide_an_outage, a_leader_that_outlasts_an_outage, "outage_is_no_silence"),
    Bug(escalation_never_due, an_escalation_that_the_next_leader_owes, "alarm_in_time"),
    Bug(timers_stop_during_commits, a_busy_leader, "timers_keep_pace"),
    Bug(timers_count_twice, a_busy_leader, "timers_not_early"),
    Bug(everybody_sends, _SEEDS, "message_once"),
    Bug(sent_before_the_commit, _SEEDS, "message_is_committed|message_once"),
    Bug(time_lost_at_a_restart, _SEEDS, "alarm|alarm_in_time|state_hash"),
    Bug(future_taken_for_present, _SEEDS, "alarm"),
    Bug(present_lost_at_a_restart, _SEEDS, "alarm|state_hash"),
    Bug(only_the_last_of_a_batch, _SEEDS, "alarm"),
    Bug(only_the_newest_window, _SEEDS, "alarm"),
    Bug(missed_reminders_made_up, _SEEDS, "alarm"),
    Bug(escalated_despite_a_mute, _SEEDS, "alarm|escalation"),
    Bug(escalated_twice, _SEEDS, "alarm|escalation"),
    Bug(one_producer_for_all_tokens, _SEEDS, "own_sequences"),
)
