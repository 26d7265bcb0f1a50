"""`sdk_tour.py NAME NODE...` makes each call of the SDK once, with whatever gRPC and protobuf this Python has."""

import sys

from raftberry_grpc import Client, ConditionFailed, PermissionDenied

name, *nodes = sys.argv[1:]
refused = []
with Client(nodes, spool=None, on_error=refused.append, timeout_s=120) as client:
    readings, changes = client.watch(name, "bar"), client.watch_keys(f"{name}/limit")
    client.write(name, {"bar": 3.1, "state": "on"})
    client.write_many(name, "starts", [10**18, 10**18 + 1], [2**60, 2**60 + 1])
    client.write("forbidden", {"bar": 1})
    assert not client.flush(120)
    assert [(one.count, type(one.cause)) for one in refused] == [(1, PermissionDenied)]
    assert {one.metric: one.value for one in client.latest(name)} == {
        "bar": 3.1,
        "starts": 2**60 + 1,
        "state": "on",
    }
    assert [one.value for one in client.query(name, "starts", aggregate="count", step="1d")] == [2]
    assert next(readings).value == 3.1
    client.put(f"{name}/limit", b"4")
    assert client.get(f"{name}/limit").value == next(changes).value == b"4"
    try:
        client.put(f"{name}/limit", b"5", if_revision=0)
    except ConditionFailed:
        assert client.delete(f"{name}/limit")
    assert client.entries(name) == []
print("done")
