"""Knows the cost of each test and the lines that it runs, and orders the tests for a mutant by that.

The map only chooses the first tests of a mutant. One that is out of date costs time, and does not change the score.
"""

from __future__ import annotations

import json
import re
import time
import zlib
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import pytest

from tests.mutation.mutants import Mutant
from tests.mutation.sandbox import PYTEST_OPTIONS, Sandbox, file_of

TEST_FILE = re.compile(r"tests/(.*/)?test_[^/]*\.py|tests/scenarios/.*\.txt")
FILES_PER_FORK = 40
SLOW_S = 0.5
COLLECTION_S = 0.1
# Coverage does not see into node processes. So their tests are not run for the map, and get this cost.
PROCESS_TEST_S = 10.0


class CoverageMap:
    """Keeps a JSON file for each test file, and measures again when that changes."""

    def __init__(self, sandbox: Sandbox, folder: Path, sources: Sequence[str], tests: Sequence[str]) -> None:
        """Map the test files that are in one of the paths `tests`."""
        self._sandbox = sandbox
        self._folder = folder
        files = [path for path in sandbox.paths if TEST_FILE.fullmatch(path)]
        files = [file for file in files if any(map(Path(file).is_relative_to, tests))]
        if not files:
            raise SystemExit(f"script/mutate: there is no test in {', '.join(tests)}")
        missing = [file for file in files if not self._record_of(file).exists()]
        for start in range(0, len(missing), FILES_PER_FORK):
            print(f"measuring coverage: {len(missing) - start} test files to go", flush=True)
            self._measure(missing[start : start + FILES_PER_FORK], sources)
        self.seconds: dict[str, float] = {}
        # For each version of a source and each test: the lines that it runs, as the bits of a number.
        self._lines: dict[str, dict[str, int]] = defaultdict(dict)
        for file in files:
            for test, (seconds, lines) in json.loads(self._record_of(file).read_text()).items():
                self.seconds[test] = seconds
                for version, bits in lines.items():
                    self._lines[version][test] = int(bits, 16)

    def _version_of(self, path: str) -> str:
        return f"{path}.{zlib.crc32(self._sandbox.read(path)):08x}"

    def _record_of(self, file: str) -> Path:
        return self._folder / f"{self._version_of(file)}.json"

    def _measure(self, files: Sequence[str], sources: Sequence[str]) -> None:
        with self._sandbox.forked(partial(_run_with_coverage, files, sources)) as results:
            measured = results.recv()
        if measured is None:
            raise SystemExit(f"pytest could not run the tests: see {self._sandbox.root.with_suffix('.log')}")
        versions = {source: self._version_of(source) for source in sources}
        for file in files:
            record = {
                test: (seconds, {versions[source]: f"{bits:x}" for source, bits in lines.items()})
                for test, (seconds, lines) in measured.items()
                if file_of(test) == file
            }
            self._record_of(file).parent.mkdir(parents=True, exist_ok=True)
            write_json(self._record_of(file), record)

    def tests_for(self, mutant: Mutant, budget_s: float) -> list[str]:
        """List the tests that reach the mutant: the fast before the slow, and among those the nearest file first."""
        lines = self._lines.get(self._version_of(mutant.path), {})
        wanted = sum(1 << line for line in mutant.lines)
        # Code that runs at the import, or that has changed since the map was made, may matter to any test.
        is_mapped = bool(lines and wanted)
        tests = [test for test in self.seconds if not is_mapped or lines.get(test, 0) & wanted]

        # A test file is near if it shares words with the source's path, and runs much of the source.
        reached = defaultdict(int)
        for test, bits in lines.items():
            reached[file_of(test)] |= bits
        most = max((bits.bit_count() for bits in reached.values()), default=1)
        nearness = {
            file: len(_words(file) & _words(mutant.path)) + 4 * reached[file].bit_count() / most
            for file in set(map(file_of, tests))
        }
        tests.sort(key=lambda t: (-nearness[file_of(t)], file_of(t), self.seconds[t]))
        # Among all tests, the far and fast ones would leave no time for the near and slow.
        if is_mapped:
            tests.sort(key=lambda test: self.seconds[test] > SLOW_S)

        chosen, files = [], set()
        for test in tests:
            budget_s -= self.seconds[test] + COLLECTION_S * (file_of(test) not in files)
            if budget_s < 0:
                break
            chosen.append(test)
            files.add(file_of(test))
        return chosen


def write_json(path: Path, value: object) -> None:
    """Replace the file at once, so that an interrupted run leaves no half of it."""
    path.with_suffix(".new").write_text(json.dumps(value, indent=1))
    path.with_suffix(".new").replace(path)


def _words(path):
    return {word.rstrip("s") for word in re.split(r"[/_]", path.rpartition(".")[0])[1:]}


def _run_with_coverage(files, sources, send):
    import coverage  # noqa: PLC0415 - only script/mutate installs it

    tracer = coverage.Coverage(data_file=None, config_file=False, include=sources)
    measured = {}

    class Recorder:
        @pytest.hookimpl(trylast=True)
        def pytest_collection_modifyitems(self, items):
            measured.update({item.nodeid: (PROCESS_TEST_S, {}) for item in items})
            items[:] = [item for item in items if not item.get_closest_marker("process")]
            tracer.start()

        @pytest.hookimpl(wrapper=True)
        def pytest_runtest_protocol(self, item):
            tracer.switch_context(item.nodeid)
            began = time.process_time()
            result = yield
            measured[item.nodeid] = (round(time.process_time() - began, 3), defaultdict(int))
            return result

    status = pytest.main([*PYTEST_OPTIONS, "--timeout=900", *files], [Recorder()])
    tracer.stop()
    data = tracer.get_data()
    for source in sources:
        for line, tests in data.contexts_by_lineno(str(Path(source).resolve())).items():
            for test in filter(None, tests):
                measured[test][1][source] |= 1 << line
    has_run = status in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED, pytest.ExitCode.NO_TESTS_COLLECTED)
    send(measured if has_run else None)
