"""Runs the first commands of a container's node: `join` if RAFTBERRY_JOIN is set, and `login`.

Invariant: a run changes nothing in a node that has joined or was opened, so the variable may stay set. It discards no
data. A node whose join has failed stays on loopback, and so does not pass for the owner's cluster.
"""

from __future__ import annotations

import os
import sys
import time
from itertools import pairwise
from typing import Final

from appliance.cli.common import note
from appliance.cli.main import EXIT_ERROR, EXIT_OK, EXIT_USAGE, run
from appliance.config.load import Config, load
from appliance.daemon.joining import read_intent
from appliance.errors import ConfigurationError, InvalidArgument, RaftberryError
from appliance.host.container import HOST_VARIABLE, own_command, published_host
from appliance.host.machine_id import primary_address
from appliance.node.access.tokens import INVITE_PREFIX, parse_invite
from appliance.rpc.methods import LIST_LOGINS
from appliance.security.keyring import Keyring
from appliance.storage.directory import REMOVED_FILE
from raftberry.v1 import login_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.endpoints import UNIX_PREFIX

JOIN_VARIABLE: Final = "RAFTBERRY_JOIN"
TIMEOUT_S: Final = 60
"""The --timeout of the commands, as long as the node gets for its start."""

PAUSE_S: Final = 1.0
"""The polling interval while waiting for a network address or for the owner."""


LOGIN: Final = f"`{own_command()} login` prints a link that logs a browser in"
REMOVED: Final = (
    "this node is out of its cluster and stands by; its log says why. A start gives up no data, so "
    f"{JOIN_VARIABLE} does not help. Save what no member has with `{own_command()} backup --local FILE`, and then "
    f"type `{own_command()} join HOST INVITE --discard-data`. `{own_command()} import FILE` adds the readings"
)


def host_and_invite(line: str) -> tuple[str, str]:
    """Extract host and invite from RAFTBERRY_JOIN, which may hold a whole `join` command. Raises ConfigurationError."""
    words = [word.strip("'\"") for word in line.split()]
    for host, invite in pairwise(words):
        if invite.startswith(INVITE_PREFIX) and not host.startswith("-"):
            try:
                parse_invite(invite)
            except InvalidArgument as error:
                raise ConfigurationError(f"{JOIN_VARIABLE}: {error.description}") from error
            return host, invite
    raise ConfigurationError(f"{JOIN_VARIABLE} is not HOST INVITE, as `raftberry invite` prints them")


def run_first_commands(config: Config, join_line: str) -> int:
    """Join the cluster of `join_line` if there is one, and print a login link if the cluster has no owner yet.

    Return the exit status. Raises RaftberryError.
    """
    endpoint = f"{UNIX_PREFIX}{config.client.socket}"
    connection_flags = ("--endpoint", endpoint, "--timeout", f"{TIMEOUT_S}s")
    keyring = Keyring(config.data)
    if not keyring.advertised_host:
        _await_network()
    if join_line and not _is_removed(config):
        host, invite = host_and_invite(join_line)
        is_member = keyring.authority and keyring.authority.fingerprint.startswith(
            parse_invite(invite).fingerprint
        )
        if not is_member and (status := run(["join", host, invite, "--wait", "100y", *connection_flags])):
            note(
                f"this node has not joined: correct or remove {JOIN_VARIABLE}, and create the container again"
            )
            # A node that is open was in use before, as after a restore.
            return EXIT_OK if keyring.advertised_host else status
    is_open = bool(Keyring(config.data).advertised_host)
    if _is_removed(config) or read_intent(config.data) or (is_open and not _lacks_owner(endpoint)):
        # A node that was removed while it was off learns of that while it is asked for its logins.
        is_removed = _is_removed(config)
        note(REMOVED if is_removed else LOGIN)
        return EXIT_ERROR if is_removed else EXIT_OK
    status = run(["login", "--yes", *connection_flags])
    note(f"later, {LOGIN}")
    return EXIT_OK if is_open else status


def await_owner(config: Config) -> None:
    """Block until the owner has joined or opened the node by hand. It runs after the first commands have failed."""
    while _is_removed(config) or not Keyring(config.data).advertised_host:
        time.sleep(PAUSE_S)


def _is_removed(config: Config) -> bool:
    return (config.data / REMOVED_FILE).exists()


def _await_network() -> None:
    if published_host():
        return
    while not primary_address():
        time.sleep(PAUSE_S)
    note(
        f"this container's address is {primary_address()}. If other machines cannot reach that, as on a bridge "
        f"network, set {HOST_VARIABLE} to the address of its host"
    )


def _lacks_owner(endpoint: str) -> bool:
    """Return whether the cluster certainly has no owner's login.

    Only then is a login link printed, because logs are kept, and read by others.
    """
    try:
        with Connection([endpoint], timeout_s=TIMEOUT_S, waits_for_node=True) as connection:
            listed = connection.call(LIST_LOGINS, login_pb2.ListLoginsRequest())
    except RaftberryError:
        return False
    return all(login.read_only for login in listed.logins)


def main() -> int:
    try:
        config = load(path=None, environment=os.environ, flags={})
        if sys.argv[1:] == ["await-owner"]:
            await_owner(config)
            return EXIT_OK
        return run_first_commands(config, os.environ.get(JOIN_VARIABLE, "").strip())
    except RaftberryError as error:
        note(str(error))
        return EXIT_USAGE


if __name__ == "__main__":
    sys.exit(main())
