"""Builds the node's MQTT broker from its configuration and its certificates. Called by assembly.py; loop thread."""

from __future__ import annotations

import ssl
from pathlib import Path
from typing import Final

from appliance.config.load import Config
from appliance.daemon.mqtt import client_id_of
from appliance.daemon.port_security import Trust, host_names
from appliance.errors import DataDirectoryRefused, StorageFailed
from appliance.ingest.left_out import LeftOut
from appliance.mqtt.broker.server.ports import PortOptions
from appliance.mqtt.broker.server.server import BrokerServer
from appliance.node.core import NodeCore
from appliance.node.runtime import Node
from appliance.security.keyring import Keyring
from appliance.storage.files import write_file
from appliance.times.clock import system_clock
from appliance.util.addresses import is_loopback, split_address

OWN_KEYS: Final = "broker"
"""The folder in `security/` for the broker's own CA, in a cluster that has none."""

CA_FILE: Final = "ca.pem"


def make_broker(config: Config, trust: Trust, core: NodeCore, node: Node, left_out: LeftOut) -> BrokerServer:
    ports = [
        PortOptions(option, address, _is_login_required(address, config, trust), tls)
        for option, address, tls in (
            ("broker.address", config.broker.address, None),
            ("broker.tls_address", config.broker.tls_address, _Certificate(config, trust, core).context),
        )
        if address
    ]
    return BrokerServer(
        node,
        ports,
        left_out,
        member_id=core.me.member_id,
        source_client_id=client_id_of(core),
    )


def _is_login_required(address: str, config: Config, trust: Trust) -> bool:
    """Return True where a token is required, and where only the broker's port is open to other machines."""
    is_local = is_loopback(split_address(address, what="broker.address")[0])
    return trust.is_token_required or not (is_local or config.security.insecure)


class _Certificate:
    """The certificate of the TLS port: the node's, or one of the broker's own CA if the cluster has no CA."""

    def __init__(self, config: Config, trust: Trust, core: NodeCore) -> None:
        self._config = config
        self._trust = trust
        self._core = core
        self._own: tuple[str, Keyring] | None = None
        """The broker's own keys, after the shared address that their certificate names."""

        self._own_address = ""
        self._loaded: tuple[object, ssl.SSLContext] | None = None

    def context(self) -> ssl.SSLContext:
        """Return the context for a new connection. Raises OSError."""
        keyring = self._trust.keyring if self._trust.keyring.has_material else self._own_keyring()
        if self._loaded is None or self._loaded[0] is not keyring.material:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            # Few boards know TLS 1.3.
            context.minimum_version = ssl.TLSVersion.TLSv1_2
            context.options |= ssl.OP_NO_RENEGOTIATION
            context.load_cert_chain(keyring.node_file)
            self._loaded = keyring.material, context
        return self._loaded[1]

    def _own_keyring(self) -> Keyring:
        address = self._core.state.settings.address
        if self._own is None or self._own[0] != address:
            folder = self._trust.keyring.path / OWN_KEYS
            try:
                self._own = address, self._issue(folder, address)
            except DataDirectoryRefused as error:
                raise OSError(f"{folder} is damaged, and can be deleted") from error
            except StorageFailed as error:
                raise OSError(f"its certificate cannot be written to {folder}") from error
        return self._own[1]

    def _issue(self, folder: Path, shared_address: str) -> Keyring:
        """Return the keys in a folder. Make those that are missing or out of date."""
        me = self._core.me
        folder.parent.mkdir(mode=0o700, exist_ok=True)
        folder.mkdir(mode=0o700, exist_ok=True)
        keyring = Keyring(folder)
        keyring.found(me.cluster_id)
        is_new = keyring.ensure(
            cluster_id=me.cluster_id,
            member_id=me.member_id,
            name=me.name,
            hosts=[*host_names(self._config), *filter(None, [shared_address])],
            wall_ns=system_clock.wall_ns(),
        )
        if is_new or not (folder / CA_FILE).exists():
            write_file(folder / CA_FILE, keyring.material.authority_pem)
        return keyring
