"""Coverage-guided fuzzing of the targets with atheris: `python -m tests.fuzz.guided FOLDER SECONDS TARGET...`.

Only script/check fuzz installs atheris. A failure ends the run of its target, and leaves the input in FOLDER/TARGET.
"""

from __future__ import annotations

import os
import re
import sys
import warnings
from pathlib import Path
from typing import NoReturn

import atheris  # type: ignore[import-not-found]

with atheris.instrument_imports(include=["appliance"]):
    from tests.fuzz.targets import TARGETS


def fuzz(name: str, seconds: str, folder: Path, log: Path) -> NoReturn:
    """Fuzz one target, and end the process."""
    with log.open("wb") as file:
        os.dup2(file.fileno(), 1)
        os.dup2(file.fileno(), 2)
    corpus = folder / "corpus"
    corpus.mkdir(parents=True, exist_ok=True)
    target = TARGETS[name]
    for number, seed in enumerate((*target.seeds, *target.words)):
        (corpus / f"seed-{number}").write_bytes(seed)
    warnings.simplefilter("ignore")

    def run(data: bytes) -> None:
        try:
            target.run(data)
        except target.answers:
            pass

    arguments = [
        sys.argv[0], f"-max_total_time={seconds}", f"-artifact_prefix={folder}/find-", "-print_final_stats=1",
        "-max_len=40000", "-timeout=20", "-rss_limit_mb=2048", "-verbosity=0", str(corpus),
    ]  # fmt: skip
    atheris.Setup(arguments, run)
    atheris.Fuzz()
    sys.exit()


def main(folder: Path, seconds: str, names: list[str]) -> int:
    folder.mkdir(parents=True, exist_ok=True)
    status = 0
    for name in names:
        log = folder / f"{name}.log"
        # Instrumenting the imports takes longer than a short run, so the targets share it.
        # A child of multiprocessing would skip the exit handler in which libFuzzer saves the failing input.
        if not (child := os.fork()):
            fuzz(name, seconds, folder / name, log)
        verdict = "no find"
        if os.waitpid(child, 0)[1]:
            verdict, status = f"FIND, see {log}", 1
        found = re.search(r"number_of_executed_units: *(\d+)", log.read_text(errors="replace"))
        executions = found[1] if found else "?"
        print(f"fuzz: {name:20} {executions:>10} executions in {seconds} s: {verdict}", flush=True)
    return status


if __name__ == "__main__":
    raise SystemExit(main(Path(sys.argv[1]), sys.argv[2], sys.argv[3:]))
