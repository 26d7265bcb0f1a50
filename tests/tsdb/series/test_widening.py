"""A site's floats widen a series of integers, wherever its readings lie at that moment."""

from __future__ import annotations

from random import Random

import numpy as np
import pytest
from msgspec.structs import replace

from appliance import features
from appliance.errors import ConditionFailed, InvalidArgument, SeriesGone, SeriesLimitReached
from appliance.model import FLOAT_TYPE, INTEGER_TYPE
from appliance.names.policies import Policy, RollUp
from appliance.state import StateOptions
from appliance.state.retention.policies import drop_readings, mark_roll_ups, set_policy
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS
from appliance.tsdb.encoding.batch import Batch, name_id, ref_id
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND
from appliance.tsdb.encoding.series_keys import key_of
from appliance.tsdb.query.reader import check_record
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from appliance.tsdb.query.summaries import reading
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import NOW, Cluster, columns, seeds
from tests.tsdb.query.summaries.stores import SMALL, are_summaries_right
from tests.tsdb.series.sites import SITE, sent

BEGIN = NOW - DAY_NS


def types(node: Cluster) -> dict[str, object]:
    return {names[1]: node.state.find_series(*names).value_type for names in node.state.series_names()}


def check(node: Cluster, model: dict[str, dict[int, float]]) -> None:
    for metric, readings in model.items():
        assert node.readings("s", metric) == readings
        assert node.state.find_series("s", metric).last_value == readings[max(readings)]
        spec = QuerySpec("s", metric, aggregations=(Aggregation.MIN, Aggregation.MAX, Aggregation.SUM))
        totals = [chunk.values.item() for chunk in node.query(spec)]
        assert totals == [total(readings.values()) for total in (min, max, sum)]
    scan = node.state.begin_scan([key_of("s", metric) for metric in model], node.store.reader())
    scanned: list[dict[int, float]] = [{} for _ in model]
    for piece in scan.readings():
        for position, time, value in zip(piece.positions(), piece.times, piece.values, strict=True):
            scanned[position][time] = value
    assert scanned == list(model.values())


@pytest.mark.parametrize("seed", seeds(12, 300))
def test_widened_series_keep_their_readings_through_upkeep_and_crashes(seed: int, monkeypatch) -> None:
    monkeypatch.setattr(reading, "SERIES_READINGS_MIN", 0)
    monkeypatch.setattr(reading, "RUN_ROWS_MIN", 1)
    random = Random(seed)
    sizes = replace(SMALL.segments, rewritten_bytes_max=random.choice([1, 1 << 20]))
    node = Cluster(replace(SMALL, segments=sizes, page_bytes=random.choice([160, 1_024])))
    model: dict[str, dict[int, float]] = {}
    widened_at = {metric: random.randrange(5, 50) for metric in "abc"}

    def write_some(step: int) -> None:
        metric = random.choice("abc")
        own = model.setdefault(metric, {})
        first = random.choice([max(own, default=BEGIN), random.choice([BEGIN, *own])])
        unit = 0.25 if own and step >= widened_at[metric] else 1
        unit = 0.25 if types(node).get(metric) is FLOAT_TYPE else unit
        count = random.choice([1, 3, 15, 15, 70, 600])
        readings = {first + at * SECOND_NS: random.randrange(-99, 99) * unit for at in range(count)}
        node.commit(sent(node, readings, metric))
        own |= readings

    def drop(_: int) -> None:
        metric = random.choice(list(model))
        before = random.choice(sorted(model[metric])[:50])
        node.commit(drop_readings([("s", metric, before)]))
        model[metric] = {time: value for time, value in model[metric].items() if time >= before}

    upkeep = [node.capture_checkpoint, node.end_checkpoint, node.checkpoint, node.compact_some, node.restart]
    write_some(0)
    for step in range(70):
        random.choice([write_some] * 9 + [drop])(step)
        random.choice([*upkeep, lambda: node.work or node.backfill(), lambda: None])()
        if step % 3 == 0:
            check(node, model)
    assert FLOAT_TYPE in types(node).values()
    assert node.hash() == node.hash_of_the_log()
    node.reopen()
    while node.compact_some(bytes_max=0):
        pass
    node.backfill()
    check(node, model)
    assert are_summaries_right(node)
    for record in node.store.snapshot().records():
        check_record(*record)


def test_widening_rewrites_no_block_and_a_query_that_has_begun_keeps_its_integers() -> None:
    node = Cluster(SMALL)
    history = {BEGIN + at: at * at % 977 for at in range(2_000)}
    node.commit(sent(node, history))
    node.checkpoint()
    node.commit(sent(node, {NOW: 7}))
    blocks = {key: record for key, record in node.store.tables.items() if key[0] == "blocks"}
    begun = node.state.prepare_query(QuerySpec("s", "m"), node.store.snapshot())
    node.commit(sent(node, {NOW + 1: 0.5}))
    node.reopen()
    assert np.concatenate([chunk.values for chunk in begun.run()]).tolist() == [*history.values(), 7]
    assert blocks
    assert blocks.items() <= node.store.tables.items()


def test_the_present_reading_before_one_of_the_future_is_widened_too() -> None:
    node = Cluster()
    node.commit(sent(node, {NOW: 215, NOW + DAY_NS: 999}))
    node.commit(sent(node, {BEGIN: 0.5}))
    node.reopen()
    assert node.state.present_reading(node.the_series()) == (NOW, 215.0)


def rolled_up(node: Cluster) -> command_pb2.Operation:
    """Write integers, and return the operation that stores their roll-up."""
    node.commit(set_policy(Policy("*", "*", DAY_NS, (RollUp(HOUR_NS, 0),))))
    node.commit(sent(node, {10: 1, 20: 3}))
    index = node.commit(mark_roll_ups([("s", "m")])).index
    whole = {".min": 1, ".max": 3, ".count": 2, "-First.mean": 1, "-Last.mean": 3}
    made = [columns([0], [value], "s", f"m@1h{end}", value_type=INTEGER_TYPE) for end, value in whole.items()]
    made.append(columns([0], [2.0], "s", "m@1h.mean"))
    rolled = command_pb2.RollUpReadings(
        sensor="s",
        metric="m",
        width_nano=HOUR_NS,
        mark_index=index,
        rolled_to_unix_nano=HOUR_NS,
        columns=made,
    )
    return command_pb2.Operation(roll_up=rolled)


@pytest.mark.parametrize(("metric", "is_emptied"), [("m", False), ("m", True), ("m@1h.max", False)])
def test_a_series_and_the_roll_ups_of_its_type_widen_together(metric: str, is_emptied: bool) -> None:
    node = Cluster()
    node.commit(rolled_up(node))
    if is_emptied:
        node.commit(drop_readings([("s", "m", DAY_NS)]))
        assert node.state.find_series("s", "m").is_emptied
    node.commit(sent(node, {2 * DAY_NS: 0.5}, "m@1h.mean"))
    assert types(node)["m@1h.min"] is INTEGER_TYPE
    node.commit(sent(node, {2 * DAY_NS: 0.5}, metric))
    node.reopen()
    assert [name for name, held in types(node).items() if held is not FLOAT_TYPE] == ["m@1h.count"]
    assert node.readings("s", "m@1h-Last.mean") == {0: 3.0}


def test_what_was_prepared_for_the_integers_is_refused_so_that_it_is_made_again() -> None:
    node = Cluster()
    roll_up, integers = rolled_up(node), sent(node, {40: 4})
    node.commit(sent(node, {30: 0.5}))
    assert isinstance(node.refusal(roll_up), ConditionFailed)
    assert isinstance(node.refusal(integers), SeriesGone)


def test_below_its_level_integers_for_a_series_of_floats_are_invalid() -> None:
    node = Cluster(level=features.V0_9)
    node.commit(sent(node, {10: 0.5}))
    assert isinstance(node.refusal(sent(node, {20: 1})), InvalidArgument)


def test_a_delete_that_has_read_the_integers_of_a_roll_up_is_refused() -> None:
    node = Cluster()
    node.commit(sent(node, {0: 3, HOUR_NS: 4}, "m@1h.max"))
    delete = command_pb2.DeleteReadings(
        sensor="s",
        metric="m@1h.max",
        first_unix_nano=HOUR_NS,
        last_unix_nano=HOUR_NS,
        reading_count=2,
        delete_count=node.state.delete_count("s", "m@1h.max"),
        kept={"last_value": 3},
    )
    node.commit(sent(node, {DAY_NS: 0.5}))
    assert isinstance(node.refusal(command_pb2.Operation(delete_readings=delete)), ConditionFailed)


@pytest.mark.parametrize(
    ("level", "writer", "error"),
    [
        (features.V0_9, SITE, InvalidArgument),
        (features.LEVEL, "", InvalidArgument),
        (features.LEVEL, "db:roof", InvalidArgument),
        (features.LEVEL, "site:other", ConditionFailed),
    ],
)
def test_only_a_site_that_may_write_a_series_widens_it_and_only_at_its_level(level, writer, error) -> None:
    node = Cluster(level=level)
    node.commit(sent(node, {10: 1}))
    assert isinstance(node.refusal(sent(node, {20: 0.5}, writer=writer)), error)


@pytest.mark.parametrize("metric", ["m", "m@1h.max"])
def test_a_site_does_not_widen_a_series_that_only_local_programs_have_written(metric: str) -> None:
    node = Cluster()
    node.commit(sent(node, {10: 1}, writer=""))
    assert isinstance(node.refusal(sent(node, {20: 0.5}, metric)), InvalidArgument)
    node.commit(sent(node, {30: 2}, writer=""))


@pytest.mark.parametrize(
    ("other_id", "error"),
    [(name_id(0, FLOAT_KIND), SeriesLimitReached), (ref_id(1, INTEGER_KIND), InvalidArgument)],
)
def test_a_refused_write_widens_nothing(other_id, error) -> None:
    node = Cluster(StateOptions(series_max=1))
    node.commit(sent(node, {10: 1}))
    ids = np.array([ref_id(1, FLOAT_KIND), other_id])
    operation = node.state.write_operation(
        Batch(ids, np.array([20, 30]), np.zeros(2, np.int64), [key_of("s", "n")])
    )
    operation.writer = SITE
    assert isinstance(node.refusal(operation), error)
