"""Fixtures that the tests of the clients share."""

import pytest

import raftberry_client as base
from tests.cli.served_node import served_cluster


@pytest.fixture
def node(monkeypatch):
    monkeypatch.setattr(base.hooks, "_close_on_signals", lambda: None)
    with served_cluster(1) as (served,):
        yield served
