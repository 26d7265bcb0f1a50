"""The check that ends a scenario: a node that starts from its checkpoint answers as it did before."""

import difflib
import json

import grpc
from google.protobuf import json_format

from appliance.rpc import methods
from tests.scenarios.runner import clients
from tests.scenarios.runner.machine import LOCAL_SOCKET
from tests.scenarios.runner.shell import format_json

_OF_THE_PROCESS = (methods.GET_STATUS, methods.LIST_ARRIVALS, methods.LIST_MEMBERS)
"""The reads that describe the running process, and not what it stores."""

_LOG_POSITION = {"index", "term"}
"""Each start writes to the log."""

_IN_MEMORY = {
    methods.GET_BROKER: {"problems"},
    methods.LIST_MQTT_CLIENTS: {"address", "away_since_unix_nano"},
}
"""The fields that the broker does not store, or computes by the monotonic clock."""

_QUESTIONS = [
    *(
        (method, method.request())
        for method in methods.METHODS
        if method.descriptor.name.startswith(("Get", "List")) and method not in _OF_THE_PROCESS
    ),
    *(
        (methods.QUERY, methods.QUERY.request(sensor="*", metric="*", include_text=True, raw=is_raw))
        for is_raw in (False, True)
    ),
]


def changes_at_restart(machine):
    """Restart the node, and return the differences in its answers as the lines of a diff."""
    before = _answers()
    machine.stop()
    machine.start()
    changed = [(old, new) for old, new in zip(before, _answers(), strict=True) if old != new]
    old_lines, new_lines = ([line for pair in changed for line in _lines(*pair[side])] for side in (0, 1))
    return list(difflib.unified_diff(old_lines, new_lines, "before the restart", "after it", lineterm=""))


def _lines(name, answer):
    return [f"{name}: {line}" for line in format_json(json.loads(answer)).split("\n")]


def _answers():
    answers = []
    # Calls that begin together share one round of the node, which halves their cost.
    calls = [(method, clients.call(LOCAL_SOCKET, method, request)) for method, request in _QUESTIONS]
    for method, responses in calls:
        try:
            answer = [json_format.MessageToDict(one, preserving_proto_field_name=True) for one in responses]
            answer = _without(_LOG_POSITION | _IN_MEMORY.get(method, set()), answer)
        except grpc.RpcError as error:
            answer = clients.describe_failure(error)
        answers.append((method.name, json.dumps(answer)))
    return answers


def _without(fields, value):
    if isinstance(value, dict):
        return {name: _without(fields, one) for name, one in sorted(value.items()) if name not in fields}
    return [_without(fields, one) for one in value] if isinstance(value, list) else value
