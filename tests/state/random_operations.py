"""Random operations on a few series, as a cluster of any feature level may find them in its log."""

from __future__ import annotations

from random import Random

import numpy as np

from appliance import features
from appliance.model import ValueType
from appliance.names.policies import Policy, RollUp
from appliance.names.roll_ups import roll_up_metric
from appliance.state import StateOptions
from appliance.state.operations import delete_series, set_series, write_readings
from appliance.state.retention.policies import delete_policy, drop_readings, mark_roll_ups, set_policy
from appliance.times.nanoseconds import SECOND_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.options import SegmentSizes
from raftberry.internal.v1.command_pb2 import Operation, SeriesColumns
from tests.state.fakes import Cluster, columns

SIZES = SegmentSizes(
    own_tail_readings_min=4,
    segments_per_compaction=2,
    batch_readings_max=20,
    slice_bytes=400,
    names_per_slice=2,
)
OPTIONS = StateOptions(series_max=24, producers_max=3, page_bytes=160, segments=SIZES)
"""Bounds so small that these operations reach every limit and every place in the store."""

NAMES = [(sensor, metric) for sensor in "abc" for metric in ("x", "y", "z@1s.count", "w")]
POLICIES = (Policy("*", "*", 3_600 * SECOND_NS, (RollUp(SECOND_NS, 0),)), Policy("a", "x", 60 * SECOND_NS))


def random_operation(rng: Random, node: Cluster) -> Operation:
    """Return a write by name, or another operation on series that the node's level knows. It may be refused."""
    name = rng.choice(NAMES)
    match rng.randrange(20):
        case 0:
            unit = rng.choice("C%")
            return set_series(*name, unit=unit, labels={"l": unit})
        case 1:
            return delete_series(rng.choice([name[0], "[bc]"]), rng.choice([name[1], name[1], "*"]))
        case 2 | 3:
            return drop_readings([(*one, _time(rng)) for one in rng.sample(NAMES, rng.randint(1, 4))])
        case 4:
            return mark_roll_ups(rng.sample(NAMES, rng.randint(1, 8)))
        case 5 | 6:
            return _roll_up(rng, node, name)
        case 7:
            return rng.choice([*map(set_policy, POLICIES), set_policy(POLICIES[0]), delete_policy("*", "*")])
        case 8 if node.state.feature_level > features.FIRST:
            return span_delete(node, name, *sorted((_time(rng), _time(rng))))
    return _write(rng)


def span_delete(node: Cluster, name: tuple[str, str], first: int, last: int) -> Operation:
    """Return a delete as the API forms it: with what stays of the series."""
    kept = [(time, value) for time, value in node.readings(*name).items() if not first <= time <= last]
    series = node.state.find_series(*name)
    operation = Operation(delete_readings={"first_unix_nano": first, "last_unix_nano": last})
    delete = operation.delete_readings
    delete.sensor, delete.metric = name
    delete.reading_count = series.reading_count if series else 0
    if kept:
        delete.kept.first_unix_nano, delete.kept.last_unix_nano = kept[0][0], kept[-1][0]
        delete.kept.last_value = np.array(kept[-1][1]).view(np.uint64).item()
    return operation


def _time(rng: Random) -> int:
    times = (rng.randint(-50, 50), rng.randint(0, 60) * SECOND_NS, TIME_MIN, TIME_MAX)
    return rng.choices(times, (12, 12, 1, 1))[0]


def _write(rng: Random) -> Operation:
    """Return columns of a few series, or one reading of each of many. Sequences repeat, and leave their window."""
    producer, sequence = rng.choice(
        [("", 0)] * 8 + [("p", 1), ("p", 2), ("p", 2_000), ("q", 3), ("r", 1), ("s", 1)]
    )
    if rng.random() < 0.5:
        written = [_columns(rng) for _ in range(rng.randint(1, 3))]
    else:
        names = rng.choice([rng.sample, rng.choices])(NAMES, k=rng.choice([1, 1, 2, 5, 12]))
        first = min(_time(rng), 10**15)
        written = [
            columns([first + place], [place], *name, value_type=_usual_type(name))
            for place, name in enumerate(names)
        ]
    return write_readings(written, producer_id=producer, sequence=sequence)


def _usual_type(name: tuple[str, str]) -> ValueType:
    return ValueType.INTEGER if name[1] == "w" else ValueType.FLOAT


def _columns(rng: Random) -> SeriesColumns:
    count = rng.choice([1, 1, 2, 5, 70, 130, 600])
    start, step = rng.randint(-200, 200), rng.choice([1, 3, -1, 0, SECOND_NS])
    times = [start + step * place if count > 5 else _time(rng) for place in range(count)]
    name, first = rng.choice(NAMES), rng.randint(-9, 9)
    value_type = _usual_type(name) if rng.random() < 0.95 else ValueType.INTEGER
    return columns(times, list(range(first, first + count)), *name, value_type=value_type)


def _roll_up(rng: Random, node: Cluster, name: tuple[str, str]) -> Operation:
    """Return a window as the leader writes it. Its mark may be outdated."""
    series = node.state.find_series(*name)
    mark_index = series.roll_up.marked_index if series and series.roll_up else 2
    count = columns(
        [0], [3], name[0], roll_up_metric(name[1], SECOND_NS, "count"), value_type=ValueType.INTEGER
    )
    rolled = {
        "sensor": name[0],
        "metric": name[1],
        "width_nano": SECOND_NS,
        "mark_index": mark_index - (rng.random() < 0.2),
        "rolled_to_unix_nano": rng.randint(0, 60) * SECOND_NS,
        "columns": [count],
    }
    return Operation(roll_up=rolled)
