from fnmatch import fnmatchcase

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from appliance.names.glob_index import GlobIndex

names = st.text("ab]!", min_size=1, max_size=3)
globs = st.text("ab*?[]!", min_size=1, max_size=5)


@settings(max_examples=200, derandomize=True)
@given(st.sets(st.tuples(globs, globs), max_size=8), names, names)
@example({("hall", "leak"), ("cellar", "leak")}, "hall", "leak")
def test_each_matching_pair_of_globs_is_found_once(pairs, sensor, metric):
    index = GlobIndex()
    for pair in pairs:
        index.put(pair, None)
    expected = [pair for pair in pairs if fnmatchcase(sensor, pair[0]) and fnmatchcase(metric, pair[1])]
    assert sorted(pair for pair, _ in index.matching(sensor, metric)) == sorted(expected)


@pytest.mark.parametrize("form", ["room{}*", "*{}", "*m{}*", "room*{}", "[rR]oom{}"])
@pytest.mark.parametrize("order", [1, -1])
def test_a_search_tries_few_of_a_thousand_similar_globs(form, order):
    index = GlobIndex()
    for number in range(1_000):
        index.put((form.format(f"{number:04}"), "*")[::order], number)
    names = ("room0123", "t")[::order]
    assert [number for _, number in index.matching(*names)] == [123]
    assert index.search_cost(*names) < 5
