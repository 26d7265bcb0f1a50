"""The pytest hooks for all tests."""

from __future__ import annotations

import gc
import itertools
import os
import signal
import tempfile
from collections.abc import Generator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from appliance.host.filesystem import memory_below
from tests.progress import Progress

SLOW_FOLDERS = ("tests/simulation/", "tests/fuzz/")

GC_THRESHOLDS = (100_000, 20, 1_000)
"""Most tests end before the collector's first pass. With Python's own, it walks through each node several times."""

_TEST_NUMBERS = itertools.count()

# Debian 13 keeps /tmp in memory. Every node of the tests would report that, also to its alarm targets.
if memory_below(Path(tempfile.gettempdir())):
    tempfile.tempdir = os.environ["TMPDIR"] = "/var/tmp"

# Commands refuse local times on a machine without a zone, such as a minimal Debian.
if not Path("/etc/localtime").exists():
    os.environ.setdefault("TZ", "UTC")

settings.register_profile(
    "checks", derandomize=True, deadline=None, database=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("checks")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rewrite", action="store_true", help="write the output of scenarios into their files")
    parser.addoption(
        "--no-replay", action="store_true", help="do not replay the logs of the tests below state/"
    )
    parser.addoption("--progress", type=Path, help="with -n: count the tests that have ended in this file")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.progress and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Progress(config.option.progress.open("a")))
    # A shell's background jobs ignore SIGINT, and processes that tests interrupt would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # Otherwise the clients' calls and times would depend on whether this machine has a time server.
    import raftberry_client  # noqa: PLC0415 - `appliance` puts it on the path

    raftberry_client.is_clock_unsynchronized = lambda: False


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the folders that the quick tests do not even import, so that `script/test --slow` selects them."""
    for item in items:
        if item.nodeid.startswith(SLOW_FOLDERS):
            item.add_marker(pytest.mark.slow)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector from walking through all modules and tests again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(*GC_THRESHOLDS)
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol() -> Generator[None, object, object]:
    """Free a test's nodes in one pass over the young objects, while they are still in the processor's cache."""
    try:
        return (yield)
    finally:
        gc.collect(1)


@pytest.fixture(autouse=True)
def state_directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Give each test, and the programs that it starts, a place of its own for the SDK's default spools."""
    path = tmp_path_factory.getbasetemp() / f"state-{next(_TEST_NUMBERS)}"
    os.environ["STATE_DIRECTORY"] = str(path)
    return path
