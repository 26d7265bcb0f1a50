"""Warns of the options that a command resets when it replaces a stored thing."""

from __future__ import annotations

import shlex
from collections.abc import Mapping

from appliance.cli.common import given, note
from appliance.client.connection import Connection
from appliance.client.failures import NotServed
from appliance.errors import NotFound, PermissionDenied
from appliance.rpc.methods import Method, Request, Response
from appliance.util.units import format_duration

Options = Mapping[str, bool | str | list[str] | list[tuple[str, str]]]
"""A stored thing by the options that set it. A default is false or empty, and a repeatable option has a list."""


def read_earlier(connection: Connection, method: Method[Request, Response], request: Request) -> Response:
    """Read what a command is about to replace. The response is empty if there is none, or it may not be read."""
    try:
        if method.descriptor.server_streaming:
            whole = method.response()
            for part in connection.collect(method, request):
                whole.MergeFrom(part)
            return whole
        return connection.call(method, request)
    except (NotFound, NotServed, PermissionDenied):
        return method.response()


def warn_of_resets(before: Options, after: Options) -> None:
    """Name each earlier option that is gone, as it would be typed. One that the user gave a new value is no news."""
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
            note(f"warning: this resets {shlex.join(words)}, which was set before")


def duration_option(duration_ns: int) -> str:
    """Return a duration as it is typed, or nothing for 0."""
    return format_duration(duration_ns) if duration_ns else ""
