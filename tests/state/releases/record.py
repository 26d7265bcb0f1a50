"""Compares this tree's state machine with that of a release, and records the release's answers.

`python -m tests.state.releases.record TREE [FOLDER]` gives random histories to the version in another source tree,
which has been set up. This tree must answer alike, and each version must go on from the other's stores.
script/check upgrade runs it. FOLDER keeps a few histories with the answers and stores of that version, as
tests/data/releases does for test_releases.py.
"""

from __future__ import annotations

import json
import runpy
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from appliance import features
from tests.state.releases import recordings, replay
from tests.state.releases.fleets import fleet_history
from tests.state.releases.histories import after_upgrade, new_cluster_history, random_history, subjects_of
from tests.state.releases.recordings import levels_before, save
from tests.state.releases.subjects import subject_history

SEED_COUNT = 20
RECORDED_COUNT = 2
RECORDED_FLEET_COUNT = 6
YOUNG_COUNT = 20


def check_lines(found: list[str | None], expected: list[str | None]) -> None:
    """Compare the lines of two replays. The first may have begun with a store, but not after the last line."""
    first = next(number for number, line in enumerate(found) if line)
    for line, expected_line in zip(found[first:], expected[first:], strict=True):
        assert line == expected_line, f"{line}\ninstead of\n{expected_line}"


def _replay_in(tree: Path, jobs: list[tuple[object, ...]], function: str = "replay") -> list:
    done = subprocess.run(
        [tree / ".venv/bin/python", "-BP", replay.__file__, function],
        env={"PYTHONPATH": f"{tree}:{tree}/generated"},
        input=json.dumps(jobs).encode(),
        stdout=subprocess.PIPE,
        check=True,
    )
    return json.loads(done.stdout)


def compare_random(
    tree: Path, level: int, folder: Path | None, kind: str, history_of: Callable[[int, int], list[str]]
) -> None:
    recorded = []
    for seed in range(RECORDED_COUNT if folder else SEED_COUNT):
        print(f"level {level}, seed {seed}", end="\r", flush=True)
        history = history_of(level, seed)
        ours = replay.replay(history)
        theirs, *from_ours = _replay_in(tree, [(history,), *((history, store) for store in ours["stores"])])
        for other in (ours, *from_ours, *(replay.replay(history, store) for store in theirs["stores"])):
            check_lines(other["lines"], theirs["lines"])
        recorded.append({"history": history, **theirs})
    print(f"level {level}: the same answers to {len(recorded)} histories, also from each other's stores")
    save(folder, level, kind, recorded)


def compare_subjects(tree: Path, level: int, folder: Path | None) -> None:
    histories = {
        f"{name}-{seed}": subject_history(subject, level, seed)
        for name, subject in subjects_of(level).items()
        for seed in range(RECORDED_COUNT if folder else SEED_COUNT)
    }
    jobs = [(history,) for history in histories.values()]
    answers = _replay_in(tree, jobs, "replay_subject")
    recorded = dict(zip(histories, zip(histories.values(), answers, strict=True), strict=True))
    for history, lines in recorded.values():
        check_lines(replay.replay_subject(history), lines)
    print(f"level {level}: the same answers to {len(recorded)} histories of single subjects")
    save(folder, level, "subjects", recorded)
    stores = dict(zip(histories, _replay_in(tree, jobs, "subject_stores"), strict=True))
    for name, pair in stores.items():
        assert all(replay.hash_of_subject_store(store) == store["hash"] for store in pair), name
    print(f"level {level}: the same hashes from their stores")
    save(folder, level, "stores", stores)


def compare_fleets(tree: Path, level: int, folder: Path | None) -> None:
    histories = [fleet_history(level, seed) for seed in range(RECORDED_FLEET_COUNT if folder else SEED_COUNT)]
    answers = _replay_in(tree, [(history,) for history in histories], "replay_fleet")
    recorded = list(zip(histories, answers, strict=True))
    for history, lines in recorded:
        check_lines(replay.replay_fleet(history), lines)
    print(f"level {level}: the same answers to {len(recorded)} histories of many sensors")
    save(folder, level, "fleets", recorded)


def compare_young(tree: Path, level: int, folder: Path | None) -> None:
    histories = [random_history(level, 2 * seed + 3, entry_count=35) for seed in range(YOUNG_COUNT)]
    answers = _replay_in(tree, [(history,) for history in histories])
    recorded = [{"history": history, **theirs} for history, theirs in zip(histories, answers, strict=True)]
    for theirs in recorded:
        check_lines(replay.replay(theirs["history"])["lines"], theirs["lines"])
    print(f"level {level}: the same answers to {len(recorded)} histories with many entries before the raise")
    save(folder, level, "young", recorded)


def upgrades(older_level: int, level: int) -> list[tuple[list[str], dict]]:
    """Return the stores of an older release, each with a history that goes on from it at `level`."""
    return [
        (after_upgrade(one["history"], store, level), store)
        for one in recordings.recorded(older_level)
        for store in one["stores"]
    ]


def compare_upgrades(tree: Path, level: int, folder: Path | None) -> None:
    recorded = {}
    for older_level in levels_before(level):
        jobs = upgrades(older_level, level)
        recorded[older_level] = [theirs["lines"] for theirs in _replay_in(tree, jobs)]
        for job, lines in zip(jobs, recorded[older_level], strict=True):
            check_lines(replay.replay(*job)["lines"], lines)
    print(f"level {level}: the same answers from the stores of {len(recorded)} older releases")
    save(folder, level, "upgrades", recorded)


def main(tree: Path, folder: Path | None = None) -> None:
    level = runpy.run_path(str(tree / "appliance/features.py"))["LEVEL"]
    if level < features.OLDEST:
        print(f"level {level}: not compared, because no node of it can be a peer")
        return
    compare_random(tree, level, folder, "level", random_history)
    compare_random(tree, level, folder, "new", new_cluster_history)
    compare_young(tree, level, folder)
    compare_upgrades(tree, level, folder)
    compare_subjects(tree, level, folder)
    compare_fleets(tree, level, folder)


if __name__ == "__main__":
    main(*(Path(argument).resolve() for argument in sys.argv[1:]))
