"""An import asks the cluster only about series whose stored readings can meet its own."""

from __future__ import annotations

from unittest.mock import Mock

import numpy as np
import pytest

from appliance.tools.importer.collected import CollectedSeries
from appliance.tools.importer.comparison import Comparison
from appliance.tools.importer.readings import Readings, joined_up_to
from raftberry.v1.reading_pb2 import Series

MS = 1_000_000


@pytest.mark.parametrize(
    ("first_ns", "last_ns", "query_count"),
    # An export for a spreadsheet cuts a time to its millisecond.
    [(1, 10 * MS - 1, 0), (1, 10 * MS, 1), (1, 30 * MS, 1), (21 * MS - 1, 30 * MS, 1), (21 * MS, 30 * MS, 0)],
)
def test_a_series_is_queried_only_if_its_times_meet_those_of_the_file(first_ns, last_ns, query_count):
    connection = Mock(**{"collect.return_value": [], "stream.return_value": []})
    readings = Readings(
        np.zeros(2, np.uint32), np.array([10 * MS, 20 * MS]), np.ones(2, np.int64), np.ones(2, bool)
    )
    listed = Series(reading_count=2, first_time_unix_nano=first_ns, last_time_unix_nano=last_ns)
    Comparison(connection, Mock(), is_raw=False).compare(CollectedSeries("s", "m"), readings, listed=listed)
    assert connection.stream.call_count == query_count


@pytest.mark.parametrize(("size", "sizes"), [(1, [3, 3, 3]), (5, [6, 3]), (6, [6, 3]), (7, [9]), (10, [9])])
def test_small_pieces_are_joined_in_order_for_one_query(size, sizes):
    whole = Readings(np.zeros(9, np.uint32), np.arange(9), np.ones(9, np.int64), np.ones(9, bool))
    joined = list(joined_up_to((whole.at(slice(start, start + 3)) for start in (0, 3, 6)), size))
    assert [piece.size for piece in joined] == sizes
    assert [time for piece in joined for time in piece.times] == list(range(9))
