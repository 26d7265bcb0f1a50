"""mqtt ignore: the topics whose messages are delivered, but not stored."""

from __future__ import annotations

from typing import Final

import click

from appliance.cli.common import note, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.output import Row, changed_field, emit, emit_one
from appliance.cli.questions import confirm
from appliance.cli.warnings import warn_of
from appliance.rpc.methods import (
    ADD_IGNORE_RULE,
    DELETE_IGNORE_RULE,
    DELETE_IGNORED_SERIES,
    LIST_IGNORE_RULES,
    PREVIEW_IGNORE_RULE,
)
from raftberry.v1 import mqtt_ignore_pb2 as pb
from raftberry_grpc.connection import Connection

COLUMNS: Final = ("filter", "exceptions")
REGULARS_SHOWN_MAX: Final = 5
"""The most sensors that the warning names, so that it stays one line."""


@click.group()
def ignore() -> None:
    """Exclude topics from what is stored, from the cluster's broker and from a source.

    \b
    Example: sudo raftberry mqtt ignore add 'rtl_433/+/events/Toyota/#'
    """


@ignore.command()
@click.argument("topic_filter", metavar="FILTER")
@click.option(
    "--except", "exceptions", multiple=True, metavar="FILTER", help="Store these nevertheless; repeatable."
)
@click.option(
    "--delete-series", is_flag=True, help="Also delete the series of these topics, with their readings."
)
@click.option(
    "--delete-older",
    is_flag=True,
    help="Like --delete-series, and also delete older series of such names, whose source is not known.",
)
@click.option("--dry-run", is_flag=True, help="Only show what matches.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask.")
@pass_connection
@output_option
def add(
    connection: Connection,
    topic_filter: str,
    exceptions: tuple[str, ...],
    delete_series: bool,
    delete_older: bool,
    dry_run: bool,
    yes: bool,
    output: str,
) -> None:
    """Stop storing the messages that match FILTER. Subscribers still get them.

    A device or a key in a message counts as a further level of its topic. A filter that is added again keeps its
    exceptions.

    \b
    Examples:
      sudo raftberry mqtt ignore add 'evcc/site/forecast/#' --delete-series
      sudo raftberry mqtt ignore add 'frigate/stats/cpu_usages/#'
      sudo raftberry mqtt ignore add 'home/+/BTtoMQTT/#' --except 'home/+/BTtoMQTT/A4C138F0E1D2/#'
    """
    rule = pb.IgnoreRule(filter=topic_filter, exceptions=exceptions)
    deleted_count = 0
    response = pb.AddIgnoreRuleResponse(changed=False)
    delete_series |= delete_older
    found = connection.call(PREVIEW_IGNORE_RULE, pb.PreviewIgnoreRuleRequest(rule=rule))
    _note_matches(found)
    if delete_series:
        warn_of(connection, delete_ignored_series=rule, include_older=delete_older)
    if not dry_run:
        count = found.series_count + (found.older_count if delete_older else 0)
        if delete_series and count and not yes:
            what = "this series with all its" if count == 1 else f"these {count:,} series with all their"
            confirm(f"Delete {what} readings?")
        elif found.regular_count and not yes and not _is_stored(connection, topic_filter):
            confirm("Stop storing them?")
        response = connection.call(ADD_IGNORE_RULE, pb.AddIgnoreRuleRequest(rule=rule))
        deleted_count = (
            _delete_series(connection, topic_filter, include_older=delete_older) if delete_series else 0
        )
    counts = {
        "series_count": found.series_count,
        "older_count": found.older_count,
        "doubtful_count": found.doubtful_count,
    }
    result = {"changed": True} if deleted_count else changed_field(response)
    emit_one(_row(found.rule) | counts | {"deleted_count": deleted_count} | result, output)
    if dry_run:
        note("nothing was changed")
    elif found.series_count and not delete_series:
        note("the series stay; the same command with --delete-series deletes them")


@ignore.command(name="list")
@pass_connection
@output_option
def list_rules(connection: Connection, output: str) -> None:
    """List the filters that are ignored, with their exceptions.

    \b
    Example: sudo raftberry mqtt ignore list
    """
    emit(map(_row, connection.call(LIST_IGNORE_RULES, pb.ListIgnoreRulesRequest()).rules), COLUMNS, output)


@ignore.command()
@click.argument("topic_filter", metavar="FILTER")
@pass_connection
@output_option
def delete(connection: Connection, topic_filter: str, output: str) -> None:
    """Store the messages that match FILTER again.

    \b
    Example: sudo raftberry mqtt ignore delete 'evcc/site/forecast/#'
    """
    request = pb.DeleteIgnoreRuleRequest(filter=topic_filter)
    response = connection.call(DELETE_IGNORE_RULE, request, is_repeatable=False)
    emit_one({"deleted": topic_filter, "index": response.index, "term": response.term}, output)


def _is_stored(connection: Connection, topic_filter: str) -> bool:
    rules = connection.call(LIST_IGNORE_RULES, pb.ListIgnoreRulesRequest()).rules
    return any(rule.filter == topic_filter for rule in rules)


def _note_matches(found: pb.PreviewIgnoreRuleResponse) -> None:
    if count := found.series_count + found.older_count:
        examples = ", ".join(map(repr, found.sensors))
        note(f"it matches {count:,} series of {found.sensor_count:,} sensors, such as {examples}")
    if found.older_count:
        note(
            f"{found.older_count:,} of these series are older than the record of sources, and may have been "
            "imported or written by a program; only --delete-older deletes them"
        )
    if found.doubtful_count:
        note(
            f"{found.doubtful_count:,} series may come from other topics, an import or a program, and stay in any "
            "case; `raftberry series delete` deletes series by name"
        )
    if found.regular_count:
        examples = ", ".join(map(repr, found.regular_sensors[:REGULARS_SHOWN_MAX]))
        note(
            f"{found.regular_count:,} of the sensors may be your own, such as {examples}; --except keeps one"
        )


def _delete_series(connection: Connection, topic_filter: str, *, include_older: bool) -> int:
    request = pb.DeleteIgnoredSeriesRequest(filter=topic_filter, include_older=include_older)
    count = 0
    while True:
        response = connection.call(DELETE_IGNORED_SERIES, request)
        count += response.series_count
        if not response.has_more:
            return count


def _row(rule: pb.IgnoreRule) -> Row:
    return {"filter": rule.filter, "exceptions": list(rule.exceptions)}
