"""Warns of what stays with the old names of series when a database gets another prefix. Loop thread.

A series does not record which database wrote it. So each one that a line wrote under the old prefix may be concerned.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Iterator
from itertools import count

from msgspec import Struct, field

from appliance import limits
from appliance.api.warnings.series import NAMED_MAX, some_names
from appliance.errors import InvalidArgument
from appliance.names.buckets import Bucket, names_test, prefix_of, prefixed
from appliance.names.from_tags import sensor_name
from appliance.names.globs import literal_prefix, matcher
from appliance.names.spelling import composed
from appliance.node.access.access import whole_scope
from appliance.node.standby import AnyNode
from appliance.node.yielding import yielding
from appliance.state import StateMachine
from appliance.state.alarms.patterns import options_of
from appliance.state.retention.shorter_keeping import describe_shorter_keeping
from appliance.tsdb.encoding.series_keys import Names, names_of
from appliance.util.shell import shell_command
from raftberry.v1.database_pb2 import Database
from raftberry.v1.policy_pb2 import ChangeWarning


class _Move(Struct, frozen=True):
    bucket: Bucket
    old_prefix: str
    new_prefix: str

    def renamed(self, sensor: str) -> str:
        return prefixed(self.new_prefix, sensor.removeprefix(self.old_prefix))


class _Stored(Struct):
    """The series under the old prefix. All but the count is about those that lines wrote."""

    series_count: int = 0
    sensors: set[str] = field(default_factory=set)
    example: Names | None = None
    shorter_keeping: list[str] = field(default_factory=list)


async def database_warnings(node: AnyNode, wanted: Database) -> AsyncIterator[ChangeWarning]:
    bucket = Bucket(wanted.name, wanted.policy)
    if any(len(text) > limits.DATABASE_BYTES_MAX for text in (*bucket, wanted.prefix)):
        raise InvalidArgument("set_database", f"each text has at most {limits.DATABASE_BYTES_MAX} bytes")
    before = node.state.settings.separated
    after = before | {bucket: composed(wanted.prefix)}
    move = _Move(bucket, prefix_of(before, bucket), prefix_of(after, bucket))
    if move.old_prefix == move.new_prefix or sensor_name(wanted.prefix) != wanted.prefix:
        return
    if wanted.policy and wanted.prefix:
        yield ChangeWarning(
            code="default_policy",
            text=f"only requests that name the policy {wanted.policy} will reach it. If it is the default, panels stay "
            "empty: keep the other policies apart instead",
        )
    stored = await _find_stored(node, move)
    is_hidden = bool(move.new_prefix) or move.old_prefix in after.values()
    if stored.example or (stored.series_count and is_hidden):
        yield ChangeWarning(code="history_left", text=_history_text(move, stored, is_hidden=is_hidden))
    if blind := await _blind_alarms(node, move, stored.sensors):
        yield ChangeWarning(code="alarms_unwatched", text=_alarms_text(node.state, move, blind))
    for text in stored.shorter_keeping:
        yield ChangeWarning(code="shorter_keeping", text=text)
    tokens = [
        name
        async for name, token in yielding(list(node.state.access.tokens.items()))
        if _loses_scope(token.write, move) or _loses_scope(token.read, move)
    ]
    if tokens:
        scope = f"{move.new_prefix}*"
        command = shell_command("sudo raftberry token create NAME", options=["--write", scope])
        yield ChangeWarning(
            code="tokens_out_of_scope",
            text=f"the scopes of these tokens lack the new names: {some_names(tokens)}. A program that uses one for "
            f"{bucket} needs another: `{command}`, or with --read",
        )


async def _find_stored(node: AnyNode, move: _Move) -> _Stored:
    is_own = names_test(node.state.settings.separated, [move.bucket])
    stored = _Stored()
    async for key in yielding(node.state.series_keys(include_text=True)):
        sensor, metric = names = names_of(key)
        series = node.state.series_by_key(key)
        if series is None or (is_own and not is_own(sensor, metric)):
            continue
        stored.series_count += 1
        if series.packed_origins:
            stored.sensors.add(sensor)
            stored.example = stored.example or names
            if not stored.shorter_keeping:
                pair = names, (move.renamed(sensor), metric)
                stored.shorter_keeping = describe_shorter_keeping(node.state.retention.policies, [pair])
    return stored


def _history_text(move: _Move, stored: _Stored, *, is_hidden: bool) -> str:
    text = (
        f"the stored series ({stored.series_count}) keep their names, history, corrections and descriptions"
    )
    if is_hidden:
        text += f", so InfluxQL finds none of them in {move.bucket}"
    if stored.example is None:
        return text
    sensor, metric = stored.example
    if not is_hidden:
        # InfluxQL would count the readings of a continued series twice, since it still finds the old one.
        return (
            f"{text}. New readings go to other series, such as {move.renamed(sensor)}/{metric}. InfluxQL finds both, "
            "so a history that you have continued or copied counts twice"
        )
    join = shell_command(
        "sudo raftberry correction continue", move.renamed(sensor), metric, options=["--from", sensor, metric]
    )
    text += f". To keep a history, type after the series' next reading, for example: `{join}`"
    if move.old_prefix:
        return text
    copy = shell_command("sudo raftberry import old.csv", options=["--prefix", move.new_prefix])
    return f"{text}. To copy many: `sudo raftberry export old.csv --text --sensor GLOB`, then `{copy}`"


async def _blind_alarms(node: AnyNode, move: _Move, sensors: Collection[str]) -> set[str]:
    """Return the alarms that match one of these sensors, and not its new name."""
    globs = {name: one.rule.sensor for name, one in node.state.alarms.rules.items()}
    # An alarm on imported history has no instance yet.
    blind = {name for name, glob in globs.items() if glob in sensors}
    async for name, sensor, _ in yielding(list(node.state.alarms.instances)):
        if sensor in sensors and not matcher(globs[name])(move.renamed(sensor)):
            blind.add(name)
    return blind & node.state.alarms.rules.keys()


def _alarms_text(state: StateMachine, move: _Move, names: Collection[str]) -> str:
    commands = ", ".join(f"`{one}`" for one in _alarm_copies(state, move, sorted(names)[:NAMED_MAX]))
    return (
        f"these alarms will see no new reading of {move.bucket}: {some_names(names)}. To watch the new names too: "
        f"{commands}. Delete an old alarm whose series then gets no readings"
    )


def _alarm_copies(state: StateMachine, move: _Move, names: Collection[str]) -> Iterator[str]:
    """Yield a command that copies each alarm. The old one may still watch another database."""
    taken = set(state.alarms.rules)
    for name in names:
        rule = state.alarms.rules[name].rule
        numbered = (sensor_name(f"{name}-{number}") for number in count(2))
        taken.add(copy := next(one for one in numbered if one not in taken))
        sensor = move.new_prefix + rule.sensor.removeprefix(move.old_prefix)
        pattern = f"{sensor}/{rule.metric.replace('/', '?')}"
        yield shell_command("sudo raftberry alarm set", copy, pattern, options=options_of(rule))


def _loses_scope(scopes: Collection[str], move: _Move) -> bool:
    """Return whether a scope names series under the old prefix, and none begins as their new names do."""
    starts = tuple(literal_prefix(whole_scope(one)) for one in scopes)
    return any(
        not (move.new_prefix + one.removeprefix(move.old_prefix)).startswith(starts)
        for one in starts
        if one.startswith(move.old_prefix) and not (move.new_prefix and one.startswith(move.new_prefix))
    )
