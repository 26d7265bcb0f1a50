"""Runs tests on a copy of the working tree, in forks of this process, which has imported the libraries."""

from __future__ import annotations

import gc
import importlib
import importlib.util
import multiprocessing
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import groupby, islice
from pathlib import Path

import hypothesis
import psutil
import pytest

from tests.mutation.mutants import Mutant, mutate

LIBRARIES = (
    "click", "cryptography.x509", "google.protobuf.json_format", "grpc.aio", "httpx", "hypothesis.stateful", "lmdb",
    "msgspec", "numpy", "paho.mqtt.client", "prometheus_client", "pysyncobj", "rich.console", "rich.table",
    "starlette.applications", "uvicorn", "uvloop",
)  # fmt: skip
PYTEST_OPTIONS = ("-q", "--tb=no", "-p", "no:cacheprovider", "-p", "no:doctest", "-m", "not long")
MEMORY_BYTES_MAX = 4 << 30
COLLECTION_S_MAX = 300


def file_of(test: str) -> str:
    return test.partition("::")[0]


def import_libraries() -> None:
    for library in LIBRARIES:
        importlib.import_module(library)
    gc.freeze()


class Sandbox:
    """The copy. Mutants are written into its files, so the node processes of a test have them too."""

    def __init__(self, original: Path, root: Path) -> None:
        self.original = original
        self.root = root
        # Some tests read the history and the list of files.
        if not root.exists():
            _git(original, "clone", "--quiet", "--shared", "--no-checkout", ".", root)
        for name in (".venv", "node_modules", "generated"):
            if (original / name).exists() and not (root / name).exists():
                (root / name).symlink_to(original / name)
                with (root / ".git/info/exclude").open("a") as excluded:
                    print(f"/{name}", file=excluded)
        listed = _git(original, "ls-files", "--cached", "--others", "--exclude-standard").splitlines()
        self.paths = sorted(path for path in listed if (original / path).is_file())
        for path in set(_git(root, "ls-files").splitlines()) - set(self.paths):
            (root / path).unlink(missing_ok=True)
        for path in self.paths:
            content = (original / path).read_bytes()
            if not (root / path).exists() or self.read(path) != content:
                self._write(path, content)
            shutil.copymode(original / path, root / path)
        _git(root, "add", "--all")
        self.digest = _git(root, "write-tree").strip()

    def read(self, path: str) -> bytes:
        return (self.root / path).read_bytes()

    def _write(self, path: str, content: bytes) -> None:
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
        # Python takes a source of the same size and second for unchanged.
        Path(importlib.util.cache_from_source(file)).unlink(missing_ok=True)

    @contextmanager
    def mutated(self, mutants: Sequence[Mutant]) -> Iterator[None]:
        sources = {mutant.path: self.read(mutant.path) for mutant in mutants}
        try:
            for path, source in sources.items():
                self._write(path, mutate(source, [mutant for mutant in mutants if mutant.path == path]))
            yield
        finally:
            for path, source in sources.items():
                self._write(path, source)

    @contextmanager
    def forked(self, work: Callable) -> Iterator[multiprocessing.connection.Connection]:
        """Call `work(send)` in a fork inside the copy. Afterwards, end the fork and all that it has started."""
        ours, theirs = multiprocessing.Pipe()
        with tempfile.TemporaryDirectory(dir="/var/tmp", ignore_cleanup_errors=True) as temporary:
            pid = os.fork()
            if pid == 0:
                try:
                    ours.close()
                    self._enter(temporary)
                    work(theirs.send)
                    # While the fork lives, its descendants can be found.
                    theirs.poll(None)
                except BaseException:  # noqa: BLE001
                    traceback.print_exc()
                finally:
                    os._exit(1)
            theirs.close()
            try:
                yield ours
            finally:
                fork = psutil.Process(pid)
                for process in (fork, *fork.children(recursive=True)):
                    with suppress(psutil.NoSuchProcess):
                        process.kill()
                # The group has the orphans of a fork that crashed.
                with suppress(ProcessLookupError):
                    os.killpg(pid, 9)
                os.waitpid(pid, 0)
                ours.close()

    def _enter(self, temporary: str) -> None:
        os.setsid()
        os.chdir(self.root)
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
        log = os.open(self.root.with_suffix(".log"), os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
        os.dup2(log, 1)
        os.dup2(log, 2)
        folders = [str(self.root), str(self.root / "generated"), str(self.root / "clients/python")]
        sys.path[:] = [*folders, *(folder for folder in sys.path if folder != str(self.original))]
        os.environ["PYTHONPATH"] = os.pathsep.join(folders)
        tempfile.tempdir = os.environ["TMPDIR"] = temporary
        for name in [name for name in sys.modules if name.partition(".")[0] == "tests"]:
            del sys.modules[name]

    def first_failure(self, mutants: Sequence[Mutant], limits_s: Mapping[str, float]) -> str | None:
        """Run the tests in their order. Return the first that fails, crashes or exceeds its time limit."""
        tests = list(limits_s)
        with self.mutated(mutants), self.forked(lambda send: _run(tests, send)) as events:
            current, limit_s = tests[0], COLLECTION_S_MAX
            with suppress(EOFError):
                while events.poll(limit_s):
                    event, current = events.recv()
                    if event in ("failed", "passed all"):
                        break
                    limit_s = limits_s[current] if event == "running" else COLLECTION_S_MAX
            return current


def _git(folder, *arguments):
    command = ["git", "-c", "core.quotePath=off", *arguments]
    return subprocess.run(command, cwd=folder, check=True, stdout=subprocess.PIPE, text=True).stdout


def _run(tests, send):
    """Collect a file, then two, then four: most mutants die in the first, and collecting costs more than that."""
    by_file = (list(group) for _, group in groupby(tests, file_of))
    count = 1
    while batch := [test for group in islice(by_file, count) for test in group]:
        send(("collecting", batch[0]))
        status = pytest.main([*PYTEST_OPTIONS, *dict.fromkeys(map(file_of, batch))], [_Reporter(batch, send)])
        if status not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
            send(("failed", batch[0]))
            return
        count *= 2
    send(("passed all", None))


class _Reporter:
    """The plugin that selects and orders the tests, and tells the parent which one runs."""

    def __init__(self, tests, send):
        self._tests = tests
        self._send = send
        self._has_failed = False

    def pytest_sessionstart(self):
        # Shrinking a failing example can take minutes.
        phases = (hypothesis.Phase.explicit, hypothesis.Phase.generate)
        hypothesis.settings.register_profile("mutation", hypothesis.settings(), phases=phases)
        hypothesis.settings.load_profile("mutation")

    def pytest_collectreport(self, report):
        if report.failed:
            self._send(
                ("failed", next((t for t in self._tests if t.startswith(report.nodeid)), self._tests[0]))
            )

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        collected = {item.nodeid: item for item in items}
        items[:] = [collected[test] for test in self._tests if test in collected]

    def pytest_runtest_logstart(self, nodeid):
        self._send(("running", nodeid))

    def pytest_runtest_logreport(self, report):
        self._has_failed |= report.failed

    def pytest_runtest_logfinish(self, nodeid):
        self._send(("failed" if self._has_failed else "collecting", nodeid))
