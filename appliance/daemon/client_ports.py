"""The parts of the clients' gRPC servers that a running node and a node in standby share. Loop thread."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from appliance.api.calls import Service, refusing
from appliance.api.credentials import Credentials, server_credentials
from appliance.api.server import UNIX_PREFIX, ClientServer
from appliance.api.services import join, local, logins
from appliance.api.services.address import AddressService
from appliance.api.services.backups import BackupService
from appliance.api.services.cluster import AskPeers
from appliance.api.services.forwarding import AutoForwardService
from appliance.config.load import Config
from appliance.daemon.admission import MemberAdmission
from appliance.daemon.backups.keeper import BackupKeeper
from appliance.daemon.dashboard_link import find_dashboard
from appliance.daemon.lifecycle import Lifecycle
from appliance.daemon.port_security import Trust, socket_path
from appliance.daemon.shared_address import address_service
from appliance.node.access.lock_tokens import LockTokens
from appliance.node.access.logins import Logins
from appliance.node.access.tokens import NO_FINGERPRINT
from appliance.node.runtime import Node
from appliance.node.standby import StandbyNode
from appliance.replication.core import NodeCore

LOCAL_GRACE_S = 1.0
"""The grace period at a stop. `invite` and `join` end the serving phase, and their responses must still leave."""


def client_credentials(trust: Trust | None) -> Credentials | None:
    """Return the TLS credentials of the client port, or None if it is plaintext."""
    return server_credentials(lambda: trust.keyring.material) if trust and trust.is_secured else None


def lock_tokens(trust: Trust, core: NodeCore) -> LockTokens | None:
    """Return the issuer and verifier of the tokens of locks, or None if they would travel in plain text."""

    def secret() -> bytes:
        authority = trust.keyring.authority
        return authority.derive_secret("raftberry lock tokens 1") if authority else b""

    if not trust.is_secured:
        return None
    return LockTokens(secret, lambda: core.state.configuration, core.me.member_id, core.cluster_clock)


def make_local_server(
    lifecycle: Lifecycle,
    config: Config,
    node: Node | StandbyNode,
    admission: MemberAdmission | None = None,
    ask_peers: AskPeers | None = None,
    backups: BackupKeeper | None = None,
) -> ClientServer:
    """Build the gRPC server of the local Unix socket, which root and the service's group use without a token.

    The web port calls its handlers for an owner's dashboard.
    """
    serving, parts = lifecycle.serving, lifecycle.parts
    tokens = lock_tokens(serving.trust, parts.core) if serving and parts else None
    authority_pem = serving.trust.authority_pem() if serving else b""
    services: list[Service] = [local.LocalService(lifecycle, node, tokens, authority_pem)]
    if admission is not None:
        services.append(join.JoinService(admission))
    if isinstance(node, Node):
        assert lifecycle.serving is not None
        assert lifecycle.parts is not None
        assert backups is not None
        services.append(BackupService(node, backups))
        services.append(AutoForwardService(node, ask_peers))
        services.append(address_service(config, node))
        dashboard = partial(find_dashboard, lifecycle.serving, node, lifecycle.parts.name_clash)
        services.append(logins.LoginService(Logins(node, node.cluster_clock), dashboard))
    else:
        refused = (BackupService, AutoForwardService, AddressService, logins.LoginService)
        services += (refusing(service, node.refuse) for service in refused)
    fingerprint = lifecycle.serving.trust.fingerprint if lifecycle.serving else NO_FINGERPRINT
    return ClientServer(
        node,
        f"{UNIX_PREFIX}{config.client.socket}",
        fingerprint=fingerprint,
        inviter=admission,
        extras=services,
        ask_peers=ask_peers,
        describe_broker=lambda: lifecycle.parts.broker.describe() if lifecycle.parts else None,
        ask_broker=lifecycle.parts.broker_calls.ask if lifecycle.parts else None,
    )


@asynccontextmanager
async def local_socket(config: Config, server: ClientServer) -> AsyncIterator[None]:
    """Serve the local Unix socket while the body runs, unless its path is too long."""
    if socket_path(config) is None:
        yield
        return
    await server.start()
    try:
        yield
    finally:
        await server.stop(grace=LOCAL_GRACE_S)
