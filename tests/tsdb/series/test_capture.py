"""The order in which a capture yields its series."""

from __future__ import annotations

from hypothesis import example, given
from hypothesis import strategies as st

from appliance.tsdb.encoding.series_keys import key_of, text_key
from appliance.tsdb.series.capture import _sortable

names = st.text("\0\1a/ä\uffff\U0010ffff", min_size=1, max_size=3)


@given(st.lists(st.tuples(names, names, st.booleans(), st.integers(0, 1 << 21))))
@example([("a\0", "a", False, 0), ("a", "b", True, 1), ("a", "b\0", False, 2), ("a", "b", False, 3)])
def test_series_are_sorted_by_their_names_and_numbers_before_text(
    series: list[tuple[str, str, bool, int]],
) -> None:
    def sortable(sensor: str, metric: str, is_text: bool, row: int) -> bytes:
        key = key_of(sensor, metric)
        return _sortable(text_key(key) if is_text else key, row)

    assert sorted(series, key=lambda one: sortable(*one)) == sorted(series)
