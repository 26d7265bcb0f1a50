"""auto-forward: has the cluster itself send its readings on to other databases."""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Callable, Mapping
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import click

from appliance.cli.common import note, output_option
from appliance.cli.connecting import ConnectedGroup, pass_connection
from appliance.cli.data.forward import reading_options, warn_if_nothing_matches
from appliance.cli.editing import StoredFile, edits
from appliance.cli.output import Row, emit
from appliance.cli.questions import ask_password, ask_secret_url
from appliance.errors import ConditionFailed, NotFound
from appliance.forward.auto.process import run_process
from appliance.forward.auto.settings import connector_of, settings_of
from appliance.forward.forwarder import Settings
from appliance.forward.forwarding import INTERVAL_S
from appliance.forward.keys import ClusterKeys, find_head, find_name
from appliance.forward.receiver import Failure, try_receiver
from appliance.forward.source import cluster_id_of
from appliance.forwarding import Cause
from appliance.limits import FORWARD_SETTING_BYTES_MAX
from appliance.rpc.methods import GET_AUTO_FORWARD, START_AUTO_FORWARD, STOP_AUTO_FORWARD
from appliance.times.nanoseconds import SECOND_NS
from appliance.times.text import Instant, format_local_time
from appliance.util.options import Options, duration_option, option_words
from appliance.util.shell import shell_command, shell_word
from appliance.util.tls_trust import client_context
from raftberry.internal.v1.forwarding_pb2 import StoredReceiver
from raftberry.v1 import auto_forward_pb2
from raftberry_grpc.connection import Connection

COLUMNS: Final = (
    *("name", "receiver", "state", "last_success", "waiting", "waiting_since", "refused", "lost"),
    *("last_error", "last_error_time", "not_sent", "url", "options"),
)

_CIRCLE_ADVICE: Final = "; let each cluster send only its own sensors, as with --sensor 'lake-*'"

_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")


@click.group("auto-forward", cls=ConnectedGroup, invoke_without_command=True)
@pass_connection
@output_option
def auto_forward(connection: Connection, output: str) -> None:
    """Show each database to which the cluster sends its readings: last success, waiting readings and last error.

    \b
    Example: raftberry auto-forward
    """
    if click.get_current_context().invoked_subcommand:
        return
    receivers = connection.call(GET_AUTO_FORWARD, auto_forward_pb2.GetAutoForwardRequest()).receivers
    emit(map(_row, receivers), COLUMNS, output)
    for stale in (receiver for receiver in receivers if receiver.is_stale):
        known = _instant(stale.stale_unix_nano)
        age = f", whose last event is of {format_local_time(known, None)}" if known else ""
        note(f"the leader has not told the present state of {stale.name}: this is the last stored one{age}")
    for text in filter(None, (receiver.unsent_twin for receiver in receivers)):
        note(text)
    if not receivers:
        note(
            "to have the cluster send its readings to another database, type `sudo raftberry auto-forward on URL`"
        )


def _row(receiver: auto_forward_pb2.ForwardReceiver) -> Row:
    status = receiver.status
    state = "failing" if status.is_failing else "sending" if status.waiting_count else "up to date"
    if receiver.unsent_twin and not status.is_failing:
        state = "twin not sent"
    if receiver.is_overdue and not status.is_failing:
        state = "no answer"
    if status.refused_series_count and not status.is_failing:
        state = "series refused"
    if receiver.is_stale:
        state = "unknown"
    return {
        "name": receiver.name,
        "receiver": receiver.address,
        "state": state if receiver.HasField("status") or receiver.is_stale else "starting",
        "last_success": _instant(status.last_success_unix_nano),
        "waiting": status.waiting_count,
        "waiting_since": _instant(status.waiting_since_unix_nano),
        "refused": status.refused_count,
        "lost": status.lost_count,
        "last_error": receiver.last_error or None,
        "last_error_time": _instant(status.failed_unix_nano),
        "not_sent": status.not_sent_count,
        "url": receiver.public_url,
        "options": _options_text(receiver) or None,
    }


def _instant(time_ns: int) -> Instant | None:
    return Instant(time_ns - time_ns % SECOND_NS) if time_ns else None


def receiver_options(receiver: auto_forward_pb2.ForwardReceiver) -> Options:
    options = receiver.options
    has_usual_interval = options.interval_nano == INTERVAL_S * SECOND_NS
    return {
        "--sensor": None if options.sensor in ("", "*") else options.sensor,
        "--metric": None if options.metric in ("", "*") else options.metric,
        "--tag": list(options.tags),
        "--as-written": options.as_written,
        "--raw": options.raw,
        "--interval": None if has_usual_interval else duration_option(options.interval_nano),
        "--receiver-ca": StoredFile("ca.pem") if receiver.has_ca else None,
    }


def _options_text(receiver: auto_forward_pb2.ForwardReceiver) -> str:
    return shell_command("", options=option_words(receiver_options(receiver)))


def _read_receiver(connection: Connection, typed: Mapping[str, Any]) -> auto_forward_pb2.ForwardReceiver:
    """Fetch the receiver with the given name, or else that with the URL's address and database, or its default name."""
    default_name = _settings(StoredReceiver(url=typed["url"])).default_name
    request = auto_forward_pb2.GetAutoForwardRequest(linearizable=True, url=typed["url"])
    receivers = {one.name: one for one in connection.call(GET_AUTO_FORWARD, request).receivers}
    names = [
        name
        for name, one in receivers.items()
        if one.has_database and _settings(StoredReceiver(url=one.address)).default_name == default_name
    ]
    name = typed["name"] or (names[0] if names and default_name not in names else default_name)
    if len(names) > 1 and name not in (typed["name"], default_name):
        raise click.UsageError(f"{' and '.join(names)} have this URL. Nothing was changed: give --name.")
    if not typed["name"] and name in receivers and not receivers[name].has_database:
        raise click.UsageError(
            f"the cluster forwards to another database of this server, {receivers[name].public_url}. Nothing was "
            f"changed: to send to both, give a new --name; to replace that one, give --name {shell_word(name)}."
        )
    return receivers.get(name, auto_forward_pb2.ForwardReceiver(name=name))


@auto_forward.command()
@click.argument("url", callback=lambda _context, _parameter, url: ask_secret_url() if url == "-" else url)
@reading_options
@click.option(
    "--name",
    help="Name of the receiver and of its position.  [default: that of the receiver with this URL, or "
    "else its host and port]",
)
@pass_connection
@edits(auto_forward_pb2.ForwardReceiver, _read_receiver, receiver_options)
def on(
    connection: Connection,
    stored: auto_forward_pb2.ForwardReceiver,
    url: str,
    sensor: str,
    metric: str,
    tags: dict[str, str],
    as_written: bool,
    raw: bool | None,
    start_ns: int | None,
    interval: int,
    name: str | None,
    receiver_ca: Path | StoredFile | None,
) -> None:
    """Have the cluster send all readings, and new ones as they come, to the database at URL.

    The command first tries the receiver. If that wants a token or a user's password, the command asks for it, reads it
    from a pipe, or takes it from INFLUX_TOKEN or INFLUX_PASSWORD. With - in place of URL it reads the URL from stdin,
    which keeps a secret in it from other users.

    Type the command again to change the secret or an option. With the same URL, the secret stays unless you give a new
    one. The options that you omit stay. So does the position, unless you change the database, --sensor, --metric,
    --tag or --as-written. Another database of the same server needs --name. A new receiver starts from the
    position of an equal `raftberry forward`.

    \b
    Example: sudo raftberry auto-forward on 'https://big.example.org:8086/write?db=home'
    """
    earlier = connection.call(GET_AUTO_FORWARD, auto_forward_pb2.GetAutoForwardRequest())
    if raw is None and stored.options.raw:
        raw = False  # It was reset.
    options = auto_forward_pb2.ForwardOptions(
        sensor=sensor,
        metric=metric,
        tags=[f"{tag}={value}" for tag, value in sorted(tags.items())],
        as_written=as_written,
        interval_nano=max(interval, 1),
        raw=raw,
    )
    ca = stored.ca if receiver_ca else ""
    wanted = StoredReceiver(
        url=url,
        token=os.environ.get("INFLUX_TOKEN", "").strip(),
        ca=_read_certificates(receiver_ca) if isinstance(receiver_ca, Path) else ca,
        sensor=sensor,
        metric=metric,
        tags=options.tags,
        as_written=as_written,
    )
    reaches: list[str] = []
    attempt = partial(
        _try, cluster_id_of(connection), reaches.append, allows_loopback=earlier.allows_loopback
    )
    settings = _try_with_secret(wanted, attempt, can_keep=stored.can_keep_secret)
    name = stored.name
    keys = ClusterKeys(connection)
    # An owner who names a receiver only now has run `forward` under the default name.
    adopt_names = (find_name(keys, one, settings.destination) for one in (name, settings.default_name))
    request = auto_forward_pb2.StartAutoForwardRequest(
        name=name,
        url=wanted.url,
        token=wanted.token,
        password=wanted.password,
        ca=wanted.ca,
        options=options,
        start_unix_nano=start_ns,
        destination=settings.destination,
        adopt_name=next((one for one in adopt_names if find_head(keys, one)), ""),
        reaches="".join(reaches),
        keeps_secret=stored.can_keep_secret and not (wanted.token or wanted.password),
    )
    response = connection.call(START_AUTO_FORWARD, request)
    # Of two clusters that close a circle at once, the later one finds the other's `reaches` only now.
    failure = attempt(settings)[0] if request.reaches and response.changed else None
    if failure and failure.cause is Cause.CIRCLE:
        connection.call(STOP_AUTO_FORWARD, auto_forward_pb2.StopAutoForwardRequest(name=name))
        raise ConditionFailed(
            f"{settings.receiver} takes no readings: {failure}. The forwarding to {name} is off{_CIRCLE_ADVICE}"
        )
    note(f"the cluster forwards to {settings.receiver} as {name}{'' if response.changed else ' (unchanged)'}")
    if text := _options_text(auto_forward_pb2.ForwardReceiver(options=options, has_ca=bool(wanted.ca))):
        note(f"its options are {text}")
    warn_if_nothing_matches(connection, settings.selection)
    _note_start(request, response)
    for before in earlier.receivers:
        if before.name != name:
            note(f"it still forwards to {before.address} as {before.name} too")
    note("`sudo raftberry auto-forward` shows how far it is")


def _note_start(
    request: auto_forward_pb2.StartAutoForwardRequest, response: auto_forward_pb2.StartAutoForwardResponse
) -> None:
    if request.keeps_secret:
        note("it keeps its secret")
    if response.has_erased_secret:
        note(
            "warning: its secret is erased, because the URL has changed. If the receiver needs one, type the command "
            "again with it"
        )
    if response.has_replaced_other:
        note(
            f"warning: {request.name} stood for another database or other readings, which are not forwarded any more. "
            "To have both, turn that on again with another --name"
        )
    if response.has_adopted:
        note(
            f"it continues from the position of `raftberry forward` ({request.adopt_name}). Stop that command now on "
            "every node, and delete its units, which hold the token"
        )
    elif response.had_position and response.changed:
        note("it continues from its position")
    elif not response.had_position and not request.HasField("start_unix_nano"):
        note("it also sends the stored readings")


def _try(
    cluster_id: str, note_reaches: Callable[[str], None], settings: Settings, *, allows_loopback: bool
) -> tuple[Failure | None, str]:
    """Try the receiver once. Return why it would take no readings, as a failure and in words."""
    connector = connector_of(settings.receiver, allows_loopback=allows_loopback)
    site = settings.site(cluster_id, is_unattended=True)
    failure = try_receiver(settings.receiver, connector, site, note_reaches)
    return failure, connector.refusal if failure and failure.cause is Cause.ADDRESS_REFUSED else str(failure)


def _try_with_secret(
    stored: StoredReceiver, attempt: Callable[[Settings], tuple[Failure | None, str]], *, can_keep: bool
) -> Settings:
    """Try the receiver, and ask for a secret if it wants one and has got none. The secret is added to `stored`.

    can_keep: the cluster has a secret for this URL, which no command can read. The answer may then be empty.
    """
    hint = " (empty keeps the stored one)" if can_keep else ""
    _settings(stored)  # A wrong URL is refused before any question.
    has_user = bool(urlsplit(stored.url).username) and not stored.token
    if has_user:
        stored.password = os.environ.get("INFLUX_PASSWORD", "") or _ask(f"Password{hint}")
    while True:
        settings = _settings(stored)
        failure, reason = attempt(settings)
        if failure is None:
            return settings
        wants_secret = failure.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
        if wants_secret and not (has_user or stored.token):
            stored.token = _ask(f"Token{hint}").strip()
            if stored.token:
                continue
        if wants_secret and can_keep and not (stored.token or stored.password):
            return settings
        advice = ""
        if wants_secret:
            advice = "; check the secret and the URL's path. A script pipes the secret in"
        elif failure.cause is Cause.CIRCLE:
            advice = _CIRCLE_ADVICE
        elif failure.cause is Cause.NEEDS_TLS:
            advice = "; begin the URL with https://"
        elif failure.status in (HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED):
            advice = "; check the URL's path, and that any database which it names exists"
        elif failure.cause is Cause.CERTIFICATE:
            advice = "; give its CA with --receiver-ca"
        raise ConditionFailed(f"{settings.receiver} takes no readings: {reason}. Nothing was changed{advice}")


def _settings(stored: StoredReceiver) -> Settings:
    try:
        return settings_of(stored)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="URL") from error


def _ask(prompt: str) -> str:
    return ask_password(prompt).decode(errors="replace")


def _read_certificates(path: Path) -> str:
    """Return the certificates of a PEM file. A private key beside them is left out, since the text is replicated."""
    with path.open("rb") as file:
        content = file.read(FORWARD_SETTING_BYTES_MAX + 1)
    if len(content) > FORWARD_SETTING_BYTES_MAX:
        message = f"it has more than {FORWARD_SETTING_BYTES_MAX} bytes; give only the CA of the receiver"
        raise click.BadParameter(message, param_hint="--receiver-ca")
    certificates = "".join(f"{one}\n" for one in _CERTIFICATE.findall(content.decode("ascii", "replace")))
    try:
        client_context(cadata=certificates or "none")
    except OSError as error:
        raise click.BadParameter("it holds no certificate in PEM", param_hint="--receiver-ca") from error
    return certificates


@auto_forward.command()
@click.option("--name", help="End only the forwarding to this receiver.  [default: all]")
@pass_connection
def off(connection: Connection, name: str | None) -> None:
    """End the forwarding, and erase the receiver's secret.

    Retention no longer waits for readings that are not delivered. The position stays, so the same `on` continues
    from it.

    \b
    Example: sudo raftberry auto-forward off
    """
    if name == "":
        raise click.BadParameter("it is empty", param_hint="--name")
    response = connection.call(STOP_AUTO_FORWARD, auto_forward_pb2.StopAutoForwardRequest(name=name))
    if response.names:
        note(
            f"the cluster no longer forwards to {', '.join(response.names)}; the secret is erased, the position stays"
        )
        return
    others = connection.call(GET_AUTO_FORWARD, auto_forward_pb2.GetAutoForwardRequest()).receivers
    if others:
        names = ", ".join(receiver.name for receiver in others)
        raise NotFound(f"there is no receiver {name}: nothing was changed; the cluster forwards to {names}")
    note("auto-forward is off (unchanged)")


@click.command("forward-for-node")
def forward_for_node() -> None:
    """Forward readings for the node that has started this process, and whose socket is its stdin."""
    run_process(socket.socket(fileno=0))
