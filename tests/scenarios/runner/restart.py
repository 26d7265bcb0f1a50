"""The check that ends every scenario: a node that starts from its checkpoint answers as it did before."""

import difflib

import grpc
from google.protobuf import json_format

from appliance.rpc import methods
from tests.scenarios.runner import clients
from tests.scenarios.runner.machine import LOCAL_SOCKET
from tests.scenarios.runner.shell import format_json

_OF_THE_PROCESS = (methods.GET_STATUS, methods.LIST_ARRIVALS, methods.LIST_MEMBERS)
"""The reads that describe the running process, and not what it stores."""

_CHANGING_FIELDS = {"index", "term", "problems"}
"""Each start writes to the log, and the broker keeps its problems in memory."""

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
    return list(difflib.unified_diff(before, _answers(), "before the restart", "after it", lineterm=""))


def _answers():
    lines = []
    # Calls that begin together share one round of the node, which halves their cost.
    calls = [(method, clients.call(LOCAL_SOCKET, method, request)) for method, request in _QUESTIONS]
    for method, responses in calls:
        try:
            answer = [
                _stable(json_format.MessageToDict(one, preserving_proto_field_name=True)) for one in responses
            ]
        except grpc.RpcError as error:
            answer = clients.describe_failure(error)
        lines += (f"{method.name}: {line}" for line in format_json(answer).split("\n"))
    return lines


def _stable(value):
    if isinstance(value, dict):
        return {name: _stable(one) for name, one in sorted(value.items()) if name not in _CHANGING_FIELDS}
    return list(map(_stable, value)) if isinstance(value, list) else value
