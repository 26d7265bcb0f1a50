"""Warns about the options that a command resets when it replaces a stored object, such as an alarm."""

from __future__ import annotations

from collections.abc import Mapping

from appliance.cli.common import given, note
from appliance.errors import NotFound, PermissionDenied
from appliance.rpc.methods import Method, Request, Response
from appliance.util.shell import shell_command
from appliance.util.units import format_duration
from raftberry_grpc.connection import Connection

Options = Mapping[str, bool | str | list[str] | list[tuple[str, str]]]
"""A stored object, as the command-line options that would create it.

A default is false or empty. A repeatable option has a list.
"""


def read_earlier(connection: Connection, method: Method[Request, Response], request: Request) -> Response:
    """Fetch the object that a command is about to replace.

    Return an empty response if there is none, or the token may not read it.
    """
    try:
        if method.descriptor.server_streaming:
            whole = method.response()
            for part in connection.collect(method, request):
                whole.MergeFrom(part)
            return whole
        return connection.call(method, request)
    except (NotFound, PermissionDenied):
        return method.response()


def warn_of_resets(before: Options, after: Options) -> None:
    """Warn about each option that was set `before` and is lost `after`, unless the user gave it a new value."""
    for option, value in before.items():
        now = after.get(option)
        words: list[str] = []
        if isinstance(value, list):
            for one in value:
                if not (isinstance(now, list) and one in now):
                    words += [option, one] if isinstance(one, str) else [option, *one]
        elif value and value != now and not given(option):
            words = [option] if value is True else [option, value]
        if words:
            note(f"warning: this resets {shell_command('', options=words)}, which was set before")


def duration_option(duration_ns: int) -> str:
    """Format a duration as an option's value, such as `10m`. 0 means unset, and gives ""."""
    return format_duration(duration_ns) if duration_ns else ""
