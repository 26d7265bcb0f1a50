"""Makes the operations that store the descriptions from Home Assistant's MQTT discovery messages.

Invariant: an unchanged topic makes no operation, so repeated messages write nothing. Every operation is valid: texts
are cut to their limits. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import structs

from appliance import limits
from appliance.errors import InvalidArgument
from appliance.names.globs import check_name
from appliance.names.spelling import composed
from appliance.state import StateMachine
from appliance.state.descriptions.discovery import Described, topic_message
from appliance.state.descriptions.layer import CONTROL, RANK_MAX, TEXT_BYTES_MAX, Layer, fields_of
from appliance.state.descriptions.table import DescriptionTable
from appliance.tsdb.encoding.series_keys import key_of, text_key
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.descriptions_pb2 import SetDiscovery

RESERVED_DIVISOR: Final = 4
"""In the last quarter of the space for descriptions, large families of series get no further ones."""


def storable(topic: str, series: Iterable[tuple[str, str, Layer]]) -> Described:
    """Validate the (sensor, metric, layer) of a discovery topic, and return the layers by series, cut to their limits.

    Raises InvalidArgument if the topic or a name is invalid, or if there are too many series.
    """
    if not 0 < len(topic.encode()) <= limits.DISCOVERY_TOPIC_BYTES_MAX:
        raise InvalidArgument("topic", f"a discovery topic has 1 to {limits.DISCOVERY_TOPIC_BYTES_MAX} bytes")
    described = {}
    for sensor, metric, layer in series:
        check_name("sensor", sensor)
        check_name("metric", metric)
        described[sensor, metric] = _within_limits(layer)
        if len(described) > limits.DESCRIBED_PER_OPERATION_MAX:
            raise InvalidArgument(
                "topic", f"it describes more than {limits.DESCRIBED_PER_OPERATION_MAX} series"
            )
    return described


def without_ignored(state: StateMachine, described: Described) -> Described:
    """Drop the descriptions of series that an ignore rule matches, unless such a series still exists."""
    rules = state.settings.ignore_rules.values()
    return {
        names: layer
        for names, layer in described.items()
        if not any(rule.ignores_series(*names) for rule in rules)
        or state.has_series(key_of(*names))
        or state.has_series(text_key(key_of(*names)))
    }


def check_space(state: StateMachine, topic: str, described: Described) -> None:
    """Raise InvalidArgument if space for descriptions is low and a new discovery topic belongs to a large family.

    A family is large if it has more series than there are descriptions left.
    """
    stored = state.descriptions.discovery
    most = limits.DISCOVERED_SERIES_MAX
    left = most - max(stored.series_count, most * stored.size_bytes // limits.DISCOVERED_BYTES_MAX)
    if left <= most // RESERVED_DIVISOR and not stored.of_topic(topic):
        sizes = state.series_limit.family_sizes
        if any(sizes[state.series_limit.family_key(key_of(*names))] > left for names in described):
            raise InvalidArgument("topic", "the last descriptions are for small families of series")


def discovery_operations(
    table: DescriptionTable, topics: Iterable[tuple[str, Described]]
) -> Iterator[Operation]:
    """Yield batched `set_discovery` operations for the topics that differ from the stored ones.

    topics: pairs of a topic and its `storable` form. An empty form removes the topic. Commit each operation before
    taking the next, so that one entry never holds many.
    """
    change = SetDiscovery()
    count = 0
    for topic, described in topics:
        if described == table.discovery.of_topic(topic):
            continue
        weight = max(len(described), 1)
        if count + weight > limits.DESCRIBED_PER_OPERATION_MAX:
            yield Operation(set_discovery=change)
            change = SetDiscovery()
            count = 0
        change.topics.append(topic_message(topic, described))
        count += weight
    if count:
        yield Operation(set_discovery=change)


def _within_limits(layer: Layer) -> Layer:
    fields = fields_of(layer)
    for field in fields.keys() & TEXT_BYTES_MAX.keys():
        fields[field] = _cut(fields[field], TEXT_BYTES_MAX[field])
    if layer.words is not None:
        fields["words"] = tuple(_cut(word, limits.DISPLAY_NAME_BYTES_MAX) for word in layer.words)
    if layer.number_words:
        kept = layer.number_words[: limits.NUMBER_WORDS_MAX]
        fields["number_words"] = tuple(
            (number, _cut(word, limits.DISPLAY_NAME_BYTES_MAX)) for number, word in kept
        )
    if layer.rank is not None:
        fields["rank"] = min(max(layer.rank, 0), RANK_MAX)
    return structs.replace(layer, **fields)


def _cut(text: str, bytes_max: int) -> str:
    """Return a text with spaces for its control characters. One that is too long ends in an ellipsis."""
    encoded = composed(CONTROL.sub(" ", text[: bytes_max + 1]), bytes_max).encode(errors="replace")
    if len(encoded) <= bytes_max and len(text) <= bytes_max:
        return encoded.decode()
    return encoded[: bytes_max - 3].decode(errors="ignore") + "\N{HORIZONTAL ELLIPSIS}"
