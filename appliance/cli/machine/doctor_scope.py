"""How the node that doctor checks is related to this machine."""

from __future__ import annotations

from enum import Enum
from typing import Final

from appliance.cli.common import LOCAL_SOCKET
from appliance.client.credentials import UNIX_PREFIX
from appliance.config.load import Config
from appliance.host.machine_id import leads_here
from appliance.util.addresses import split_address

OF_DATA_DIRECTORY: Final = frozenset({"filesystem", "disk", "space", "permissions", "page size"})
"""The findings about the place of a data directory."""


class Scope(Enum):
    """The place of a node: configured here (SERVICE), also on this machine (NEIGHBOUR), or elsewhere (REMOTE)."""

    SERVICE = 0
    NEIGHBOUR = 1
    REMOTE = 2


def scope_of(endpoint: str, config: Config) -> Scope:
    """Return where the node of an endpoint runs. A name that does not resolve counts as elsewhere."""
    settled = config.listening("")
    if endpoint.startswith(UNIX_PREFIX):
        is_service = endpoint.removeprefix(UNIX_PREFIX) in (str(LOCAL_SOCKET), config.client.socket)
        return Scope.SERVICE if is_service else Scope.NEIGHBOUR
    host, port = split_address(endpoint, what="--endpoint")
    if not leads_here(host):
        return Scope.REMOTE
    _, own_port = split_address(settled.client.address, what="client.address")
    return Scope.SERVICE if port == own_port else Scope.NEIGHBOUR
