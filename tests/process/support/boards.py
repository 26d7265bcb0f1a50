"""Puts a node's card into another board."""

from __future__ import annotations

from msgspec.structs import replace

from appliance.storage.identity import IDENTITY_FILE, decode_identity, encode_identity
from tests.process.support.nodes import Node, free_address


def change_board(node: Node) -> None:
    """Let the node's board die, and prepare its card to start in another, at another address."""
    node.kill()
    file = node.data / IDENTITY_FILE
    file.write_bytes(
        encode_identity(replace(decode_identity(file.read_bytes()), machine="another", board=""))
    )
    node.peer_address = free_address()
