"""Records a history with linearizable reads, which must be accepted, and one with local reads, which must not."""

from __future__ import annotations

import argparse
import os
import random
import shutil
import sys
import tempfile
import time
from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import Final

from appliance import features
from raftberry.v1 import reading_pb2
from tests.process.support.upgrading import program_in, stored_level
from tests.system.cluster.network import NamespaceNetwork
from tests.system.cluster.sandbox import find_sandbox
from tests.system.linearizable.clients import KEYS, SERIES, Workload
from tests.system.linearizable.faults import KINDS, Nemesis
from tests.system.linearizable.fleet import NAMES, SecuredFleet
from tests.system.linearizable.history import READS, judge, missing_operations

INSIDE: Final = "LINEARIZABLE_INSIDE"

ROUNDS_MAX: Final = 10
"""How often a run goes on for what it still lacks. One round nearly always brings it."""


def check_linearizable_reads(fleet: SecuredFleet, checker: Path, seed: int, seconds: float) -> None:
    workload = Workload(fleet, "linearizable", seed, reading_pb2.CONSISTENCY_LINEARIZABLE)
    rng = random.Random(seed)
    nemesis = Nemesis(workload, rng)
    file = fleet.folder / "linearizable.jsonl"
    end_s = time.monotonic() + seconds
    try:
        with workload:
            workload.wait_progress()
            nemesis.upgrade()
            for kind in rng.sample(KINDS, len(KINDS)):
                nemesis.inject(kind)
            while time.monotonic() < end_s:
                nemesis.inject(rng.choice(KINDS))
            for _ in range(ROUNDS_MAX):
                if missing_operations(workload.history):
                    nemesis.inject("pause_leader")
        workload.read_everything()
    finally:
        # The history of a run that broke off may show why.
        verdict = judge(checker, workload.history, file)
        print(f"{len(verdict.accepted)} objects accepted, rejected: {verdict.rejected or 'none'}", flush=True)
    assert not verdict.rejected, f"not linearizable: see {file} and the pictures beside it"
    assert verdict.is_linearizable, f"the checker ran out of time on {verdict.undecided} in {file}"
    missing = missing_operations(workload.history)
    assert not missing, f"the run never had: {', '.join(missing)}"
    print(f"faults: {_listed(nemesis.counts)}")
    print(f"operations: {_listed(Counter(f'{one.kind} {one.outcome}' for one in workload.history))}")
    logs = fleet.logs()
    print(f"leaders: {logs.count('became_leader')}, snapshots installed: {logs.count('installed')}")
    checked = sum(one.outcome != "refused" for one in workload.history)
    print(f"linearizable: {checked:,} operations under {nemesis.counts.total()} faults", flush=True)


def check_local_reads(fleet: SecuredFleet, checker: Path, seed: int) -> None:
    """Cut off a leader that answers local reads, until the checker has rejected both a key and a series."""
    has_stale_key = has_stale_series = False
    for number in range(ROUNDS_MAX):
        name = f"local{number}"
        with Workload(fleet, name, seed, reading_pb2.CONSISTENCY_LOCAL) as workload:
            Nemesis(workload, random.Random(seed + number)).inject("isolate_leader")
        verdict = judge(checker, workload.history, fleet.folder / f"{name}.jsonl")
        assert not verdict.undecided, f"the checker ran out of time on {verdict.undecided}"
        # Otherwise a rejection would not show that the checker notices a stale read.
        writes = [one for one in workload.history if one.kind not in READS]
        control = judge(checker, writes, fleet.folder / f"{name}-writes.jsonl")
        assert control.is_linearizable, f"the writes alone are not accepted: {control}"
        has_stale_key |= any(one.startswith(KEYS) for one in verdict.rejected)
        has_stale_series |= any(one.startswith(SERIES) for one in verdict.rejected)
        if has_stale_key and has_stale_series:
            print(f"local reads are rejected, as they must be: {', '.join(verdict.rejected)}", flush=True)
            return
    raise AssertionError(f"local reads of keys or series passed {ROUNDS_MAX} partitions: the check is blind")


def main() -> int:
    options = _options()
    if INSIDE not in os.environ:
        sandbox, reason = find_sandbox()
        if not sandbox:
            print(f"cannot run here: needs network namespaces ({' '.join(reason.split())})")
            return 77
        os.environ[INSIDE] = "1"
        os.execvp(sandbox[0], [*sandbox, sys.executable, "-m", __package__, *sys.argv[1:]])
    folder = (options.folder or Path(tempfile.mkdtemp(prefix="raftberry-linearizable-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    print(
        f"seed {options.seed}, from release {options.release.name}, histories and logs in {folder}",
        flush=True,
    )
    with (
        closing(NamespaceNetwork(NAMES, random.Random(options.seed))) as network,
        SecuredFleet(folder, network, program_in(options.release)) as fleet,
    ):
        fleet.form()
        check_linearizable_reads(fleet, options.checker, options.seed, options.minutes * 60)
        check_local_reads(fleet, options.checker, options.seed)
        fleet.wait_equal_state()
        assert "Traceback" not in fleet.logs(), f"a node's log in {folder} has a traceback"
        fleet.nodes[0].checkpoint()
        assert stored_level(fleet.nodes[0]) == features.LEVEL, "the upgrade did not raise the feature level"
    if options.folder is None:
        shutil.rmtree(folder)
    return 0


def _listed(counts: Counter[str]) -> str:
    return ", ".join(f"{name} {count}" for name, count in sorted(counts.items()))


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="script/check linearizable", description=__doc__)
    parser.add_argument("--checker", type=Path, required=True, help="the program built from checker/")
    parser.add_argument("--release", type=Path, required=True, help="a release's source tree, set up")
    parser.add_argument(
        "--minutes", type=float, default=10.0, help="of faults; each kind comes at least once"
    )
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--folder", type=Path, help="for histories, logs and data; must be empty")
    options = parser.parse_args()
    if options.folder and options.folder.exists() and any(options.folder.iterdir()):
        parser.error(f"{options.folder} is not empty")
    return options


if __name__ == "__main__":
    sys.exit(main())
