"""A token's rights as the options of `token create`, for listings and advice. Pure functions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from appliance.times.text import Instant
from appliance.util.options import Options, option_words
from appliance.util.shell import shell_command

if TYPE_CHECKING:
    from raftberry.internal.v1.command_pb2 import CreateToken
    from raftberry.v1.access_pb2 import TokenRights

CREATE_COMMAND: Final = "sudo raftberry token create"
ADVICE_BYTES_MAX: Final = 500
"""The longest command that is advised. gRPC would cut the middle out of a message with a longer one."""


def token_options(rights: TokenRights | CreateToken) -> Options:
    return {
        "--write": list(rights.write),
        "--read": list(rights.read),
        "--key-write": list(rights.key_write),
        "--key-read": list(rights.key_read),
        "--mute": rights.mute,
        "--operator": rights.operator,
        "--rate": f"{rights.requests_per_second}/s" if rights.requests_per_second else None,
        "--expires": str(Instant(rights.expires_unix_nano)) if rights.expires_unix_nano else None,
    }


def advised_token(token: CreateToken, *right: str) -> str:
    """Return the words for the command that makes a token like this one, with the options of one more right.

    The new token takes the place of the old one in a program, so it must keep that one's rights and limits.
    """
    words = [*option_words(token_options(token)), *right]
    command = shell_command(f"{CREATE_COMMAND} NAME", options=words)
    if len(command.encode()) <= ADVICE_BYTES_MAX:
        return f"`{command}`"
    return f"with its options and {shell_command('', options=right)}, `{CREATE_COMMAND}`"
