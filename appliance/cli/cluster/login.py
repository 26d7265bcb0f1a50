"""login: commands that log a browser in, and that list and end such logins."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import sys
from collections.abc import Iterator, Sequence
from typing import Final

import click

from appliance.cli.cluster.invite import open_to_network
from appliance.cli.common import note, output_option
from appliance.cli.connecting import ConnectedGroup, pass_connection
from appliance.cli.main import COMMANDS, load_command
from appliance.cli.output import Row, emit
from appliance.cli.qr_code import qr_lines, with_text_beside
from appliance.cli.questions import ask, is_at_terminal
from appliance.cli.standard_streams import unescaped_output
from appliance.config.load import load
from appliance.config.sections import NodeOptions
from appliance.errors import ConfigurationError, PermissionDenied
from appliance.host.machine_id import primary_address
from appliance.host.shared_name import find_foreign
from appliance.names.globs import check_name
from appliance.node.access.tokens import INVITE_PREFIX
from appliance.rpc.methods import CREATE_LOGIN, END_LOGIN, GET_DASHBOARD, LIST_LOGINS
from appliance.times.text import Instant
from appliance.util.shell import shell_word
from raftberry.v1 import login_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.endpoints import UNIX_PREFIX

COLUMNS: Final = ("id", "name", "may", "browser", "created", "last_used", "expires")

_FINGERPRINT_LINE: Final = re.compile(r"^  (.{23}) (.{23})$", re.MULTILINE)

UNATTENDED_FLAGS: Final = "--yes or --local"
OPEN_QUESTION: Final = (
    "Only this machine can reach this node. Open it to the network, encrypted, so that a phone can?\n"
    "Programs then need a token, and commands need sudo. [Y/n]: "
)

JOIN_QUESTION: Final = "Let this machine join it? Otherwise it stays a cluster of its own. [Y/n]: "

INVITE_QUESTION: Final = (
    "Get the line to join from that cluster: under Settings, Add a Pi, or with `sudo raftberry invite` on a node.\n"
    "Paste it here: "
)


@click.group(cls=ConnectedGroup, invoke_without_command=True)
@click.option("--read-only", is_flag=True, help="The browser may only look, as a display on the wall.")
@click.option("--mute", is_flag=True, help="The browser may only look, and mute the alarms that fire.")
@click.option(
    "--name",
    default="",
    help="Name of the login in `login list` and `alarm history`.  [default: owner, display or watch]",
)
@click.option(
    "--host",
    default="",
    help="Name, address or URL for the link.  "
    "[default: web.url, else the shared address if it is held, else raftberry-cluster.local]",
)
@click.option(
    "--yes", is_flag=True, help="Open a node that listens on loopback to the network, without asking."
)
@click.option(
    "--local", is_flag=True, help="Keep the node on loopback. The link then works only on this machine."
)
@pass_connection
def login(
    connection: Connection, read_only: bool, mute: bool, name: str, host: str, yes: bool, local: bool
) -> None:
    """Log a phone or another browser in as owner: prints a link and its QR code.

    The link works once, for ten minutes. The login lasts until it has not been used for 90 days. Only root and the
    group raftberry on a node may do this. At a terminal, a new node beside another cluster offers to join it, but
    never with --yes.

    \b
    Example: raftberry login
             raftberry login --read-only --name hall
             raftberry login --mute --name anna
    """
    if click.get_current_context().invoked_subcommand:
        return
    if yes and local:
        raise click.UsageError("Give --yes or --local, not both.")
    if name:
        # Refuse before the node is opened to the network.
        check_name("name", name)
    _require_local_socket(connection)
    dashboard = connection.call(GET_DASHBOARD, login_pb2.GetDashboardRequest(host=host))
    # Opening the node would cut off a proxy that speaks plain HTTP to it.
    if dashboard.can_open and not local and (yes or not dashboard.is_public):
        other = other_cluster("This machine is no member of it, and has none of its readings")
        if other and not yes and is_at_terminal() and _agrees(JOIN_QUESTION):
            member, invite = asks_for_invite(other)
            context = click.get_current_context()
            context.invoke(
                # Imported only here, because `join` can also write to a data directory.
                load_command(COMMANDS["join"][0]),
                host=member,
                invite=invite,
                endpoints=connection.endpoints,
                timeout=context.params["timeout"],
            )
        elif yes or asks_to_open():
            open_to_network(connection, "")
            if other and not host and not dashboard.is_public:
                # The name leads to the other cluster, which the node has not discovered yet.
                host = connection.call(GET_DASHBOARD, login_pb2.GetDashboardRequest()).node_address
    # A node of 0.9.0 overlooks may_mute, and must not make an owner's login then.
    request = login_pb2.CreateLoginRequest(name=name, read_only=read_only or mute, may_mute=mute, host=host)
    print_link(connection, request)


def print_link(connection: Connection, request: login_pb2.CreateLoginRequest) -> None:
    """Create a one-time login link, and print it with its QR code."""
    made = connection.call(CREATE_LOGIN, request, is_repeatable=False)
    role = "to look and mute" if request.may_mute else "to look only" if request.read_only else "as owner"
    hints = list(_hints(made.dashboard, role))
    code = qr_lines(made.link, sys.stdout.encoding)
    # The code fills a terminal of 24 lines, so hints above it would scroll away.
    text = _FINGERPRINT_LINE.sub(r"\1\n\2", "\n\n".join(hints))
    beside = with_text_beside(code, text, shutil.get_terminal_size().columns if sys.stdout.isatty() else 0)
    click.echo("\n".join(beside or code), file=unescaped_output())
    for hint in [] if beside else hints:
        note(hint)
    click.echo(made.link, file=unescaped_output())


@login.command(name="list")
@pass_connection
@output_option
def list_logins(connection: Connection, output: str) -> None:
    """List the logins, and the links that no browser has opened yet.

    \b
    Example: raftberry login list
    """
    _require_local_socket(connection)
    response = connection.call(LIST_LOGINS, login_pb2.ListLoginsRequest())
    emit([_row(one) for one in (*response.logins, *response.links)], COLUMNS, output)


@login.command()
@click.argument("ids", metavar="[ID]...", nargs=-1)
@click.option("--all", "is_all", is_flag=True, help="Revoke every login and link.")
@pass_connection
@output_option
def end(connection: Connection, ids: Sequence[str], is_all: bool, output: str) -> None:
    """Revoke logins, for example that of a lost phone. `login list` shows their ids. Pages that are open stop at once.

    \b
    Example: raftberry login end 90ff2b60
    """
    if is_all == bool(ids):
        raise click.UsageError("Give an ID of `raftberry login list`, or --all.")
    ended: list[Row] = []
    _require_local_socket(connection)
    if is_all:
        listed = connection.call(LIST_LOGINS, login_pb2.ListLoginsRequest())
        ids = [one.id for one in (*listed.logins, *listed.links)]
    try:
        for login_id in dict.fromkeys(ids):
            connection.call(END_LOGIN, login_pb2.EndLoginRequest(id=login_id), is_repeatable=False)
            ended.append({"ended": login_id})
    finally:
        if ended or not ids:
            emit(ended, ("ended",), output)


def _require_local_socket(connection: Connection) -> None:
    if not all(endpoint.startswith(UNIX_PREFIX) for endpoint in connection.endpoints):
        raise PermissionDenied(
            "type this on a node that runs, with sudo and without --endpoint: only root and the group raftberry make "
            "logins, and no token does. For a node that is neither a service nor of `dev`, give "
            "-e unix:DATA/raftberry.sock"
        )


def other_cluster(consequence: str, *, own_cluster_id: str = "") -> str:
    """Look by mDNS for another cluster under this node's shared name. Warn and return its address, or return "".

    `consequence` is appended to the warning.
    """
    try:
        name = load(path=None, environment=os.environ, flags={}).node.shared_name
    except ConfigurationError:
        name = NodeOptions().shared_name
    own_address = primary_address()
    try:
        found = asyncio.run(find_foreign(name, own_cluster_id, own_address)) if name and own_address else []
    except OSError:
        return ""
    if not found:
        return ""
    note(f"warning: another cluster answers to {name}.local, at {found[0]}. {consequence}")
    return found[0]


def asks_to_open() -> bool:
    """Ask whether to open the node to the network, with yes as the default. Raises UsageError if stdin is closed."""
    return _agrees(OPEN_QUESTION)


def asks_for_invite(default_host: str) -> tuple[str, str]:
    """Prompt for a pasted `raftberry join` line or a bare invite, and return (host, invite). Raises UsageError."""
    words = [word.strip("'") for word in ask(INVITE_QUESTION, instead=UNATTENDED_FLAGS).split()]
    for before, word in zip(["-", *words], words, strict=False):
        if word.startswith(INVITE_PREFIX):
            return default_host if before.startswith("-") else before, word
    raise click.UsageError(
        f"That line has no invite, which begins with {INVITE_PREFIX}. Nothing was changed."
    )


def _agrees(question: str) -> bool:
    return ask(question, instead=UNATTENDED_FLAGS).lower() in ("", "y", "yes")


def _hints(dashboard: login_pb2.GetDashboardResponse, role: str) -> Iterator[str]:
    """Yield the hints about the link's address and certificate."""
    if dashboard.loopback and dashboard.is_public:
        remedy = ". Without one, add --yes" if dashboard.can_open else ""
        yield f"the dashboard listens on loopback, so the link needs a proxy on this machine{remedy}"
    elif dashboard.loopback:
        yield "the dashboard listens on loopback, so only a browser on this machine can open the link"
    elif dashboard.node_address and f"//{dashboard.node_address}:" not in dashboard.url:
        yield (
            f"if the phone does not find this address, add --host {shell_word(dashboard.node_address)} "
            "(this node alone)"
        )
    if dashboard.certificate_sha256:
        pairs = dashboard.certificate_sha256.hex(" ").upper()
        yield (
            "the browser warns that it does not know the certificate. Continue if its SHA-256 fingerprint is\n"
            f"  {pairs[:47]}\n  {pairs[48:]}"
        )
    elif dashboard.url.startswith("http:") and dashboard.is_public:
        yield "warning: this link is not encrypted, so others in the network can copy the login"
    elif dashboard.url.startswith("http:") and not dashboard.loopback:
        yield "warning: this node is not encrypted (security.insecure), so others in the network can copy the login"
    yield f"scan the code or open the link, to log in {role}. It works once, for ten minutes"


def _row(one: login_pb2.Login) -> Row:
    return {
        "id": one.id,
        "name": one.name,
        "may": "read, mute" if one.may_mute else "read" if one.read_only else "everything",
        "browser": one.browser if one.last_used_unix_nano else "(link not opened yet)",
        "created": Instant(one.created_unix_nano),
        "last_used": Instant(one.last_used_unix_nano) if one.last_used_unix_nano else "",
        "expires": Instant(one.expires_unix_nano),
    }
