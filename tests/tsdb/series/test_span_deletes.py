"""Deletes of readings in a span of time."""

from __future__ import annotations

import numpy as np
import pytest

from appliance.errors import ConditionFailed, InvalidArgument
from appliance.state.layouts import DELETES_KEY
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster, write


def delete(
    first: int, last: int, *, count: int = 0, kept: tuple[int, int, float] | None = None
) -> command_pb2.Operation:
    """Delete readings of s/m; kept: first and last time, last value."""
    message = command_pb2.DeleteReadings(
        sensor="s", metric="m", first_unix_nano=first, last_unix_nano=last, reading_count=count
    )
    if kept is not None:
        message.kept.first_unix_nano, message.kept.last_unix_nano = kept[:2]
        message.kept.last_value = int(np.float64(kept[2]).view(np.uint64))
    return command_pb2.Operation(delete_readings=message)


@pytest.fixture
def node() -> Cluster:
    node = Cluster()
    node.apply(write([10, 20, 30, 40], [1.0, 2.0, 3.0, 4.0]))
    return node


@pytest.mark.parametrize("is_stored", [False, True])
def test_a_span_is_deleted_and_readings_written_into_it_later_stay(node: Cluster, is_stored: bool) -> None:
    if is_stored:
        node.checkpoint()
    node.apply(delete(20, 30))
    assert node.readings() == {10: 1.0, 40: 4.0}
    node.apply(write([20], [9.0]))
    assert node.readings() == {10: 1.0, 20: 9.0, 40: 4.0}
    node.checkpoint()
    assert node.readings() == {10: 1.0, 20: 9.0, 40: 4.0}
    node.restart()
    assert node.readings() == {10: 1.0, 20: 9.0, 40: 4.0}


def test_a_delete_that_missed_another_is_refused_also_after_a_restart(node: Cluster) -> None:
    middle, last = delete(30, 30), delete(40, 40, count=4, kept=(10, 30, 3.0))
    middle.delete_readings.delete_count = last.delete_readings.delete_count = 0
    node.apply(middle)
    node.reopen()
    node.apply(last)
    assert node.readings() == {10: 1.0, 20: 2.0, 40: 4.0}
    golden = b"\x01" + bytes(159) + b"\x01" + bytes(96)
    assert node.store.reader().get("meta", DELETES_KEY) == golden


def test_the_latest_reading_is_the_last_that_stays(node: Cluster) -> None:
    node.apply(delete(35, 99, count=4, kept=(10, 30, 3.0)))
    (latest,) = node.state.latest("s", "m")
    assert (latest.time, latest.value) == (30, 3.0)


def test_a_delete_of_the_last_reading_is_refused_after_a_write(node: Cluster) -> None:
    error = node.refusal(delete(35, 99, count=3, kept=(10, 30, 3.0)))
    assert isinstance(error, ConditionFailed)
    assert "written to meanwhile: nothing was deleted" in str(error)


@pytest.mark.parametrize(
    ("last", "kept", "left"),
    [(20, (30, 40, 4.0), [21, 30, 40, 50]), (49, None, [50])],
    ids=["some stayed", "none stayed"],
)
def test_a_delete_of_the_oldest_readings_keeps_all_that_was_written_after_its_span(
    node: Cluster, last: int, kept: tuple[int, int, float] | None, left: list[int]
) -> None:
    node.commit(write([15, 21, 50], [1.5, 2.1, 5.0]))
    node.commit(delete(0, last, count=4, kept=kept))
    node.reopen()
    assert list(node.readings()) == left
    series = node.the_series()
    assert (series.first_time, series.last_time, series.last_value) == (left[0], 50, 5.0)


def test_a_write_refuses_a_delete_with_the_last_reading() -> None:
    node = Cluster()
    node.commit(write([10, 20, 30], [1.0, 2.0, 3.0]))
    assert "written to meanwhile" in str(node.refusal(delete(0, 30, count=2)))


@pytest.mark.parametrize("count", [3, 4], ids=["after a write", "without a write"])
def test_a_delete_of_the_oldest_readings_that_missed_another_is_refused(node: Cluster, count: int) -> None:
    middle, oldest = delete(20, 20), delete(0, 10, count=count, kept=(20, 40, 4.0))
    middle.delete_readings.delete_count = oldest.delete_readings.delete_count = 0
    node.commit(middle)
    assert "another delete came before" in str(node.refusal(oldest))


def test_a_series_without_remaining_readings_is_deleted(node: Cluster) -> None:
    node.apply(delete(0, 99, count=4))
    assert node.state.series_count == 0


def test_a_span_without_readings_and_a_series_that_is_not_there_are_no_errors(node: Cluster) -> None:
    node.commit(delete(50, 60), delete(1, 5))
    assert len(node.readings()) == 4


def test_a_span_that_ends_before_it_begins_is_refused(node: Cluster) -> None:
    assert isinstance(node.apply(delete(20, 10)).results[0].error, InvalidArgument)
