"""Samples of every mode: a brief seed for each change, and whole ones in the long tier.

A seed's course changes with the code. So no sample counts on one: it goes on until the events that it is for have
happened. `script/check simulate` runs new seeds.
"""

from __future__ import annotations

import re
import sys
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from itertools import groupby

import pytest

from tests.simulation import __main__ as command
from tests.simulation import swarm
from tests.simulation.schedule import SECOND_NS
from tests.simulation.swarm import run_seed
from tests.simulation.world import MODES, Mode, Plan, Report, World

FURTHER_SEEDS_MAX = 20

SIGNS = {
    Mode.PLAIN: ("event_checkpointed", "checked_register_reads", "watch_seen"),
    Mode.CHANGING: ("member_added",),
    Mode.YEARS: ("fault_move_card", "fault_time_server"),
    Mode.KEEPING: ("checked_ledger", "checked_corrections"),
    Mode.ALARMS: ("alarm_hot_began", "alarm_messages"),
    Mode.BROKER: ("broker_acknowledged_qos_2", "broker_checked_deliveries", "broker_checked_order"),
    Mode.UPGRADING: ("upgrades",),
    Mode.SHORT: ("aimed_strikes", "event_installed", "event_truncated", "member_added"),
}
"""The events which show that a mode is at work."""

OFTEN = {
    Mode.PLAIN: (
        "client_acknowledged",
        "client_unknown",
        "client_read_here",
        "event_installed",
        "event_trimmed",
        "event_truncated",
        "fault_crash_all",
        "fault_pause_one",
        "fault_stall_disk",
        "checked_hashes",
        "log_write_batch",
        "log_write_gathered",
        "log_write_one",
        "log_texts",
        "log_origins",
        "log_descriptions",
    ),
    Mode.CHANGING: ("member_removed",),
    Mode.YEARS: (
        "card_rebuilt",
        "votes_changed",
        "fault_clock_by_hand",
        "fault_power_cut",
        "fault_change_addresses",
    ),
    Mode.KEEPING: (
        "absent_by_delete",
        "absent_by_policy",
        "absent_by_same_time",
        "checked_roll_ups",
        "full_stores",
        "client_DeleteCorrection",
        "client_DeleteSpan",
        "old_images",
    ),
    Mode.ALARMS: (
        *(
            f"alarm_{rule}_began"
            for rule in ("quiet", "nodes", "spike", "gone", "count", "siesta", "shaking")
        ),
        *(f"alarm_{rule}_ended" for rule in ("hot", "quiet", "nodes", "spike", "gone", "count")),
        "alarm_messages_twice",
        "alarm_future_ignored",
        "alarm_nag_reminded",
        "alarm_relay_escalated",
        "alarm_relay_escalated_after_mute",
        "alarm_relay_escalated_by_next_leader",
        "alarm_count_lapsed",
        "alarm_siesta_delayed",
    ),
    Mode.BROKER: (
        "broker_acknowledged_qos_1",
        "broker_sent_again_qos_2",
        "broker_received_qos_2",
        "broker_fallbacks",
        "broker_operations_duplicate",
        "broker_checked_retained",
    ),
    Mode.UPGRADING: ("downgrades",),
    Mode.SHORT: ("event_absent", "event_asked_to_take_over", "event_removed"),
}
"""The further events that a dozen whole seeds of a mode bring."""


def require_passed(plan_of: Callable[[int], Plan], seed_count: int, events: Sequence[str] = ()) -> None:
    """Run seeds until so many have done their work, and each of the events has happened."""
    counts: Counter[str] = Counter()
    for seed in range(seed_count + FURTHER_SEEDS_MAX):
        report = run_seed(plan_of(seed))
        assert report.failure is None, plan_of(seed)
        counts += report.counts
        counts["seeds"] += not report.shortfall
        silent = [name for name in events if not counts[name]]
        if counts["seeds"] >= seed_count and not silent:
            return
    pytest.fail(f"{counts['seeds']} seeds have done their work, and these never happened: {silent}")


@pytest.mark.parametrize("mode", MODES, ids=lambda mode: mode.name)
def test_a_brief_seed_of_a_mode_passes_every_checker(mode: Mode) -> None:
    require_passed(partial(swarm.brief_plan, mode=mode), 1, SIGNS[mode])


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES, ids=lambda mode: mode.name)
def test_whole_seeds_of_a_mode_pass_every_checker(mode: Mode) -> None:
    require_passed(partial(Plan, mode=mode), 10, (*SIGNS[mode], *OFTEN[mode]))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10, 40))
def test_a_further_whole_seed_passes_every_checker(seed: int) -> None:
    """Each is a test of its own, so that all processors share them."""
    require_passed(lambda attempt: Plan(seed + 40 * attempt), 1)


@pytest.mark.long
def test_an_upgrade_with_alarms_passes_every_checker() -> None:
    require_passed(
        partial(Plan, mode=Mode.UPGRADING | Mode.ALARMS, size=3), 2, ("upgrades", "alarm_messages")
    )


@pytest.mark.long
def test_a_long_run_of_one_seed_passes_every_checker() -> None:
    require_passed(partial(Plan, size=3, fault_ns=90 * SECOND_NS), 1)


@pytest.mark.parametrize("first", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(20, 400, 20))])
def test_short_schedules_pass_every_checker(first: int) -> None:
    require_passed(lambda seed: Plan(1_000 + first + seed, Mode.SHORT), 20)


def test_a_cluster_with_the_limits_of_production_passes_every_checker() -> None:
    require_passed(partial(swarm.brief_plan, has_real_limits=True), 1)


def test_one_seed_in_ten_has_the_limits_of_production() -> None:
    assert [seed for seed in range(20) if World(Plan(seed)).has_real_limits] == [9, 19]


def test_a_seed_that_raises_is_reported_with_its_number(monkeypatch: pytest.MonkeyPatch) -> None:
    def run(_: World) -> None:
        raise AssertionError("a bug")

    monkeypatch.setattr(World, "run", run)
    report = run_seed(Plan(5))
    assert (report.seed, report.failure) == (5, "bug: AssertionError: a bug")


def test_each_exploration_has_new_seeds_in_every_mode_and_says_how_to_repeat_a_failure(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def fail(plan: Plan) -> Report:
        return Report(plan.seed, 3, failure="a failure")

    monkeypatch.setattr(command, "run_swarm", lambda plans, **_: ((plan, fail(plan)) for plan in plans))
    monkeypatch.setattr(sys, "argv", ["simulate", "explore", "--minutes", "0"])
    assert [command.main(), command.main()] == [1, 1]
    replays = re.findall(r"script/check simulate (replay .*)", capsys.readouterr().out)
    plans = [command.plan_of(command.parse(replay.split())) for replay in replays]
    assert [mode for mode, _ in groupby(plan.mode for plan in plans)] == 2 * list(MODES)
    assert len(set(plans)) == len(plans)
