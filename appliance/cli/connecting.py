"""Gives a command its connection to the cluster: `pass_connection`, and the options behind it."""

from __future__ import annotations

import re
import ssl
from functools import wraps
from pathlib import Path
from typing import Any, Final, cast

import click
from click.core import ParameterSource

from appliance import __version__
from appliance.cli.common import (
    Command,
    DurationType,
    given,
)
from appliance.errors import ConfigurationError, InvalidArgument
from appliance.node.access.tokens import parse_token
from appliance.tools.calls.checked_connection import CheckedConnection
from appliance.util.addresses import split_address
from appliance.util.units import Duration
from raftberry_grpc.credentials import ClientCredentials
from raftberry_grpc.endpoints import (
    CLIENT_PORT,
    DEFAULT_ENDPOINT,
    LISTED_ENDPOINT,
    UNIX_PREFIX,
    default_endpoint,
)
from raftberry_grpc.failures import Unreachable
from raftberry_grpc.reasons import NO_PLAINTEXT

USE_SUDO: Final = (
    "use sudo: the node on this machine is secured. Or give a token, with --token or RAFTBERRY_TOKEN"
)
_TOKEN: Final = "raftberry.token"
_AUTHORITY: Final = "raftberry.authority"
_PARAMETERS_BY_FIELD: Final = {
    "sensor": ("series", "name"),
    "metric": ("series",),
    "int_value": ("value",),
    "text_value": ("value",),
    "producer_id": ("producer",),
    "time_zone": ("zone",),
    "filter": ("topic_filter",),
    "for": ("silent",),
    "start": ("last",),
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
"""For a request field, the command parameters with other names that may have set it."""

_FIELD_SUFFIX: Final = re.compile(r"((_time)?_unix_nano|_nano|_ms|_seconds)?(\[.*)?$")
"""The unit and the index of a field. No option has them in its name."""

_BARE_HOST: Final = re.compile(r"(?!\d+$)\w[\w.-]*|\[.+\]")
"""A host without a port, which the SDK takes from the same variable. A bare number is a port without a host."""


class _EndpointList(click.types.StringParamType):
    envvar_list_splitter = ","  # click's default is any space, also one within a path


def _parse_endpoints(_: click.Context, __: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    listed = (part for value in values for part in LISTED_ENDPOINT.findall(value))
    endpoints = [f"{part}:{CLIENT_PORT}" if _BARE_HOST.fullmatch(part) else part for part in listed]
    try:
        for endpoint in endpoints:
            if not endpoint.startswith(UNIX_PREFIX):
                split_address(endpoint, what="--endpoint")
    except ConfigurationError as error:
        raise click.BadParameter(str(error)) from error
    return tuple(dict.fromkeys(endpoints)) or (default_endpoint(),)


def _store_token(context: click.Context, _: click.Parameter, text: str | None) -> None:
    """Validate --token and save it in the click context, where subcommands find it too."""
    if text:
        # `$(cat FILE)` keeps the mark and the CR of a file from Windows.
        text = text.removeprefix("\ufeff").strip()
        try:
            parse_token(text)
        except InvalidArgument as error:
            raise click.BadParameter(error.description) from error
        context.meta[_TOKEN] = text


def _store_authority(context: click.Context, _: click.Parameter, path: Path | None) -> None:
    """Validate the certificate of --ca and save it in the click context, where subcommands find it too."""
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


def with_connection(command: Command) -> Command:
    """Call a command with a `connection` in place of `endpoints` and `timeout`, and close it afterwards.

    The connection is lazy: no node is contacted before the first call. Errors are reworded for the command line.
    """

    @wraps(command)
    def run(*positional: Any, endpoints: tuple[str, ...], timeout: Duration, **named: Any) -> Any:
        context = click.get_current_context()
        credentials = ClientCredentials(
            token=context.meta.get(_TOKEN, ""), authority_pem=context.meta.get(_AUTHORITY, b"")
        )
        # Only an explicit --timeout waits for a node to start. By default, a wrong endpoint fails at once.
        connection = CheckedConnection(
            endpoints,
            timeout_s=timeout / 1e9,
            credentials=credentials,
            waits_for_node=bool(given("--timeout")),
            user_agent=f"raftberry-command/{__version__} (nodes={len(endpoints)})",
        )
        try:
            with connection:
                return command(*positional, connection=connection, **named)
        except InvalidArgument as error:
            parameter = _parameter_of(error.field)
            if parameter is None:
                raise
            raise click.BadParameter(error.description, param=parameter) from error
        except Unreachable as error:
            is_default_endpoint = context.get_parameter_source("endpoints") is ParameterSource.DEFAULT
            if is_default_endpoint and NO_PLAINTEXT in str(error):
                raise Unreachable(USE_SUDO) from error
            raise

    return cast("Command", run)


def _parameter_of(field: str) -> click.Parameter | None:
    """Return the command's option or argument that set a request field such as `alarm.quiet.start`, or None.

    If several fit, one that the user gave wins over one left at its default.
    """
    context = click.get_current_context()
    parameters = {
        name.lstrip("-").replace("-", "_"): parameter
        for parameter in context.command.params
        for name in (*parameter.opts, parameter.name or "")
    }
    parts = [_FIELD_SUFFIX.sub("", part) for part in reversed(field.split("."))]
    found = (
        parameters[name]
        for part in parts
        for name in (part, *_PARAMETERS_BY_FIELD.get(part, ()))
        if name in parameters
    )
    return min(
        found,
        key=lambda parameter: context.get_parameter_source(parameter.name or "") is ParameterSource.DEFAULT,
        default=None,
    )


def pass_connection(command: Command) -> Command:
    """Add --endpoint, --timeout, --token and --ca to a command, and pass it the resulting `connection`."""
    command = with_connection(command)
    command = click.option(
        "--ca",
        envvar="RAFTBERRY_CA",
        type=click.Path(exists=True, dir_okay=False, path_type=Path),
        expose_value=False,
        callback=_store_authority,
        help="Connect with TLS, and trust this certificate of the cluster's CA.",
    )(command)
    command = click.option(
        "--token",
        envvar="RAFTBERRY_TOKEN",
        expose_value=False,
        callback=_store_token,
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
        type=_EndpointList(),
        metavar="HOST:PORT",
        envvar="RAFTBERRY_ENDPOINTS",
        callback=_parse_endpoints,
        help="The node to ask, as HOST, HOST:PORT or unix:PATH. Repeat it to name others, which are tried in turn.  "
        f"[default: the socket of the local service or of `dev` if you may use it, else {DEFAULT_ENDPOINT}]",
    )(command)


class ConnectedGroup(click.Group):
    """A group with options of its own, which it passes on: `members -e A remove` is `members remove -e A`.

    An option after the subcommand wins. One that the subcommand lacks is refused.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        # Move the words as typed. As click's defaults, their values would lose against environment variables.
        values, rest, early = self.make_parser(ctx).parse_args(list(args))
        command = self.get_command(ctx, rest[0]) if rest else None
        if command is None:
            return super().parse_args(ctx, args)
        lenient = click.Context(command, parent=ctx, resilient_parsing=True)
        late = {option.name for option in command.make_parser(lenient).parse_args(rest[1:])[2]}
        known = {flag for option in command.get_params(lenient) for flag in option.opts}
        moved = []
        for option in dict.fromkeys(early):
            assert isinstance(option, click.Option)
            flag, value = max(option.opts, key=len), values[option.name or ""]
            if flag not in known:
                ctx.fail(f"{flag} before `{rest[0]}` has no effect. Nothing was changed.")
            if option.name not in late:
                texts = value if option.multiple else [value]
                moved += [flag] if option.is_flag else [f"{flag}={text}" for text in texts]
        return super().parse_args(ctx, [rest[0], *moved, *rest[1:]])
