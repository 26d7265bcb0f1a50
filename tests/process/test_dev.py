"""`raftberry dev` on its default ports, which are free in a network namespace."""

import json
import os
import signal
import socket
import struct

import pytest

from appliance.cli.connecting import default_endpoint
from raftberry_grpc import Client
from tests.process.support.network import in_network
from tests.process.support.nodes import Command, raftberry, wait_for


@in_network
def test_the_owners_commands_find_the_cluster_for_as_long_as_it_runs(tmp_path):
    os.environ["HOME"] = str(tmp_path)
    with Command("dev", "--nodes", "1", "--data", str(tmp_path / "a")) as dev:
        wait_for("the node", lambda: raftberry("status", status=None).returncode == 0)
        assert "\nhttp://127.0.0.1:7442/#login=" in raftberry("login").stdout
        raftberry("alarm", "target", "set", "phone", "http://127.0.0.1:9/house")

        second = raftberry("dev", "--data", str(tmp_path / "b"), status=None)
        assert second.returncode != 0
        assert "node-1 cannot listen on 127.0.0.1:7440: Address already in use" in second.stderr
        assert not (tmp_path / "b").exists()
        assert "phone" in raftberry("alarm", "target", "list").stdout

        dev.process.send_signal(signal.SIGKILL)
        wait_for("the port as the default", lambda: default_endpoint() == "127.0.0.1:7440")
        assert (tmp_path / ".local/state/raftberry/dev.sock").exists()


@pytest.mark.long
@in_network
def test_commands_and_the_sdk_go_on_while_the_first_node_is_paused(tmp_path):
    os.environ["HOME"] = str(tmp_path)
    # The client is older than the cluster.
    with Client() as client, Command("dev", "--data", str(tmp_path / "a")):
        wait_for("node-1 to lead", lambda: raftberry("transfer", "node-1", status=None).returncode == 0)
        client.write("pump", {"bar": 1})
        assert client.flush(120)
        os.kill(process_at(tmp_path / "a/node-1/raftberry.sock"), signal.SIGSTOP)

        client.write("pump", {"bar": 2})
        assert client.flush(120)
        raftberry("write", "pump", "bar", "3", "--timeout", "2m")
        found = json.loads(raftberry("query", "pump", "bar", "-o", "json", "--timeout", "2m").stdout)
        assert [row["value"] for row in found] == [1, 2, 3]
        wait_for("a status with a majority", lambda: raftberry("status", status=None).returncode == 0)


def process_at(path):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(path))
        return struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]
