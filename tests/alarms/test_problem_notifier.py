"""Targets hear once of each problem of the status that puts readings at risk, and of its end."""

from functools import partial
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from appliance.alarms import problem_notifier
from appliance.alarms.direct_notes import DirectNotes
from appliance.alarms.interfaces import Delivery, DeliveryVerdict
from appliance.problems import PROBLEMS, Notify, ProblemKind, Route, Severity
from appliance.replication.status import Problem
from appliance.state.alarms.operations import set_alarm_target
from appliance.times.nanoseconds import SECOND_NS
from tests.alarms.clusters import (
    MINUTE_MS,
    PHONE,
    SECOND_MS,
    isolate,
    notifications,
    submit,
)
from tests.memory_node import memory_node

pytestmark = pytest.mark.slow


@pytest.fixture
def home(home, monkeypatch):
    for code, notify in {
        "hot": Notify(Route.NODE, "it is cool again"),
        "slow": Notify(Route.NODE, "it is quick again", after_ns=120 * SECOND_NS),
        "shared": Notify(Route.LEADER, "that is over"),
    }.items():
        monkeypatch.setitem(PROBLEMS, code, ProblemKind(Severity.CRITICAL, False, notify))
    return home


def problems_of(*machines):
    """Return a list whose content is what the machines report from now on."""
    problems = []
    for machine in machines:
        machine.alarm_jobs.node_problems.notifier.list_problems = lambda: problems
    return problems


def test_a_problem_that_flaps_or_changes_its_text_is_notified_once_and_so_is_its_end(home):
    name = home.followers[0].member.name
    problems = problems_of(home.followers[0])
    for degrees in (80, 81, 82):
        problems[:] = [Problem("hot", f"it has {degrees} degrees"), Problem("unlisted", "a detail")]
        home.run_for(15 * SECOND_MS)
        problems[:] = [Problem("hot", "")]
        home.run_for(30 * SECOND_MS)
    assert notifications(home) == [(f"Node {name}: it has 80 degrees.", True)]
    home.run_for(MINUTE_MS)
    assert notifications(home)[1:] == [(f"Node {name}: it is cool again.", False)]
    problems[:] = [Problem("hot", "it is hot again")]
    home.run_for(15 * SECOND_MS)
    assert notifications(home)[2:] == [(f"Node {name}: it is hot again.", True)]


def test_a_problem_that_comes_and_goes_for_hours_is_notified_three_times():
    sent, now = [], SimpleNamespace(ns=0)
    clock = SimpleNamespace(monotonic_ns=lambda: now.ns)
    targets = {PHONE.name: PHONE}
    node = SimpleNamespace(
        clock=clock,
        me=SimpleNamespace(name="a"),
        engine=SimpleNamespace(confirmed_ns=lambda: None, term=1),
        state=SimpleNamespace(alarms=SimpleNamespace(targets=targets, node_problems=set())),
    )

    def send(message, _may_send, done):
        sent.append(message.is_problem)
        done(Delivery(DeliveryVerdict.SENT))

    notes = partial(DirectNotes, lambda: targets, clock, SimpleNamespace(send=send))
    notifier = problem_notifier.ProblemNotifier(node, notes, lambda: True)

    def run(minutes, *problems):
        notifier.list_problems = lambda: problems
        for _ in range(minutes):
            now.ns += 60 * SECOND_NS
            notifier.poll()

    for _ in range(20):
        run(1, Problem("disk_low", "low"))
        run(15)
    # The all-clears wait for 1, 8 and 64 minutes.
    assert sent == [True, False, True, False, True]
    run(48)
    assert len(sent) == 5
    run(1)
    assert sent[5:] == [False]
    run(24 * 60)
    run(1, Problem("disk_low", "low"))
    run(1)
    assert sent[6:] == [True, False]


def test_further_subjects_of_a_problem_share_one_message_after_ten_minutes(home):
    problems = problems_of(home.leader)
    for name in "abcde":
        problems.append(Problem("hot", f"{name} is hot", subject=name))
        home.run_for(MINUTE_MS)
    assert len(notifications(home)) == 1
    home.run_for(6 * MINUTE_MS)
    assert [text.partition(": ")[2] for text, _ in notifications(home)] == [
        "a is hot.",
        "b is hot; c is hot; d is hot; and 2 more, which `raftberry status` shows.",
    ]


def test_only_the_other_targets_hear_that_one_is_not_reached(home):
    submit(home, set_alarm_target(replace(PHONE, name="tablet")))
    problems = problems_of(home.leader)
    problems.append(Problem("target_not_reached", "phone: not reached", subject=PHONE.name))
    home.run_for(15 * SECOND_MS)
    problems.clear()
    home.run_for(75 * SECOND_MS)
    assert [message.target.name for _, message in home.receiver.taken] == ["tablet", "tablet"]


def test_a_problem_with_a_delay_must_last_without_a_break(home):
    problems = problems_of(home.leader)
    for _ in range(2):
        problems[:] = [Problem("slow", "it is slow")]
        home.run_for(90 * SECOND_MS)
        problems.clear()
        home.run_for(15 * SECOND_MS)
    assert notifications(home) == []
    problems[:] = [Problem("slow", "it is slow")]
    home.run_for(140 * SECOND_MS)
    assert notifications(home) == [(f"Node {home.leader.member.name}: it is slow.", True)]


def test_only_the_leader_notifies_of_a_problem_of_the_whole_cluster(home):
    problems_of(home.leader, *home.followers).append(Problem("shared", "all have it"))
    home.run_for(15 * SECOND_MS)
    assert notifications(home) == [(f"Node {home.leader.member.name}: all have it.", True)]


def transfer_leadership(home):
    old = home.leader
    isolate(home, old)
    home.run_for(MINUTE_MS)
    home.connect()
    home.run_for(15 * SECOND_MS)
    assert home.leader is not old


def test_a_new_leader_does_not_repeat_a_problem_and_notifies_of_its_end(home):
    problems = problems_of(*home.machines.values())
    problems.append(Problem("shared", "all have it"))
    home.run_for(15 * SECOND_MS)
    transfer_leadership(home)
    assert len(notifications(home)) == 1
    problems.clear()
    home.run_for(75 * SECOND_MS)
    assert notifications(home)[1:] == [(f"Node {home.leader.member.name}: that is over.", False)]
    alarms = home.leader.core.state.alarms
    assert (alarms.node_problems, alarms.events.last_id) == (set(), 0)


def test_a_new_leader_notifies_only_the_target_that_has_missed_a_problem(home):
    submit(home, set_alarm_target(replace(PHONE, name="tablet")))
    dead = {"tablet"}
    home.receiver.answer = lambda _, message: Delivery(
        DeliveryVerdict.FAILED if message.target.name in dead else DeliveryVerdict.SENT
    )
    problems_of(*home.machines.values()).append(Problem("shared", "all have it"))
    home.run_for(15 * SECOND_MS)
    transfer_leadership(home)
    dead.clear()
    home.run_for(2 * MINUTE_MS)
    assert [message.target.name for _, message in home.receiver.taken] == [PHONE.name, "tablet"]


def test_marks_bring_no_problem_of_nodes_into_the_history_while_no_target_wants_one(home):
    submit(home, set_alarm_target(replace(PHONE, wants_node_problems=False)))
    problems_of(home.leader).append(Problem("backup", "it fails"))
    home.run_for(12 * MINUTE_MS)
    isolate(home, home.followers[0])
    home.run_for(3 * MINUTE_MS)
    alarms = home.leader.core.state.alarms
    assert alarms.node_problems
    assert alarms.events.last_id == 0


def test_a_new_leader_notifies_of_a_subject_that_is_new(home):
    problems = problems_of(*home.machines.values())
    problems.append(Problem("shared", "a has it", subject="a"))
    home.run_for(15 * SECOND_MS)
    problems.append(Problem("shared", "b has it", subject="b"))
    transfer_leadership(home)
    assert [text.partition(": ")[2] for text, _ in notifications(home)] == [
        "a has it.",
        "b has it; a has it.",
    ]


@pytest.mark.parametrize("comes_back", [False, True])
def test_a_restarted_node_gives_its_problem_time_to_show_again_and_notifies_of_its_end(home, comes_back):
    member = home.followers[0].member
    problems_of(home.followers[0]).append(Problem("hot", "it is hot"))
    home.run_for(15 * SECOND_MS)
    assert home.leader.core.state.alarms.notified_names(PHONE.name) == set()
    problems = problems_of(home.restart(member.member_id))
    home.connect()
    home.run_for(5 * MINUTE_MS)
    if comes_back:
        problems.append(Problem("hot", "it is hot"))
        home.run_for(2 * MINUTE_MS)
        problems.clear()
    assert len(notifications(home)) == 1
    home.run_for(90 * SECOND_MS)
    assert notifications(home)[1:] == [(f"Node {member.name}: it is cool again.", False)]


def test_a_target_that_is_added_later_hears_of_a_problem_that_still_holds(home):
    problems_of(home.leader).append(Problem("hot", "it is hot"))
    home.run_for(15 * SECOND_MS)
    submit(home, set_alarm_target(replace(PHONE, name="tablet")))
    submit(home, set_alarm_target(replace(PHONE, name="siren", wants_node_problems=False)))
    home.run_for(30 * SECOND_MS)
    assert [message.target.name for _, message in home.receiver.taken] == [PHONE.name, "tablet"]


def test_a_quarantined_node_retries_until_the_target_answers(home):
    machine = home.followers[0]
    problems_of(machine).append(Problem("hot", "it is hot"))
    home.receiver.answer = lambda *_: Delivery(DeliveryVerdict.FAILED)
    machine.core.quarantine("a page is damaged")
    home.run_for(15 * SECOND_MS)
    home.receiver.answer = lambda *_: Delivery(DeliveryVerdict.SENT)
    home.run_for(MINUTE_MS)
    assert notifications(home).count((f"Node {machine.member.name}: it is hot.", True)) == 1


async def test_a_problem_of_another_part_of_the_process_is_notified():
    async with memory_node() as node:
        await node.commit(set_alarm_target(PHONE))
        node.other_problems.append(lambda: [Problem("spool_full", "the spool is full")])
        await node.wait(problem_notifier.POLL_EVERY_NS)
        assert [message.note for message in node.outbox.messages] == [f"Node {node.name}: the spool is full."]
