"""Fixtures of the process tests. Every test in this folder gets the mark `process`."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.process.support.alarm_steps import IS_COMPLETE
from tests.process.support.forks import FORKS
from tests.process.support.nodes import STEADY, Cluster, Node
from tests.process.support.webhooks import Receiver

FOLDER = Path(__file__).resolve().parent


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if FOLDER in item.path.parents:
            item.add_marker(pytest.mark.process)
            # The timeout only ends a hang. A long test takes minutes even on an idle machine.
            is_long = IS_COMPLETE or item.get_closest_marker("long")
            item.add_marker(pytest.mark.timeout(4_200 if is_long else 600))


@pytest.fixture(scope="session", autouse=True)
def fork_servers() -> Iterator[None]:
    with FORKS.opened():
        yield


@pytest.fixture
def make_cluster(tmp_path: Path) -> Iterator[Callable[..., Cluster]]:
    """Return a function that makes a Cluster with these options. Its processes end with the test."""
    numbers = itertools.count()
    with ExitStack() as made:
        yield lambda **options: made.enter_context(Cluster(tmp_path / f"c{next(numbers)}", **options))


@pytest.fixture
def start_cluster(make_cluster: Callable[..., Cluster]) -> Callable[..., Cluster]:
    """Return a function that also starts the cluster, and waits until each node serves."""

    def start(**options: object) -> Cluster:
        cluster = make_cluster(**options)
        cluster.start()
        return cluster

    return start


@pytest.fixture
def cluster(start_cluster: Callable[..., Cluster]) -> Cluster:
    return start_cluster()


@pytest.fixture
def node(start_cluster: Callable[..., Cluster]) -> Node:
    return start_cluster(size=1).nodes[0]


@pytest.fixture
def secured_node(start_cluster: Callable[..., Cluster]) -> Node:
    return start_cluster(size=1, secured=True).nodes[0]


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with Receiver() as one:
        yield one


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Start three nodes for the tests of a module that neither kill nor restart them. Their leader stays."""
    with Cluster(tmp_path_factory.mktemp("shared"), settings=STEADY) as three:
        three.start()
        yield three
