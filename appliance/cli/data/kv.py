"""kv: put, get, delete, list, watch, lock.

Values are bytes. They are shown as text where they are UTF-8, else as base64 with `encoding: base64`.
"""

from __future__ import annotations

import base64
import importlib
import math
import shutil
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import click

from appliance import limits
from appliance.cli.arguments import ValueCommand
from appliance.cli.common import (
    CONSISTENCIES,
    COUNTER_MAX,
    DurationType,
    consistency_option,
    note,
    output_option,
    producer_options,
    require_producer_pair,
    whole_seconds,
)
from appliance.cli.connecting import pass_connection
from appliance.cli.output import Row, emit, emit_change, emit_forever, emit_one
from appliance.cli.questions import confirm, confirm_at_terminal, is_at_terminal
from appliance.errors import InvalidArgument, NotFound, PermissionDenied
from appliance.host.programs.guardian import Guardian
from appliance.names.globs import literal_prefix
from appliance.rpc.methods import DELETE, GET, LIST, PUT, WATCH_KEYS
from appliance.times.nanoseconds import SECOND_NS
from appliance.times.text import Instant
from appliance.util.shell import shell_command
from appliance.util.units import Duration, parse_duration
from raftberry.v1 import key_value_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.locks import TTL_S, TTL_S_MIN, Lock
from raftberry_grpc.watcher import watch_log

COLUMNS: Final = ("key", "value", "mod_revision", "version", "ttl_seconds", "changed", "changed_by")
LOCK_COLUMNS: Final = ("lock_holder", "locked_since")
EVENT_COLUMNS: Final = ("event", "key", "value", "mod_revision", "index", "changed", "changed_by")

GRACE_SHARE: Final = 0.1
GRACE_S_MAX: Final = 10.0
"""The time between SIGTERM and SIGKILL for a program that has lost its lock: half of what is left of the ttl."""

IMPORTED_AT_FIRST_USE: Final = ("encodings.idna", "grpc._channel")
"""Modules that libraries import late. A lock runs for months, and by then an upgrade may have deleted them."""

if_revision_option = click.option(
    "--if-mod-revision",
    type=click.IntRange(0, COUNTER_MAX),
    help="Act only if the key has this revision. 0 means that the key must not exist.",
)


@click.group()
def kv() -> None:
    """Store and read keys and values, such as the settings of your programs. They are replicated like readings.

    \b
    Example: raftberry kv put heating/target 21
    """


@kv.command(cls=ValueCommand)
@click.argument("key")
@click.argument("value", required=False)
@click.option(
    "--file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Take the value from this file.",
)
@if_revision_option
@click.option("--ttl", type=DurationType(), help="Delete the key after this time without a put: 30s, 1h.")
@producer_options
@pass_connection
@output_option
def put(
    connection: Connection,
    key: str,
    value: str | None,
    file: Path | None,
    if_mod_revision: int | None,
    ttl: Duration | None,
    producer: str | None,
    sequence: int | None,
    output: str,
) -> None:
    """Set KEY to VALUE.

    \b
    Example: raftberry kv put heating/target 21 --if-mod-revision 0
    """
    require_producer_pair(producer, sequence)
    if (value is None) == (file is None):
        raise click.UsageError("Give a VALUE or a --file.")
    ttl_seconds = 0 if ttl is None else whole_seconds("--ttl", ttl)
    content = file.read_bytes() if file else (value or "").encode(errors="surrogateescape")
    if len(content) > limits.VALUE_BYTES_MAX:
        raise click.BadParameter(
            f"{len(content)} bytes; a value has at most {limits.VALUE_BYTES_MAX}: keys hold settings, not files.",
            param_hint="--file" if file else "VALUE",
        )
    # Only for a person, as it costs a further call.
    if is_at_terminal() and (holder := _holder_of(connection, key)):
        note(f"{key} is a lock, which {holder} holds. Its next renewal overwrites your value")
        confirm("Overwrite the lock?", instead=None)
    request = key_value_pb2.PutRequest(
        key=key,
        value=content,
        if_mod_revision=if_mod_revision,
        ttl_seconds=ttl_seconds,
        producer_id=producer or "",
        sequence=sequence or 0,
    )
    response = connection.call(PUT, request, is_repeatable=sequence is not None)
    row: Row = {"mod_revision": response.mod_revision, "index": response.index, "term": response.term}
    settings: Row = {"key": key, "value_bytes": len(content), "ttl_seconds": ttl_seconds or None}
    emit_change(settings, row | {"duplicate": response.duplicate}, output)


@kv.command()
@click.argument("key")
@click.option("--raw", is_flag=True, help="Print only the value, byte for byte.")
@consistency_option
@pass_connection
@output_option
def get(connection: Connection, key: str, raw: bool, consistency: str, output: str) -> None:
    """Show the value of KEY; exit status 4 if there is none.

    \b
    Example: raftberry kv get heating/target --raw
    """
    request = key_value_pb2.GetRequest(key=key, consistency=CONSISTENCIES[consistency])
    response = connection.call(GET, request)
    if not response.HasField("key_value"):
        raise NotFound(f"{key}: no such key")
    if raw and sys.stdout.isatty():
        sys.stdout.write(response.key_value.value.decode(errors="backslashreplace"))
    elif raw:
        sys.stdout.buffer.write(response.key_value.value)
    else:
        pair = response.key_value
        emit_one(_row(pair) | (_lock_row(pair) if pair.lock_holder else {}), output)


@kv.command()
@click.argument("key")
@if_revision_option
@click.option("--yes", is_flag=True, help="Do not ask before a lock is deleted.")
@producer_options
@pass_connection
@output_option
def delete(
    connection: Connection,
    key: str,
    if_mod_revision: int | None,
    yes: bool,
    producer: str | None,
    sequence: int | None,
    output: str,
) -> None:
    """Delete KEY; exit status 4 if there was none. At a terminal, it asks before it deletes a lock.

    \b
    Example: raftberry kv delete heating/target
    """
    require_producer_pair(producer, sequence)
    _warn_of_lock(connection, key, yes=yes)
    request = key_value_pb2.DeleteRequest(
        key=key, if_mod_revision=if_mod_revision, producer_id=producer or "", sequence=sequence or 0
    )
    response = connection.call(DELETE, request, is_repeatable=sequence is not None)
    if not response.deleted and not response.duplicate:
        raise NotFound(f"{key}: no such key")
    emit_one({"index": response.index, "term": response.term, "duplicate": response.duplicate}, output)


@kv.command("list")
@click.argument("prefix", default="")
@click.option(
    "--limit",
    type=click.IntRange(0, 2**32 - 1),
    default=0,
    help="List at most this many keys.  [default: no limit]",
)
@consistency_option
@pass_connection
@output_option
def list_keys(connection: Connection, prefix: str, limit: int, consistency: str, output: str) -> None:
    """List keys that begin with PREFIX (default: all). The table cuts long values; -o json has them whole.

    A lock is shown with its holder, and the time at which that one took it.

    \b
    Example: raftberry kv list heating/ -o json
    """
    request = key_value_pb2.ListRequest(prefix=prefix, limit=limit, consistency=CONSISTENCIES[consistency])
    with _suggesting_prefix(prefix):
        responses = connection.collect(LIST, request)
    pairs = [pair for response in responses for pair in response.key_values]
    rows = (_row(pair) | _lock_row(pair) for pair in pairs)
    if output != "table":
        emit(rows, (*COLUMNS, *LOCK_COLUMNS), output)
    elif any(pair.lock_holder for pair in pairs):
        # A lock's value only repeats its holder.
        shown = (row | {"value": None} if row["lock_holder"] else row for row in rows)
        emit(shown, ("key", *LOCK_COLUMNS, *COLUMNS[1:]), output)
    else:
        emit(rows, COLUMNS, output)


@kv.command("watch")
@click.argument("key", default="")
@click.option("--prefix", "is_prefix", is_flag=True, help="Watch all keys that begin with KEY.")
@click.option(
    "--after",
    type=click.IntRange(0, COUNTER_MAX),
    help="Resume after this log index. 0: all that is kept.  [default: from now]",
)
@pass_connection
@output_option
def watch_key(connection: Connection, key: str, is_prefix: bool, after: int | None, output: str) -> None:
    """Show changes of KEY (default: of all keys) as they are committed.

    \b
    Example: raftberry kv watch heating/ --prefix -o jsonl
    """
    request = key_value_pb2.KeyValueServiceWatchRequest(
        key=key, is_prefix=is_prefix or not key, after_index=after
    )
    entries = watch_log(connection, WATCH_KEYS, request, on_trouble=note)
    with _suggesting_prefix(key, "--prefix"):
        emit_forever(_event_rows(entries), EVENT_COLUMNS, output)


@kv.command("lock")
@click.argument("key")
@click.argument("program", nargs=-1, required=True)
@click.option(
    "--ttl",
    type=DurationType(),
    default=f"{TTL_S}s",
    show_default=True,
    help=f"The time after which another holder takes over if this one dies. At least {TTL_S_MIN}s.",
)
@click.option(
    "--wait",
    type=DurationType(lambda typed: Duration(0) if typed == "0" else parse_duration(typed)),
    help="Give up after this time, with exit status 5. With 0, run only if the lock is free.  [default: no limit]",
)
@pass_connection
def lock_key(
    connection: Connection, key: str, program: tuple[str, ...], ttl: Duration, wait: Duration | None
) -> None:
    """Wait for the lock KEY, and run PROGRAM while holding it. Put -- before PROGRAM.

    The program gets the lock's fencing token in RAFTBERRY_LOCK_REVISION. Signals are passed on to it, and the command
    ends with its status. If the lock is lost, the program and its children get SIGTERM and then SIGKILL before another
    holder can start, and the exit status is 75. The command learns the other nodes, and keeps the lock when one fails.

    \b
    Example: raftberry kv lock pump/controller --ttl 5s -- python3 control.py
    """
    ttl_s = whole_seconds("--ttl", ttl)
    try:
        lock = Lock(connection.clone, key, ttl_s)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--ttl") from error
    # Otherwise a standby would find its mistake on the day that it has to take over.
    if shutil.which(program[0]) is None:
        raise click.BadParameter(f"{program[0]} is not found, or is not executable.", param_hint="PROGRAM")
    for name in IMPORTED_AT_FIRST_USE:
        importlib.import_module(name)
    context = click.get_current_context()
    guardian = Guardian(
        program,
        _without_bundle(context.obj),
        token_variable="RAFTBERRY_LOCK_REVISION",
        grace_s=min(GRACE_SHARE * ttl_s, GRACE_S_MAX),
        say=note,
    )
    failures: list[Exception] = []

    def acquire() -> None:
        try:
            lock.acquire(
                lambda holder: note(f"waiting for the lock {key}, which {holder} holds"),
                guardian.allow,
                timeout_s=math.inf if wait is None else wait / SECOND_NS,
            )
        except Exception as error:  # noqa: BLE001 - the main thread raises it
            failures.append(error)
            guardian.cancel()

    threading.Thread(target=acquire, name="lock", daemon=True).start()
    status = guardian.wait()
    if failures:
        raise failures[0]
    lock.release()
    context.exit(status)


def _holder_of(connection: Connection, key: str) -> str:
    """Return who holds a key as a lock, or ""."""
    try:
        return connection.call(GET, key_value_pb2.GetRequest(key=key)).key_value.lock_holder
    except (NotFound, PermissionDenied):  # a token may change keys that it cannot read
        return ""


def _warn_of_lock(connection: Connection, key: str, *, yes: bool) -> None:
    """Say what the delete of a lock may cause, and ask at a terminal. Raises Abort."""
    if holder := _holder_of(connection, key):
        note(
            f"{key} is a lock, which {holder} holds. If it is deleted, a waiting program starts at once, while the "
            "holder continues until its next renewal: both may act at the same time. Stop the holder instead, which "
            "releases the lock"
        )
        confirm_at_terminal("Delete the lock?", yes=yes)


def _without_bundle(environment: Mapping[str, str]) -> dict[str, str]:
    """Undo what the executable's loader has set. Another program must not load the libraries of our bundle."""
    kept = {name: value for name, value in environment.items() if not name.startswith("_PYI_")}
    if getattr(sys, "frozen", False):
        kept.pop("LD_LIBRARY_PATH", None)
        if original := kept.pop("LD_LIBRARY_PATH_ORIG", None):
            kept["LD_LIBRARY_PATH"] = original
    return kept


@contextmanager
def _suggesting_prefix(typed: str, *options: str) -> Iterator[None]:
    """Add to the refusal of a glob the command that takes its literal prefix."""
    try:
        yield
    except InvalidArgument as error:
        prefix = literal_prefix(typed)
        if prefix == typed or error.field not in ("prefix", "key"):
            raise
        command = shell_command(click.get_current_context().command_path, prefix, options=options)
        raise InvalidArgument(
            error.field, f"{error.description}. Keys are chosen by their prefix: {command}"
        ) from error


def _event_rows(entries: Iterator[list[key_value_pb2.KeyValueServiceWatchResponse]]) -> Iterator[Row]:
    for entry in entries:
        for response in entry:
            for event in response.events:
                kind = key_value_pb2.KeyValueEvent.Kind.Name(event.kind)
                name = kind.removeprefix("KIND_").lower()
                yield {"event": name, **_row(event.key_value), "index": entry[-1].index}


def _row(one: key_value_pb2.KeyValue) -> Row:
    try:
        value = one.value.decode()
        encoding = "utf-8"
    except UnicodeDecodeError:
        value = base64.b64encode(one.value).decode()
        encoding = "base64"
    return {
        "key": one.key,
        "value": value,
        "encoding": encoding,
        "create_revision": one.create_revision,
        "mod_revision": one.mod_revision,
        "version": one.version,
        "ttl_seconds": one.ttl_seconds,
        "changed": _to_the_second(one.changed_unix_nano),
        "changed_by": one.changed_by,
    }


def _lock_row(one: key_value_pb2.KeyValue) -> Row:
    since = _to_the_second(one.created_unix_nano) if one.lock_holder else ""
    return {"lock_holder": one.lock_holder, "locked_since": since}


def _to_the_second(unix_ns: int) -> Instant | str:
    """Return a time to the second, or "" for one that is not recorded."""
    return Instant(unix_ns // SECOND_NS * SECOND_NS) if unix_ns else ""
