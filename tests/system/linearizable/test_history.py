"""How the clients record a write, and what a history needs to pass. checker/ has the tests of the model, in Go."""

from types import SimpleNamespace

import pytest

from raftberry.v1 import reading_pb2
from tests.system.linearizable import clients
from tests.system.linearizable.history import REQUIRED, Operation, Verdict, missing_operations

NODE = SimpleNamespace(name="n1")


@pytest.fixture
def workload():
    return clients.Workload(SimpleNamespace(nodes=[NODE]), "test", 1, reading_pb2.CONSISTENCY_LINEARIZABLE)


def operation(text, name="key"):
    return Operation(0, "n1", name, *text.split(), 0, 1)


@pytest.mark.parametrize(
    ("repeats", "attempts", "recorded"),
    [
        (False, "unknown", "unknown"),
        (False, "refused", "refused"),
        (True, "refused refused refused", "refused"),
        (True, "unknown refused refused", "unknown"),
        (True, "unknown refused ok", "ok"),
        (True, "refused mismatch", "mismatch"),
        (True, "unknown mismatch", "mismatch unknown"),
    ],
)
def test_a_write_stays_unknown_while_an_attempt_may_apply(workload, monkeypatch, repeats, attempts, recorded):
    monkeypatch.setattr(clients, "RETRY_DELAY_S", 0)
    monkeypatch.setattr(clients, "ATTEMPTS_MAX", 3)
    outcomes = attempts.split()
    client = clients.Client(workload, 0, clients.MIXED_KINDS, repeats=repeats)
    monkeypatch.setattr(client, "_attempt", lambda *_: (outcomes.pop(0), 0))
    client.write(NODE, "cas", "key")
    assert [one.outcome for one in workload.history] == recorded.split()
    assert not outcomes


def test_an_object_with_many_unknown_writes_is_only_read(workload):
    first = workload.object_of(clients.SERIES)
    for _ in range(clients.UNKNOWN_WRITES_MAX):
        assert workload.object_of(clients.SERIES) == first
        workload.record(operation("write unknown", first))
    workload.record(operation("latest ok", first))
    assert workload.object_of(clients.SERIES) != first
    assert workload.object_of(clients.SERIES, age=1) == first


@pytest.mark.parametrize("absent", [*REQUIRED, "put unknown"])
def test_a_history_needs_each_kind_of_operation(absent):
    kinds = [*REQUIRED, "put unknown"]
    assert not missing_operations([operation(kind) for kind in kinds])
    assert len(missing_operations([operation(kind) for kind in kinds if kind != absent])) == 1


def test_only_a_history_whose_objects_were_all_accepted_is_linearizable():
    assert Verdict(accepted=("a",)).is_linearizable
    assert not Verdict().is_linearizable
    assert not Verdict(accepted=("a",), rejected=("b",)).is_linearizable
    assert not Verdict(accepted=("a",), undecided=("b",)).is_linearizable
