"""Whatever came and went leaves the memory of the state, also its indexes and caches."""

import gc
from array import array
from collections import deque
from types import FunctionType, ModuleType

import pytest

from appliance.state import StateOptions
from appliance.state.operations import put_key
from appliance.tsdb.options import SegmentSizes
from raftberry.internal.v1.command_pb2 import Operation
from tests.state.broker import changes as mqtt
from tests.state.fakes import Cluster, write

SERIES = {"sensor": "s", "metric": "m"}


def item_count(state):
    """Count the items of all containers that the state can reach."""
    seen, waiting, count = set(), [state], 0
    while waiting:
        one = waiting.pop()
        if id(one) not in seen and not isinstance(one, (type, ModuleType, FunctionType)):
            seen.add(id(one))
            count += len(one) if isinstance(one, (dict, list, set, deque, array)) else 0
            waiting += gc.get_referents(one)
    return count


def queue(node, name, number):
    changes = [mqtt.session(number), mqtt.subscribe(number, name), mqtt.enqueue(b"", {16 * number: number})]
    fields = {"epoch": 1, "sequence": node.state.broker.sequence + 1, "changes": [*changes, mqtt.end(number)]}
    return [{"change_broker": fields}]


COMINGS_AND_GOINGS = {
    "key": lambda _, name, __: [{"put": {"key": name, "ttl_seconds": 9}}] * 2 + [{"delete": {"key": name}}],
    "producer": lambda _, name, __: [{"verify_state": {}, "producer_id": name, "sequence": 1, "token": "t"}],
    "alarm": lambda _, name, __: [
        {
            "set_alarm": {
                "rule": {
                    "name": name,
                    "condition": "ABOVE",
                    "limit": 5,
                    "sensor": "s",
                    "metric": f"[m{name}]",
                }
            }
        },
        {"delete_alarm": {"name": name}},
    ],
    "policy": lambda _, name, __: [
        {"set_policy": {"policy": {"sensor": name, "metric": "m", "keep_nano": 10**12}}},
        {"delete_policy": {"sensor": name, "metric": "m"}},
    ],
    "discovery": lambda _, name, __: [
        {"set_discovery": {"topics": [{"topic": name, "series": series}]}}
        for series in ([SERIES | {"layer": {"device": name}}], [])
    ],
    "session": queue,
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", COMINGS_AND_GOINGS)
def test_the_state_does_not_grow_by_what_came_and_went(kind):
    node = mqtt.serving_cluster(StateOptions(producers_max=2))
    node.commit(write([1], [1.0]), put_key("stays", b"", ttl_seconds=1))
    before = item_count(node.state)
    for number in range(1, 150):
        node.commit(*(Operation(**fields) for fields in COMINGS_AND_GOINGS[kind](node, f"n{number}", number)))
    node.state.forget_outcomes_to(node.state.position.index)
    node.checkpoint()
    assert item_count(node.state) < before + 130


def test_a_checkpoint_is_due_when_memory_has_its_readings():
    node = Cluster(StateOptions(segments=SegmentSizes(memory_readings_max=4)))
    for time in range(1, 5):
        node.commit(write([time], [1.0]))
        assert (node.state.memory_fill(with_compressed=False), node.state.is_memory_full) == (
            time / 4,
            time == 4,
        )


def test_a_hash_that_is_given_up_lets_go_of_its_reader_and_captures():
    node = Cluster()
    rule = {"name": "r", "condition": "ABOVE", **SERIES}
    node.commit(write([1], [1.0], producer_id="p", sequence=1), Operation(set_alarm={"rule": rule}))
    before = item_count(node.state)
    node.state.begin_hash(reader := node.store.snapshot()).close()
    assert (item_count(node.state), reader.is_closed) == (before, True)
