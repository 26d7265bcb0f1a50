"""Which nodes a program reaches that names none."""

import socket
from contextlib import ExitStack

import pytest

from raftberry_grpc import endpoints
from raftberry_grpc.endpoints import addresses_of, default_endpoint, dev_socket_linked


@pytest.fixture
def home(tmp_path_factory, monkeypatch):
    folder = tmp_path_factory.mktemp("h")
    monkeypatch.setenv("HOME", str(folder))
    monkeypatch.setattr(endpoints, "LOCAL_SOCKET", folder / "service")
    return folder


@pytest.fixture
def listeners(home):
    """The sockets of a running `dev`."""
    with ExitStack() as stack:
        made = [stack.enter_context(socket.socket(socket.AF_UNIX)) for _ in range(3)]
        for number, listener in enumerate(made, start=1):
            (home / f"node-{number}").mkdir()
            listener.bind(f"{home}/node-{number}/s")
            listener.listen()
        stack.enter_context(dev_socket_linked(home / "node-1/s"))
        yield made


def test_the_default_stands_for_the_living_nodes_of_dev(home, listeners):
    others = [f"unix:{home}/node-2/s", f"unix:{home}/node-3/s"]
    assert addresses_of(default_endpoint()) == [f"unix:{home}/.local/state/raftberry/dev.sock", *others]
    listeners[0].close()
    assert addresses_of(default_endpoint()) == others


def test_a_named_socket_stands_for_one_node(home, listeners):
    named = f"unix:{home}/.local/state/raftberry/dev.sock"
    assert addresses_of(named) == [named]


def test_a_program_of_a_stopped_service_does_not_move_to_a_dev_cluster(home, listeners):
    (home / "service").touch()
    chosen = default_endpoint()
    (home / "service").unlink()
    assert addresses_of(chosen) == [f"unix:{home}/service"]


def test_a_program_of_an_ended_dev_cluster_does_not_move_to_the_service(home, listeners):
    chosen = default_endpoint()
    for listener in listeners:
        listener.close()
    (home / "service").touch()
    assert addresses_of(chosen) == [chosen]
