"""The join of a stopped node. Its intent is written before it starts, so it never serves its old cluster again."""

from __future__ import annotations

from pathlib import Path

import click
from click.core import ParameterSource
from msgspec.structs import asdict, replace

from appliance.cli.cluster.own_service import service_config
from appliance.daemon.joining import endpoint_of, new_intent, read_intent, write_intent
from appliance.host import service
from appliance.node.access.tokens import parse_invite
from appliance.node.recovery.restoring import give, owner_of
from appliance.security.keyring import SECURITY_DIRECTORY, Keyring
from appliance.storage.directory import finish_restore, kept_from_others
from appliance.storage.identity import stored_name
from appliance.times.clock import system_random
from appliance.util.addresses import DEFAULT_PORTS, check_host
from raftberry.v1 import local_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.endpoints import UNIX_PREFIX


def asks_own_service() -> bool:
    """Return whether the running command was given no endpoint."""
    return click.get_current_context().get_parameter_source("endpoints") is ParameterSource.DEFAULT


def stopped_directory(connection: Connection) -> Path | None:
    """Return the data directory of a silent node that was open to the network, if this user can read it.

    The node is this machine's service, or the connection names a socket in its directory.
    """
    endpoint = None if asks_own_service() else connection.endpoints[0]
    if endpoint is None and not service.is_running():
        data = service_config().data
    elif endpoint is not None and endpoint.startswith(UNIX_PREFIX):
        data = Path(endpoint.removeprefix(UNIX_PREFIX)).parent
    else:
        return None
    return data if stored_name(data) and Keyring(data).advertised_host else None


def store_join(data: Path, request: local_pb2.StartJoinRequest) -> None:
    """Write or correct the intent of a join that sets the data aside. Raises DataDirectoryRefused if a node runs."""
    host, port = endpoint_of(request.host, DEFAULT_PORTS["client"])
    if request.invite:
        parse_invite(request.invite)
    if request.advertised_host:
        check_host(request.advertised_host, what="--advertise")
    finish_restore(data)
    with kept_from_others(data):
        intent = read_intent(data)
        if intent is not None and intent.answer:
            return
        if intent is None or intent.is_rebuild:
            intent = replace(
                new_intent(system_random(), stored_name(data), Keyring(data).advertised_host),
                displaced=None if intent is None else asdict(intent),
            )
        intent = intent.corrected(
            host=host, port=port, invite=request.invite, advertised_host=request.advertised_host
        )
        write_intent(data, replace(intent, keeps_data=True, stays_out=True))
        give(data / SECURITY_DIRECTORY, owner_of(data))
