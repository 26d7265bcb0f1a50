"""Applying a batch: what it refuses, and how its forms are recognized as retries of each other."""

import numpy as np
import pytest

from appliance import errors, features
from appliance.model import ValueType, Verdict
from appliance.state import StateOptions
from appliance.state.operations import delete_series, raise_feature_level, set_series, write_readings
from appliance.state.write_operations import with_names
from appliance.tsdb.encoding.batch import Batch, name_id, ref_id
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import key_of, text_key
from tests.state.fakes import Cluster, columns

OLD = ref_id(1, FLOAT_KIND)
NEW = name_id(0, INTEGER_KIND)
KEY = key_of("new", "m")


def cluster(level=features.LEVEL, **options):
    """Return a cluster with the series old/m of floats."""
    node = Cluster(StateOptions(**options), level=level)
    node.apply(write_readings([columns([1], [1.0], "old")]))
    return node


def operation(node, series, names=(), **more):
    count = len(series)
    return node.state.write_operation(
        Batch(np.array(series), np.arange(count) + 5, np.zeros(count, np.int64), names, **more)
    )


def counts(node):
    return {info.sensor: info.reading_count for info in node.state.series("", "")}


def test_new_series_come_in_the_same_batch_and_get_refs_in_the_order_of_arrival():
    node = cluster()
    names = [KEY, key_of("unused", "m"), key_of("first", "m"), KEY]
    node.apply(operation(node, [name_id(2, FLOAT_KIND), OLD, NEW, OLD, name_id(3, INTEGER_KIND)], names))
    assert counts(node) == {"first": 1, "new": 2, "old": 3}
    assert [sensor for sensor, _ in node.state.series_names()] == ["old", "first", "new"]
    new = node.state.find_series("new", "m")
    assert (new.value_type, new.first_time, new.last_time) == (ValueType.INTEGER, 7, 9)


def test_a_series_that_has_only_a_unit_takes_the_type_of_its_first_reading():
    node = cluster()
    node.apply(set_series("new", "m", unit="W", labels={}))
    assert node.state.series_ids([KEY, key_of("old", "m"), key_of("no", "m")]).tolist() == [0, OLD, 0]
    node.apply(operation(node, [NEW], [KEY]))
    node.reopen()
    new = node.state.find_series("new", "m")
    assert (new.unit, new.value_type, new.first_time, new.last_time) == ("W", ValueType.INTEGER, 5, 5)


@pytest.mark.parametrize(
    ("series", "names", "more", "error"),
    [
        ([NEW, ref_id(9, FLOAT_KIND)], [KEY], {}, errors.SeriesGone),
        ([NEW, ref_id(1, INTEGER_KIND)], [KEY], {}, errors.SeriesGone),
        ([OLD, ref_id(9, FLOAT_KIND)], [], {}, errors.SeriesGone),
        ([OLD, ref_id(1, INTEGER_KIND)], [], {}, errors.SeriesGone),
        ([OLD] * 20 + [ref_id(9, FLOAT_KIND)], [], {}, errors.SeriesGone),
        ([OLD] * 70 + [ref_id(1, INTEGER_KIND)], [], {}, errors.SeriesGone),
        ([OLD, NEW], [key_of("old", "m")], {}, errors.ConditionFailed),
        ([NEW, name_id(0, FLOAT_KIND)], [KEY], {}, errors.ConditionFailed),
        ([OLD, NEW], [text_key(KEY)], {}, errors.InvalidArgument),
        ([OLD, name_id(0, TEXT_KIND)], [KEY], {"texts": [b"on"]}, errors.InvalidArgument),
        ([OLD, NEW], [key_of("a*", "m")], {}, errors.InvalidArgument),
        ([OLD, NEW], [b""], {}, errors.InvalidArgument),
        ([OLD, NEW], [b"\x0b" + KEY[1:]], {}, errors.InvalidArgument),
        ([OLD, NEW], [KEY + b"x"], {}, errors.InvalidArgument),
        ([NEW], [KEY], {"origins": [(OLD, b"")]}, errors.InvalidArgument),
        ([NEW, name_id(1, FLOAT_KIND)], [KEY, key_of("third", "m")], {}, errors.SeriesLimitReached),
    ],
)
def test_a_refused_batch_changes_nothing(series, names, more, error):
    node = cluster(series_max=2)
    assert isinstance(node.refusal(operation(node, series, names, **more)), error)


def test_a_batch_for_a_deleted_series_is_written_again_by_name():
    node = cluster()
    by_ref = operation(node, [OLD, NEW, OLD], [KEY])
    node.apply(delete_series("old", "*"))
    assert isinstance(node.apply(by_ref).results[0].error, errors.SeriesGone)
    node.apply(with_names(by_ref, lambda refs: node.state.find_keys(refs, node.store.reader())))
    assert counts(node) == {"new": 1, "old": 2}


@pytest.mark.parametrize("level", [features.FIRST, features.OLDEST])
@pytest.mark.parametrize("lengths", [[1], [1, 1, 1], [3], [1, 70, 2]])
def test_a_retry_counts_once_also_after_the_level_has_risen(level, lengths):
    def write(value):
        parts = [columns(list(range(n)), [value] * n, "ab"[place % 2]) for place, n in enumerate(lengths)]
        return write_readings(parts, producer_id="p", sequence=1)

    node = cluster(level)
    assert node.apply(write(1.0)).results[0].verdict is Verdict.APPLIED
    node.raise_level()
    assert not node.state.with_refs(write(1.0)).HasField("write")
    assert node.apply(write(1.0)).results[0].verdict is Verdict.DUPLICATE
    assert isinstance(node.apply(write(2.0)).results[0].error, errors.SequenceReused)


@pytest.mark.parametrize("deleted", ["old", "other"])
@pytest.mark.parametrize(("first_level", "token"), [(3, ""), (features.LEVEL, "second")])
def test_a_retry_by_ref_of_a_deleted_series_has_one_verdict_with_and_without_a_restart(
    first_level, token, deleted
):
    """The row of a deleted series keeps its key until a restart, so the verdict must not depend on that key."""
    verdicts = []
    for is_restarted in (False, True):
        node = cluster(first_level)
        write = write_readings(
            [columns([2], [1.0], "old"), columns([2], [1.0], "other")], producer_id="p", sequence=1
        )
        write.token = token and "first"
        node.apply_unchanged(write, raise_feature_level(features.LEVEL))
        write.token = token
        retry = node.state.with_refs(write)
        node.apply(delete_series(deleted, "m"))
        if is_restarted:
            node.reopen()
        verdicts.append(node.apply(retry).results[0].verdict)
    assert verdicts[0] is verdicts[1]
