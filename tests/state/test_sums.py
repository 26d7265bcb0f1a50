"""State with a limit for each item has one for the sum too. A store that is above it opens whole."""

from __future__ import annotations

import numpy as np
import pytest

from appliance import limits
from appliance.errors import Overloaded
from appliance.ingest.named_rows import NamedRows, RowBatch
from appliance.ingest.readings import Row
from appliance.model import Verdict
from appliance.names.origins import FieldType, Origin
from appliance.node.status.origin_problems import OriginProblems
from appliance.state import OperationResult, access
from appliance.state.operations import delete_series, put_key, set_series
from appliance.state.retention.zones import set_zone
from appliance.times.calendar_windows import ZoneOffsets
from appliance.tsdb.encoding.batch import Batch, name_id
from appliance.tsdb.encoding.kinds import FLOAT_KIND
from appliance.tsdb.encoding.series_keys import key_of
from raftberry.internal.v1 import command_pb2
from tests.names.references import encode_origin
from tests.state.alarms.batches import Reading, write_batch
from tests.state.fakes import Cluster

SHARED_BYTES = 1_000


@pytest.fixture(autouse=True)
def _small_sums(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ORIGINS_SHARED_BYTES", SHARED_BYTES)
    monkeypatch.setattr(limits, "LABELS_SHARED_BYTES", SHARED_BYTES)
    monkeypatch.setattr(limits, "LAST_TEXTS_SHARED_BYTES", SHARED_BYTES)
    monkeypatch.setattr(limits, "PRODUCER_DETAILS_MAX", 64 + 64 + 8)
    monkeypatch.setattr(limits, "ZONES_MAX", 2)
    monkeypatch.setattr(access, "SCOPES_TOTAL_BYTES_MAX", 10)


def unbounded(monkeypatch: pytest.MonkeyPatch, limit: str) -> Cluster:
    """Return a cluster that may store more than a limit allows, until it restarts."""
    with monkeypatch.context() as patch:
        patch.setattr(limits, limit, 10 * SHARED_BYTES)
        return Cluster()


def fits(node: Cluster, operation: command_pb2.Operation) -> bool:
    result = node.result(operation)
    assert result.error is None or isinstance(result.error, Overloaded)
    return result.error is None


def keeps_origin(node: Cluster, sensor: str, shared_bytes: int) -> bool:
    """Write a reading whose origin needs so many of the shared bytes."""
    size = limits.ORIGINS_OWN_BYTES + shared_bytes
    origin = encode_origin(Origin("m", (("note", ""),), "f", FieldType.FLOAT)).ljust(size, b"x")
    series = name_id(0, FLOAT_KIND)
    one = np.ones(1, np.int64)
    batch = Batch(one * series, one, one, [key_of(sensor, "m")], [], [(series, origin)])
    assert fits(node, node.state.write_operation(batch))
    stored = node.state.find_series(sensor, "m")
    assert node.state.origins.has(stored.series_ref, origin), "the next line would bring it again"
    return stored.packed_origins == origin


def test_long_origins_share_a_pool_and_short_ones_are_always_kept() -> None:
    node = Cluster()
    assert keeps_origin(node, "a", SHARED_BYTES - 200)
    assert OriginProblems().problems(node.state.origins, 0) == []
    assert not keeps_origin(node, "b", 201)
    assert keeps_origin(node, "c", 200)
    node.reopen()
    assert not keeps_origin(node, "d", 1)
    assert keeps_origin(node, "e", 0)
    assert [each.code for each in OriginProblems().problems(node.state.origins, 0)] == ["origins_full"]
    node.apply(delete_series("a", "*"))
    assert keeps_origin(node, "b", 201)


def test_stored_origins_above_the_bound_stay(monkeypatch) -> None:
    node = unbounded(monkeypatch, "ORIGINS_SHARED_BYTES")
    assert keeps_origin(node, "a", 3 * SHARED_BYTES)
    node.reopen()
    assert keeps_origin(node, "a", 3 * SHARED_BYTES)
    assert not keeps_origin(node, "b", 1)


def label(sensor: str, shared_bytes: int) -> command_pb2.Operation:
    """Return an operation that sets labels which need so many of the shared bytes."""
    count, rest = divmod(limits.LABELS_OWN_BYTES + shared_bytes, limits.LABEL_OVERHEAD_BYTES + 1)
    labels = dict.fromkeys("abcdefghijklmnopqrstuvwxyz"[:count], "") | {"a": "x" * rest}
    return set_series(sensor, "m", unit="", labels=labels)


def test_long_labels_share_a_pool() -> None:
    node = Cluster()
    assert fits(node, label("a", SHARED_BYTES))
    assert not fits(node, label("b", 1))
    node.reopen()
    assert node.state.find_series("b", "m") is None
    assert fits(node, label("a", SHARED_BYTES))
    assert fits(node, label("c", 0))
    assert not fits(node, label("d", 1))
    owned = command_pb2.Operation()
    owned.set_owner_fields.series.add(sensor="c", metric="m")
    owned.set_owner_fields.labels.labels.update(label("c", 1).set_series.labels)
    owned.set_owner_fields.replace = True
    assert not fits(node, owned)
    node.apply(delete_series("a", "*"))
    assert fits(node, owned)


def token(name: str, glob: str) -> command_pb2.Operation:
    create = command_pb2.CreateToken(name=name, hash=name.encode() * 32, write=[glob] if glob else [])
    return command_pb2.Operation(create_token=create)


def test_the_globs_of_tokens_and_the_time_zones_have_a_total() -> None:
    node = Cluster()
    zones = [set_zone(ZoneOffsets(name, ((0, 0),))) for name in ("A", "B", "C", "D")]
    assert [fits(node, zone) for zone in zones[:3]] == [True, True, False]
    assert [fits(node, token("a", "x" * 10)), fits(node, token("b", "x"))] == [True, False]
    node.reopen()
    assert (len(node.state.access.tokens), len(node.state.retention.policies.zones.offsets)) == (
        1,
        2,
    )
    assert [fits(node, zones[0]), fits(node, zones[3])] == [True, False]
    assert [fits(node, token("c", "x")), fits(node, token("d", ""))] == [False, True]
    node.apply(command_pb2.Operation(revoke_token=command_pb2.RevokeToken(name="a")))
    assert fits(node, token("c", "x"))


def test_short_origins_and_labels_have_a_total_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ORIGINS_TOTAL_BYTES", 2 * limits.ORIGINS_OWN_BYTES)
    monkeypatch.setattr(limits, "LABELS_TOTAL_BYTES", 2 * limits.LABELS_OWN_BYTES)
    node = Cluster()
    for sensor, has_space in (("a", True), ("b", True), ("c", False)):
        node.reopen()
        assert keeps_origin(node, sensor, 0) == has_space
        assert fits(node, label(sensor, 0)) == has_space
    assert [each.code for each in OriginProblems().problems(node.state.origins, 0)] == ["origins_full"]
    node.apply(delete_series("a", "*"))
    assert keeps_origin(node, "c", 0)
    assert fits(node, label("c", 0))


def text_rows(**shared_bytes: int) -> list[Row]:
    """Return a text for each sensor, which needs so many of the shared bytes."""
    own = limits.LAST_TEXTS_OWN_BYTES
    return [((name, "m"), 5, name.encode() * (own + size)) for name, size in shared_bytes.items()]


def takes_texts(node: Cluster, **shared_bytes: int) -> bool:
    """Write texts by name in one batch, as a program does by gRPC."""
    readings = [Reading(*names, time, text.decode()) for names, time, text in text_rows(**shared_bytes)]
    return fits(node, write_batch(node.state, readings, by_ref=False))


def test_long_last_texts_share_a_pool() -> None:
    node = Cluster()
    assert takes_texts(node, a=500, b=300)
    assert not takes_texts(node, c=100, d=101)
    assert node.state.series_limit.text_count == 2
    assert takes_texts(node, c=100, d=100)
    node.reopen()
    assert not takes_texts(node, a=501)
    assert takes_texts(node, a=500, e=0)
    assert takes_texts(node, a=-100)
    node.apply(delete_series("b", "*"))
    assert [takes_texts(node, f=801), takes_texts(node, f=800)] == [False, True]


def test_stored_last_texts_above_the_bound_stay_and_may_be_replaced(monkeypatch) -> None:
    node = unbounded(monkeypatch, "LAST_TEXTS_SHARED_BYTES")
    assert takes_texts(node, a=800, b=800)
    node.reopen()
    assert takes_texts(node, a=800, b=799)
    assert not takes_texts(node, c=1)


def test_an_input_leaves_out_only_the_texts_that_do_not_fit() -> None:
    node = Cluster()
    assert takes_texts(node, a=600)
    builder = RowBatch(NamedRows())
    batch = builder.build(node.state, [*text_rows(a=600, b=300, c=300, d=100), (("e", "m"), 5, 1.0)])
    assert fits(node, node.state.write_operation(batch))
    assert [sensor for sensor, _ in node.state.series_names(include_text=True)] == ["a", "b", "d", "e"]
    assert builder.losses.counts == {"text": 1}


def test_silent_producers_lose_their_details_but_no_write_counts_twice() -> None:
    node = Cluster()

    def put(producer: str, sequence: int) -> OperationResult:
        return node.result(put_key("k", b"", producer_id=producer, sequence=sequence))

    for producer in "abc":
        indexes = [put(producer, sequence).index for sequence in range(1, 21)]
        node.reopen()
    repeated = [put(producer, 1) for producer in "abc"]
    assert [each.verdict for each in repeated] == [Verdict.REFUSED, Verdict.DUPLICATE, Verdict.DUPLICATE]
    assert put("a", 20).index == indexes[-1] - 40
