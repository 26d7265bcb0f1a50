"""The certificate of the broker's port with TLS. Loop thread only."""

from __future__ import annotations

import ssl
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from appliance.errors import DataDirectoryRefused, StorageFailed
from appliance.replication.core import NodeCore
from appliance.security.keyring import Keyring
from appliance.storage.files import make_directory, write_file

OWN_KEYS: Final = "broker"
"""The folder in `security/` for the broker's own CA, in a cluster that has none."""

CA_FILE: Final = "ca.pem"


class BrokerCertificate:
    """The certificate of the TLS port: the node's, or one of the broker's own CA if the cluster has no CA."""

    def __init__(self, keyring: Keyring, host_names: Callable[[], Iterable[str]], core: NodeCore) -> None:
        self._keyring = keyring
        self._host_names = host_names
        self._core = core
        self._own: tuple[list[str], Keyring] | None = None
        """The hosts that the broker's own certificate names, and its keyring."""

        self._loaded: tuple[object, ssl.SSLContext] | None = None

    def context(self) -> ssl.SSLContext:
        """Return the TLS context for a new connection, reloaded if the certificate has changed. Raises OSError."""
        keyring = self._keyring if self._keyring.has_material else self._own_keyring()
        if self._loaded is None or self._loaded[0] is not keyring.material:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            # Few boards know TLS 1.3.
            context.minimum_version = ssl.TLSVersion.TLSv1_2
            context.options |= ssl.OP_NO_RENEGOTIATION
            context.load_cert_chain(keyring.node_file)
            self._loaded = keyring.material, context
        return self._loaded[1]

    def _own_keyring(self) -> Keyring:
        hosts = [*self._host_names(), *filter(None, [self._core.state.settings.address])]
        if self._own is None or self._own[0] != hosts:
            folder = self._keyring.path / OWN_KEYS
            try:
                self._own = hosts, self._issue(folder, hosts)
            except DataDirectoryRefused as error:
                raise OSError(f"{folder} is corrupt, and can be deleted") from error
            except StorageFailed as error:
                raise OSError(f"its certificate cannot be written to {folder}") from error
        return self._own[1]

    def _issue(self, folder: Path, hosts: list[str]) -> Keyring:
        """Return the keyring in `folder`, with a CA and a certificate for `hosts`.

        Create what is missing or outdated.
        """
        me = self._core.me
        make_directory(folder.parent)
        make_directory(folder)
        keyring = Keyring(folder)
        keyring.found(me.cluster_id)
        is_new = keyring.ensure(
            cluster_id=me.cluster_id,
            member_id=me.member_id,
            name=me.name,
            hosts=hosts,
        )
        if is_new or not (folder / CA_FILE).exists():
            write_file(folder / CA_FILE, keyring.material.authority_pem)
        return keyring
