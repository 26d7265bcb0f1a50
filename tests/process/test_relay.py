"""The relay between the nodes of a drill, on real sockets: a cut link holds data, a mended one delivers it."""

from __future__ import annotations

import os
import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import suppress

import pytest

from appliance.host.relay import Relay, holder_of
from appliance.util.addresses import split_address

PATIENCE_S = 60.0
SILENCE_S = 0.3
"""How long the test checks that nothing passes a cut link. A slow machine cannot make this fail."""


@pytest.fixture
def echo() -> Iterator[int]:
    """Start a server that sends back what it receives, and yield its port."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            try:
                while True:
                    connection, _ = server.accept()
                    threading.Thread(target=answer, args=(connection,), daemon=True).start()
            except OSError:
                return

        def answer(connection: socket.socket) -> None:
            with connection:
                try:
                    while data := connection.recv(4096):
                        connection.sendall(data)
                except OSError:
                    return

        threading.Thread(target=serve, daemon=True).start()
        yield server.getsockname()[1]


@pytest.fixture
def relay() -> Iterator[Relay]:
    """Create a relay that takes every connection of this process for one from the node `one`."""
    made = Relay(lambda port: holder_of(port, {"one": os.getpid()}))
    yield made
    made.close()


def dial(relay: Relay, port: int) -> socket.socket:
    host, at = split_address(relay.listen("other", port), what="relay")
    return socket.create_connection((host, at), timeout=PATIENCE_S)


def test_a_cut_link_holds_data_and_delivers_it_when_mended(relay: Relay, echo: int) -> None:
    with dial(relay, echo) as client:
        client.sendall(b"before")
        assert client.recv(6) == b"before"
        relay.link("other", "one").is_cut = True
        client.sendall(b"during")
        client.settimeout(SILENCE_S)
        with pytest.raises(TimeoutError):
            client.recv(6)
        relay.mend()
        client.settimeout(PATIENCE_S)
        assert client.recv(6) == b"during"


def test_a_cut_link_does_not_affect_other_links(relay: Relay, echo: int) -> None:
    relay.link("other", "third").is_cut = True
    with dial(relay, echo) as client:
        client.sendall(b"through")
        assert client.recv(7) == b"through"


def test_a_connection_ends_if_its_target_does_not_listen(relay: Relay) -> None:
    with socket.socket() as taken:
        # The port is bound, so that no other process gets it, but does not listen, so that it refuses
        # connections.
        taken.bind(("127.0.0.1", 0))
        client = dial(relay, taken.getsockname()[1])
        with client:
            try:
                assert client.recv(1) == b""
            except ConnectionResetError:
                # A reset ends the connection too.
                pass


@pytest.mark.parametrize("resetting", ["client", "target"])
def test_a_reset_ends_the_connection_of_a_silent_other_side(relay: Relay, resetting: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, dial(relay, server.getsockname()[1]) as client:
        server.settimeout(PATIENCE_S)
        with server.accept()[0] as target:
            target.settimeout(PATIENCE_S)
            client.sendall(b"1")
            assert target.recv(1) == b"1"
            leaving, staying = (client, target) if resetting == "client" else (target, client)
            # With a linger time of zero, `close` sends a reset.
            leaving.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            leaving.close()
            with suppress(ConnectionResetError):
                assert staying.recv(1) == b""


def test_all_processes_are_searched_only_for_the_connection_of_a_child(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    family = {"parent": os.getppid(), "own": os.getpid()}
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as dialler,
    ):
        port = dialler.getsockname()[1]
        assert holder_of(port, {"parent": os.getppid()}) == "parent"
        monkeypatch.delattr("psutil.Process.children")
        assert holder_of(port, family) == "own"
