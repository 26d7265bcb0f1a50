"""python -m tests.simulation run --seeds A..B | explore --minutes N | replay SEED [--trace] | shrink SEED

run and explore end with 1 if a seed failed, and run also if something that should have happened in it never did.
"""

from __future__ import annotations

import argparse
import os
import pkgutil
import secrets
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence

from msgspec.structs import replace

from tests.simulation.failure import CheckFailed
from tests.simulation.schedule import SECOND_NS
from tests.simulation.swarm import Summary, run_swarm, shrink
from tests.simulation.world import MODES, Mode, Plan
from tests.simulation.worlds import world_of

SWARM_MIN = 200
"""The smallest number of seeds for which every kind of event must have happened."""

FURTHER_SEEDS_MAX = 800
"""The most seeds that run beyond the given ones until that is so. The rarest events happen about once in 200 seeds."""

NEW_SEEDS = 10**9
EXPLORED_SEEDS_MAX = 100_000
SHORT_SCHEDULES_PER_SEED = 100
"""So many cost as much CPU as a few seeds of the other modes."""

HELP = {
    Mode.CHANGING: "the membership changes, whatever the seed draws",
    Mode.YEARS: "cards, addresses, votes and clocks change in every seed",
    Mode.KEEPING: "with policies, corrections, deletes, small disks and clocks that are ahead",
    Mode.ALARMS: "with a household that has alarms",
    Mode.BROKER: "with the MQTT broker and its clients",
    Mode.UPGRADING: "from the previous release, node by node",
    Mode.SHORT: "schedules of a few seconds, with faults that are aimed at votes, chunks and changes of members",
}


def main() -> int:
    arguments = parse(sys.argv[1:])
    handlers = {"run": _run, "explore": _explore, "replay": _replay, "shrink": _shrink}
    return handlers[arguments.command](arguments)


def parse(words: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.set_defaults(seed=0, modes=[])
    commands = parser.add_subparsers(dest="command", required=True)
    run = commands.add_parser("run", help="many seeds")
    run.add_argument("--seeds", required=True, metavar="A..B", help="half-open, as in 0..100")
    explore = commands.add_parser("explore", help="new seeds, in one mode after the other")
    explore.add_argument("--minutes", type=float, required=True)
    replay = commands.add_parser("replay", help="one seed")
    replay.add_argument("seed", type=int)
    replay.add_argument("--trace", action="store_true", help="a line for each decision")
    shrink = commands.add_parser("shrink", help="the fewest kinds of faults that still fail")
    shrink.add_argument("seed", type=int)
    for command in (run, explore):
        command.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
        command.add_argument(
            "--plant",
            type=lambda name: pkgutil.resolve_name(f"tests.simulation.{name}"),
            metavar="MODULE.BUG",
            help="with a planted bug, such as planted.read_barrier",
        )
    for command in (run, replay, shrink):
        command.add_argument("--size", type=int, help="nodes; drawn from the seed otherwise")
        command.add_argument("--seconds", type=int, default=30, help="simulated seconds under faults")
        for mode in Mode:
            command.add_argument(
                _option_of(mode), dest="modes", action="append_const", const=mode, help=HELP[mode]
            )
    arguments = parser.parse_args(words)
    arguments.mode = Mode(sum(mode.value for mode in set(arguments.modes or ())))
    if Mode.KEEPING in arguments.mode and arguments.mode not in Mode.KEEPING | Mode.BROKER:
        parser.error("--keeping goes only with --size, --seconds and --broker")
    if Mode.SHORT in arguments.mode and arguments.mode is not Mode.SHORT:
        parser.error("--short goes only with --size")
    return arguments


def _option_of(mode: Mode) -> str:
    return f"--{mode.name}".lower()


def plan_of(arguments: argparse.Namespace) -> Plan:
    return Plan(arguments.seed, arguments.mode, arguments.size, arguments.seconds * SECOND_NS)


def _replay_of(plan: Plan) -> str:
    """Return the command that repeats a seed."""
    options = [_option_of(mode) for mode in plan.mode]
    if plan.size:
        options.append(f"--size {plan.size}")
    if plan.fault_ns != Plan(0).fault_ns:
        options.append(f"--seconds {plan.fault_ns // SECOND_NS}")
    return " ".join([f"script/check simulate replay {plan.seed}", *options])


def _run(arguments: argparse.Namespace) -> int:
    first, end = map(int, arguments.seeds.split(".."))
    with_other_faults = Mode.CHANGING | Mode.YEARS | Mode.KEEPING | Mode.SHORT
    is_default = arguments.size is None and not arguments.mode & with_other_faults
    needs_all_events = end - first >= SWARM_MIN and is_default
    last_end = end + FURTHER_SEEDS_MAX if needs_all_events else end
    plans = [replace(plan_of(arguments), seed=seed) for seed in range(first, last_end)]
    summary = _swarm(arguments, plans, lambda plan, so_far: plan.seed >= end - 1 and not so_far.silent())
    silent = summary.silent() if needs_all_events else []
    if silent:
        _print(f"never fired: {', '.join(silent)}")
    return 1 if summary.failures or silent else 0


def _explore(arguments: argparse.Namespace) -> int:
    """Run each seed in every mode, from a random one on, until the time is over."""
    first = secrets.randbelow(NEW_SEEDS)
    _print(f"seeds from {first} on, in each mode")
    plans = (plan for seed in range(first, first + EXPLORED_SEEDS_MAX) for plan in _round_of(seed))
    summary = _swarm(
        arguments,
        plans,
        lambda plan, so_far: plan.mode is MODES[-1] and so_far.wall_s >= 60 * arguments.minutes,
    )
    return 1 if summary.failures else 0


def _round_of(seed: int) -> Iterator[Plan]:
    """Yield this seed in every mode. The short mode gets many."""
    first = seed * SHORT_SCHEDULES_PER_SEED
    for mode in MODES:
        seeds = range(first, first + SHORT_SCHEDULES_PER_SEED) if mode is Mode.SHORT else [seed]
        yield from (Plan(one, mode) for one in seeds)


def _swarm(
    arguments: argparse.Namespace, plans: Iterable[Plan], is_last: Callable[[Plan, Summary], bool]
) -> Summary:
    """Run seeds, and print their failures and their sums."""
    summary = Summary()
    for plan, report in run_swarm(plans, jobs=arguments.jobs, plant=arguments.plant):
        summary.add(report)
        if report.failure:
            _print(f"seed {plan.seed} ({report.size} nodes) FAILED {report.failure}\n  {_replay_of(plan)}")
        elif report.shortfall:
            _print(f"seed {plan.seed} ({report.size} nodes) fell short: {report.shortfall}")
        elif len(summary.reports) % 100 == 0:
            _print(f"{len(summary.reports)} seeds, {len(summary.failures)} failed")
        if is_last(plan, summary):
            break
    assert summary.reports, "no seeds"
    _print("\n".join(summary.lines()))
    return summary


def _replay(arguments: argparse.Namespace) -> int:
    world = world_of(plan_of(arguments), trace=_print if arguments.trace else None)
    try:
        report = world.run()
    except CheckFailed as failed:
        _print(f"seed {arguments.seed} ({len(world.machines)} nodes) FAILED {failed}\n{world.describe()}")
        return 1
    for name in sorted(report.counts):
        _print(f"{name:<34}{report.counts[name]:>12,}")
    _print(f"seed {report.seed}: {report.size} nodes, passed, trace {report.trace_digest}")
    return 0


def _shrink(arguments: argparse.Namespace) -> int:
    found = shrink(plan_of(arguments))
    if found is None:
        _print(f"seed {arguments.seed} passes")
        return 0
    kinds, failure = found
    _print(f"seed {arguments.seed} still fails with {', '.join(sorted(kinds)) or 'no fault'}: {failure}")
    return 1


def _print(line: str) -> None:
    print(line, flush=True)


if __name__ == "__main__":
    sys.exit(main())
