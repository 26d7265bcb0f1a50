"""Options that many commands share."""

from __future__ import annotations

import os
import re
import ssl
from collections.abc import Callable, Sequence
from functools import partial, wraps
from pathlib import Path
from typing import Any, Final, TypeVar, cast

import click
from click.core import ParameterSource

from appliance.cli.output import FORMATS
from appliance.client import dev_socket
from appliance.client.connection import Connection
from appliance.client.credentials import UNIX_PREFIX, ClientCredentials
from appliance.client.failures import Unreachable
from appliance.client.reasons import NO_PLAINTEXT
from appliance.errors import ConfigurationError, InvalidArgument, NoLeader
from appliance.node.access.tokens import parse_token
from appliance.util.addresses import split_address
from appliance.util.units import DURATION_UNITS, Duration, format_duration, parse_duration
from raftberry.v1 import reading_pb2

Command = TypeVar("Command", bound=Callable[..., Any])

DURATION_MAX: Final = 292 * DURATION_UNITS["y"]
"""The longest duration. 63 bits of nanoseconds hold no more years."""

COUNTER_MAX: Final = (1 << 64) - 1
"""The highest index, revision or sequence."""

DEFAULT_ENDPOINT: Final = "127.0.0.1:7440"
LOCAL_SOCKET: Final = Path("/run/raftberry/raftberry.sock")
"""The socket of the node that runs as a service here. Root and the group raftberry need no token."""

USE_SUDO: Final = (
    "use sudo: the node on this machine is secured. Or give a token, with --token or RAFTBERRY_TOKEN"
)

_TOKEN: Final = "raftberry.token"
_AUTHORITY: Final = "raftberry.authority"

CONSISTENCIES: Final = {
    "linearizable": reading_pb2.CONSISTENCY_LINEARIZABLE,
    "local": reading_pb2.CONSISTENCY_LOCAL,
}


def parse_bounded_duration(value: object, parse: Callable[[object], Duration] = parse_duration) -> Duration:
    """Return the duration of a text, as `parse` does. It must be at most DURATION_MAX."""
    duration = parse(value)
    if duration > DURATION_MAX:
        raise ValueError(f"{value!r} is above {format_duration(DURATION_MAX)}, the longest there is")
    return duration


class DurationType(click.ParamType[Duration]):
    """A duration such as `500ms`, `10s` or `1h`. With `is_bounded` it is at most DURATION_MAX."""

    name = "DURATION"

    def __init__(
        self, parse: Callable[[object], Duration] = parse_duration, *, is_bounded: bool = True
    ) -> None:
        self._parse = partial(parse_bounded_duration, parse=parse) if is_bounded else parse

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> Duration:
        try:
            return value if isinstance(value, Duration) else self._parse(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


def _parse_endpoints(_: click.Context, __: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    endpoints = tuple(part for value in values for part in value.replace(",", " ").split())
    try:
        for endpoint in endpoints:
            if not endpoint.startswith(UNIX_PREFIX):
                split_address(endpoint, what="--endpoint")
    except ConfigurationError as error:
        raise click.BadParameter(str(error)) from error
    return tuple(dict.fromkeys(endpoints)) or (default_endpoint(),)


def default_endpoint() -> str:
    """Return the local service's socket if this user may use it, else that of `dev`, else loopback."""
    path = LOCAL_SOCKET if os.access(LOCAL_SOCKET, os.W_OK) else dev_socket.find()
    return f"{UNIX_PREFIX}{path}" if path else DEFAULT_ENDPOINT


def _keep_token(context: click.Context, _: click.Parameter, text: str | None) -> None:
    if text:
        try:
            parse_token(text)
        except InvalidArgument as error:
            raise click.BadParameter(error.description) from error
        context.meta[_TOKEN] = text


def _keep_authority(context: click.Context, _: click.Parameter, path: Path | None) -> None:
    if path is None:
        return
    pem = path.read_bytes()
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=pem.decode("ascii"))
    except (ssl.SSLError, ValueError) as error:
        raise click.BadParameter(
            f"{path} holds no certificate in PEM; give the cluster's CA, security/authority.pem of a node"
        ) from error
    context.meta[_AUTHORITY] = pem


def present_credentials() -> ClientCredentials:
    """Return the credentials of the running command, from --token and --ca."""
    context = click.get_current_context(silent=True)
    meta = context.meta if context else {}
    return ClientCredentials(token=meta.get(_TOKEN, ""), authority_pem=meta.get(_AUTHORITY, b""))


_FILLED_BY: Final = {
    "sensor": ("series", "name"),
    "metric": ("series",),
    "int_value": ("value",),
    "text_value": ("value",),
    "producer_id": ("producer",),
    "time_zone": ("zone",),
    "filter": ("topic_filter",),
    "for": ("silent",),
    "limit": ("above", "below", "counts_above"),
    "meter_kind": ("kind",),
    "number_words": ("words",),
    "periods_back": ("back",),
    "period": ("span",),
    "old_sensor": ("old",),
    "old_metric": ("old",),
    "target": ("name",),
    "step": ("roll_ups",),
    "address": ("wanted",),
    "device": ("wanted",),
    "new_device": ("new",),
    "requests_per_second": ("rate",),
}
"""The parameters that may have set a request's field, besides the one of its name."""

_FIELD_SUFFIX: Final = re.compile(r"((_time)?_unix_nano|_nano|_ms|_seconds)?(\[.*)?$")
"""The unit and the index of a field. No option has them in its name."""


def in_users_words(command: Command) -> Command:
    """Make errors speak of the command line: of the argument that set a request's field, and of a missing sudo."""

    @wraps(command)
    def speaking(*positional: Any, **named: Any) -> Any:
        try:
            return command(*positional, **named)
        except InvalidArgument as error:
            parameter = _parameter_of(error.field)
            if parameter is None:
                raise
            raise click.BadParameter(error.description, param=parameter) from error
        except Unreachable as error:
            source = click.get_current_context().get_parameter_source("endpoints")
            if source is ParameterSource.DEFAULT and NO_PLAINTEXT in str(error):
                raise Unreachable(USE_SUDO) from error
            raise

    return cast("Command", speaking)


def _parameter_of(field: str) -> click.Parameter | None:
    """Return the option or argument behind a path such as `alarm.quiet.start`. One that the user gave wins."""
    context = click.get_current_context()
    parameters = {
        name.lstrip("-").replace("-", "_"): parameter
        for parameter in context.command.params
        for name in (*parameter.opts, parameter.name or "")
    }
    parts = [_FIELD_SUFFIX.sub("", part) for part in reversed(field.split("."))]
    found = (
        parameters[name] for part in parts for name in (part, *_FILLED_BY.get(part, ())) if name in parameters
    )
    return min(
        found,
        key=lambda one: context.get_parameter_source(one.name or "") is ParameterSource.DEFAULT,
        default=None,
    )


def connection_options(command: Command) -> Command:
    """Add --endpoint and --timeout, as `endpoints` and `timeout`. Also adds --token and --ca, which `connect` uses."""
    command = in_users_words(command)
    command = click.option(
        "--ca",
        envvar="RAFTBERRY_CA",
        type=click.Path(exists=True, dir_okay=False, path_type=Path),
        expose_value=False,
        callback=_keep_authority,
        help="Connect with TLS, and trust this certificate of the cluster's CA.",
    )(command)
    command = click.option(
        "--token",
        envvar="RAFTBERRY_TOKEN",
        expose_value=False,
        callback=_keep_token,
        help="The token, if the node asks for one. Prefer RAFTBERRY_TOKEN, which `ps` does not show.",
    )(command)
    command = click.option(
        "--timeout",
        type=DurationType(),
        default="10s",
        show_default=True,
        help="How long to keep trying, for all endpoints together. If given, also waits for a node to start.",
    )(command)
    return click.option(
        "--endpoint",
        "-e",
        "endpoints",
        multiple=True,
        metavar="HOST:PORT",
        envvar="RAFTBERRY_ENDPOINTS",
        callback=_parse_endpoints,
        help="The node to ask, as HOST:PORT or unix:PATH. Repeat it to name others, which are tried in turn.  "
        f"[default: the socket of the local service or of `dev` if you may use it, else {DEFAULT_ENDPOINT}]",
    )(command)


def output_option(command: Command) -> Command:
    """Add -o, as `output`."""
    return click.option(
        "--output",
        "-o",
        type=click.Choice(FORMATS),
        default="table",
        show_default=True,
        help="Format of the result.",
    )(command)


def consistency_option(command: Command) -> Command:
    """Add --consistency, as `consistency`, a key of CONSISTENCIES. An error for lack of a majority names it."""

    @wraps(command)
    def hinting(*arguments: Any, **options: Any) -> Any:
        try:
            return command(*arguments, **options)
        except NoLeader as error:
            # A subclass means that no node has answered. A group may have run a command with this option.
            if type(error) is not NoLeader or "--consistency" in error.message:
                raise
            raise NoLeader(f"{error}; --consistency local reads the node's own copy") from error

    return click.option(
        "--consistency",
        type=click.Choice(list(CONSISTENCIES)),
        default="linearizable",
        show_default=True,
        help="linearizable sees every acknowledged write. local reads the node's own copy, which needs no "
        "majority but may be behind.",
    )(cast(Command, hinting))


def producer_options(command: Command) -> Command:
    """Add --producer and --sequence, as `producer` and `sequence`."""
    command = click.option(
        "--sequence",
        type=click.IntRange(1, COUNTER_MAX),
        help="The producer's number for this write. A repeated write with the same number counts once.",
    )(command)
    return click.option(
        "--producer", metavar="ID", help="A name for the writer that numbers its writes. Needs --sequence."
    )(command)


def require_producer_pair(producer: str | None, sequence: int | None) -> None:
    """Refuse one of the two options without the other."""
    if bool(producer) != bool(sequence):
        raise click.UsageError("--producer and --sequence go together.")


def whole_seconds(option: str, span: Duration) -> int:
    """Return a duration in seconds. Refuses fractions, because the nodes would drop them silently."""
    seconds, rest_ns = divmod(span, DURATION_UNITS["s"])
    if rest_ns or not seconds:
        raise click.UsageError(f"{option} is counted in whole seconds, from 1s on.")
    return seconds


def given(*options: str) -> list[str]:
    """Return those of the options (such as `--interval`) that are on the command line."""
    context = click.get_current_context()
    return [
        option
        for parameter in context.command.params
        for option in options
        if option in parameter.opts
        and parameter.name is not None
        and context.get_parameter_source(parameter.name) is ParameterSource.COMMANDLINE
    ]


def connect(endpoints: Sequence[str], timeout: Duration) -> Connection:
    """Return a connection to the endpoints, with the given token and CA."""
    return Connection(
        endpoints, timeout_s=timeout / 1e9, credentials=present_credentials(), waits_for_node=waits_for_node()
    )


def waits_for_node() -> bool:
    """Return whether the running command shall wait for a node that is not up yet: only if --timeout asks for that."""
    return click.get_current_context(silent=True) is not None and bool(given("--timeout"))


def note(text: str) -> None:
    """Print a line for the user, separate from the result."""
    click.echo(f"raftberry: {text}", err=True)
