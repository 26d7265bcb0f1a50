"""The root command, and the one place where errors become a line on stderr and an exit status.

Invariant: no traceback reaches a user unless RAFTBERRY_TRACEBACK is set. Commands are imported lazily, so that
`raftberry version` does not wait for gRPC.
"""

from __future__ import annotations

import gc
import importlib
import os
import sys
from collections.abc import Sequence
from typing import Final

import click

from appliance import errors
from appliance.cli.help import SECTIONS, suggest_synonyms, suggestions
from appliance.cli.standard_streams import OutputFailed, ReaderGone, abandon_output, guard_streams

EXIT_OK: Final = 0
EXIT_ERROR: Final = 1
EXIT_USAGE: Final = 2
EXIT_NO_QUORUM: Final = 3
EXIT_NOT_FOUND: Final = 4
EXIT_CONFLICT: Final = 5
EXIT_INTERRUPTED: Final = 130

TRACEBACK_VARIABLE: Final = "RAFTBERRY_TRACEBACK"

CIPHERS_VARIABLE: Final = "GRPC_SSL_CIPHER_SUITES"
RESTRICTED_CIPHERS: Final = "ECDHE-RSA-AES256-GCM-SHA384"
"""A cipher suite that leaves only TLS 1.3.

It is for TLS 1.2 and RSA keys, and none of our certificates has an RSA key. gRPC's Python API has no setting for the
version.
"""

RESOLVER_VARIABLE: Final = "GRPC_DNS_RESOLVER"
SYSTEM_RESOLVER: Final = "native"
"""The machine's own resolver. It finds `pi-1.local` by mDNS, while gRPC's default asks DNS servers only."""

COMMANDS: Final = {
    "serve": ("appliance.cli.machine.serve:serve", "Run one node."),
    "dev": ("appliance.cli.machine.dev:dev", "Run a whole cluster on this machine, for trying and testing."),
    "login": (
        "appliance.cli.cluster.login:login",
        "Open the dashboard on a phone: prints a link and its QR code.",
    ),
    "write": ("appliance.cli.data.readings:write", "Write one reading."),
    "latest": ("appliance.cli.data.readings:latest", "Show the latest reading of each series."),
    "query": ("appliance.cli.data.readings:query", "Show the readings of a time range, raw or aggregated."),
    "watch": ("appliance.cli.data.readings:watch", "Show readings as they are committed."),
    "series": ("appliance.cli.data.series:series", "List series; set their names and units; delete them."),
    "correction": (
        "appliance.cli.data.correction:correction",
        "Hide wrong readings, convert units, join replaced sensors.",
    ),
    "device": ("appliance.cli.data.device:device", "List devices; name them, give them a room, hide them."),
    "price": ("appliance.cli.data.price:price", "Give meters prices, to see what their use has cost."),
    "view": ("appliance.cli.data.view:view", "Keep charts of the dashboard under a name."),
    "settings": (
        "appliance.cli.settings:settings",
        "Print all settings as a script, to compare or copy them.",
    ),
    "arrivals": ("appliance.cli.data.arrivals:arrivals", "Show who last wrote, and who was refused and why."),
    "kv": ("appliance.cli.data.kv:kv", "Store and read keys and values."),
    "status": ("appliance.cli.cluster.status:status", "Show each node: role, term, lag, rate, size."),
    "top": ("appliance.cli.cluster.status:top", "The same as `status --live`."),
    "members": ("appliance.cli.cluster.members:members", "List, add, remove, promote and move members."),
    "transfer": ("appliance.cli.cluster.status:transfer", "Hand leadership to another member."),
    "name": ("appliance.cli.cluster.name:name", "Show or set the cluster's name."),
    "address": (
        "appliance.cli.cluster.address:address",
        "Show or set the cluster's shared IP address.",
    ),
    "invite": (
        "appliance.cli.cluster.invite:invite",
        "Let another machine join; prints what to type there.",
    ),
    "join": ("appliance.cli.cluster.forming:join", "Join this machine to a cluster."),
    "secret": ("appliance.cli.cluster.secret:secret", "Make the secret from which devices form a cluster."),
    "token": ("appliance.cli.cluster.token:token", "Create, list and revoke the tokens of programs."),
    "policy": ("appliance.cli.data.policy:policy", "Set how long readings and their roll-ups are kept."),
    "alarm": ("appliance.cli.data.alarm:alarm", "Get a notification when a reading is wrong or missing."),
    "mqtt": ("appliance.cli.mqtt.group:mqtt", "Run the cluster's MQTT broker, or read your own."),
    "recover": (
        "appliance.cli.cluster.recover:recover",
        "Make a new cluster from one node, after losing the majority.",
    ),
    "import": (
        "appliance.cli.data.importing.command:import_files",
        "Import readings from files or from InfluxDB.",
    ),
    "database": ("appliance.cli.data.database:database", "Keep a database of InfluxDB's clients apart."),
    "export": ("appliance.cli.data.export_command:export_csv", "Write readings to a CSV file."),
    "forward": ("appliance.cli.data.forward:forward", "Send readings on to a larger database."),
    "auto-forward": (
        "appliance.cli.data.auto_forward:auto_forward",
        "Have the cluster forward automatically; show how far it is.",
    ),
    "backup": (
        "appliance.cli.cluster.backup:backup_command",
        "Write a backup of the running cluster to a file.",
    ),
    "auto-backup": (
        "appliance.cli.cluster.auto_backup:auto_backup",
        "Have a node write backups automatically; show the last one.",
    ),
    "restore": ("appliance.cli.cluster.backup:restore_command", "Make a new cluster of one from a backup."),
    "verify": ("appliance.cli.cluster.verify:verify", "Check that all nodes hold the same data."),
    "doctor": (
        "appliance.cli.machine.doctor:doctor",
        "Check this machine and its node, and say what to change.",
    ),
    "bench": (
        "appliance.cli.machine.bench:bench",
        "Measure the running cluster: writes, streams, reads, watches.",
    ),
    "drill": (
        "appliance.cli.machine.drill:drill",
        "Cause failures in a test cluster, and measure their cost.",
    ),
    "sensor": ("appliance.cli.data.sensor:sensor", "Stream this machine's own sensors into the cluster."),
    "wired": ("appliance.cli.data.wired:wired", "Show the sensors that are wired to the nodes."),
    "version": ("appliance.cli.machine.version:version", "Show the version."),
    "help": ("appliance.cli.help:help_command", "List the commands, or explain one."),
}

HIDDEN_COMMANDS: Final = {
    "bundle-for-node": "appliance.cli.machine.doctor:bundle_for_node",
    "check-data": "appliance.cli.machine.check_data:check_data",
    "check-host-backup": "appliance.cli.cluster.backup:check_host_backup",
    "forward-for-node": "appliance.cli.data.auto_forward:forward_for_node",
    "pass-certificate": "appliance.cli.cluster.secret:pass_certificate",
    "pass-secret": "appliance.cli.cluster.secret:pass_secret",
}
"""Commands for the project's own scripts and processes. The help does not list them."""

EPILOG: Final = """\
Exit status: 0 ok, 1 error, 2 usage, 3 no quorum or no node reachable, 4 not found, 5 conflict.

Nodes are named with --endpoint HOST:PORT (repeatable) or RAFTBERRY_ENDPOINTS=HOST:PORT,HOST:PORT.
"""


def load_command(location: str) -> click.Command:
    """Import the command at `MODULE:NAME`."""
    module_name, _, attribute = location.partition(":")
    # Imported modules are never garbage. Collecting during the import would cost 5% of a node's start, and each
    # of three later passes over them another 5%.
    gc.disable()
    try:
        command = getattr(importlib.import_module(module_name), attribute)
    finally:
        gc.freeze()
        gc.enable()
    assert isinstance(command, click.Command)
    return command


class LazyGroup(click.Group):
    """A group whose commands live in modules that are imported on use."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        location = COMMANDS[cmd_name][0] if cmd_name in COMMANDS else HIDDEN_COMMANDS.get(cmd_name)
        return None if location is None else load_command(location)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        try:
            return super().resolve_command(ctx, args)
        except click.NoSuchCommand as error:
            if lines := suggestions(error.command_name):
                ctx.fail(f"No such command {error.command_name!r}. You may want:\n{lines}")
            raise click.NoSuchCommand(error.command_name, possibilities=COMMANDS, ctx=ctx) from error

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        width = max(map(len, COMMANDS))
        for title, names in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), COMMANDS[name][1]) for name in names])


def _show_version(context: click.Context, _: click.Parameter, is_asked: bool) -> None:
    if is_asked:
        command = context.command
        assert isinstance(command, LazyGroup)
        version = command.get_command(context, "version")
        assert version is not None
        context.invoke(version)
        context.exit()


@click.group(cls=LazyGroup, epilog=EPILOG, context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    *("--version", "-V"),
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_show_version,
    help="Show the version.",
)
def cli() -> None:
    """Raftberry: sensor readings on a small cluster. Acknowledged means on disk on a majority.

    \b
    Try it:
      raftberry dev
      raftberry write kitchen temperature 21.5
      raftberry latest
    """


def run(arguments: Sequence[str]) -> int:
    """Run a command line and return its exit status. Never raises, unless RAFTBERRY_TRACEBACK is set."""
    guard_streams()
    # A program that a command starts gets the environment of the user.
    environment = dict(os.environ)
    # gRPC reads this when the command imports it. Its own log lines are not meant for users.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    os.environ[CIPHERS_VARIABLE] = RESTRICTED_CIPHERS
    os.environ.setdefault(RESOLVER_VARIABLE, SYSTEM_RESOLVER)
    # No command does linear algebra, and each idle thread of numpy's OpenBLAS would spin for 0.1 s at its start.
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    try:
        status = cli.main(args=list(arguments), prog_name="raftberry", standalone_mode=False, obj=environment)
        sys.stdout.flush()
    except ReaderGone:
        abandon_output()
        return EXIT_OK
    except (KeyboardInterrupt, click.Abort):
        return EXIT_INTERRUPTED
    except Exception as error:
        if isinstance(error, OutputFailed):
            abandon_output()
        if os.environ.get(TRACEBACK_VARIABLE):
            raise
        return _report_error(error, arguments)
    return status if isinstance(status, int) else EXIT_OK


def exit_status(error: BaseException) -> int:
    if isinstance(error, click.ClickException):
        return error.exit_code
    for kinds, status in _STATUSES:
        if isinstance(error, kinds):
            return status
    return EXIT_ERROR


_STATUSES: Final[tuple[tuple[tuple[type[errors.RaftberryError], ...], int], ...]] = (
    ((errors.ConfigurationError, errors.InvalidArgument, errors.WrittenByOlder), EXIT_USAGE),
    ((errors.NoLeader, errors.Quarantined), EXIT_NO_QUORUM),
    ((errors.NotFound,), EXIT_NOT_FOUND),
    ((errors.ConditionFailed, errors.SequenceReused), EXIT_CONFLICT),
)


def _report_error(error: Exception, arguments: Sequence[str]) -> int:
    """Print an error for the user, and return its exit status."""
    if isinstance(error, click.NoSuchCommand):
        suggest_synonyms(error).show()
    elif isinstance(error, click.ClickException):
        error.show()
    elif isinstance(error, errors.RaftberryError) and error.leaves_doubt:
        _print_error(f"{error}\nThe outcome is unknown: it may or may not have been applied.")
    elif isinstance(error, errors.RaftberryError):
        _print_error(str(error))
    elif isinstance(error, OSError):
        _print_error(f"{error.filename}: {error.strerror}" if error.filename else str(error))
    elif isinstance(error, UnicodeEncodeError) and (wrong := _first_non_utf8(arguments)):
        _print_error(f"the argument '{wrong}' is not UTF-8, as names, patterns and labels are; type it again")
        return EXIT_USAGE
    else:
        _print_error(
            f"internal error: {type(error).__name__}: {error}\n"
            f"Please report it, with the trace that {TRACEBACK_VARIABLE}=1 shows."
        )
    return exit_status(error)


def _first_non_utf8(arguments: Sequence[str]) -> str:
    """Return the first argument that is not valid UTF-8, with its bad bytes escaped, or "".

    Protobuf strings cannot carry such an argument. It is not rejected up front, because values and paths may be any
    bytes.
    """
    readable = (os.fsencode(argument).decode("utf-8", "backslashreplace") for argument in arguments)
    return next((text for text, argument in zip(readable, arguments, strict=True) if text != argument), "")


def _print_error(text: str) -> None:
    click.echo(f"raftberry: {text}", err=True)
