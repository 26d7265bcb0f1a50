"""Fixtures of the process tests. Every test in this folder gets the mark `process`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.process.support.alarm_steps import IS_COMPLETE, Sensors
from tests.process.support.forks import FORKS
from tests.process.support.nodes import Cluster
from tests.process.support.webhooks import Receiver

FOLDER = Path(__file__).resolve().parent


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if FOLDER in item.path.parents:
            item.add_marker(pytest.mark.process)
            item.add_marker(pytest.mark.timeout(4_200 if IS_COMPLETE else 600))


@pytest.fixture(scope="session", autouse=True)
def fork_servers() -> Iterator[None]:
    with FORKS.opened():
        yield


@pytest.fixture
def make_cluster(tmp_path: Path) -> Iterator[Callable[..., Cluster]]:
    """Return a function that makes clusters. Their processes end with the test, even if it fails."""
    made: list[Cluster] = []

    def make(*, size: int = 3) -> Cluster:
        made.append(Cluster(tmp_path / f"cluster-{len(made)}", size=size))
        return made[-1]

    yield make
    for cluster in made:
        cluster.close()


@pytest.fixture
def cluster(make_cluster: Callable[..., Cluster]) -> Cluster:
    """Start three nodes and wait until they serve."""
    three = make_cluster()
    three.start()
    return three


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with Receiver() as one:
        yield one


@pytest.fixture
def sensors(cluster: Cluster) -> Iterator[Sensors]:
    with closing(Sensors(cluster)) as made:
        yield made


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Start three nodes for the tests of a module that neither kill nor restart them."""
    with Cluster(tmp_path_factory.mktemp("shared")) as three:
        three.start()
        yield three
