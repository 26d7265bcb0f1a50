"""One glob contains another if it matches all its names."""

from fnmatch import fnmatchcase
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.names.glob_containment import contains

NAMES = ["".join(letters) for length in range(1, 5) for letters in product("abc]!-", repeat=length)]
parts = st.sampled_from([*"ab*?[]!-", "[ab]", "[!a]", "[a]", "[a-c]", "[]]", "[!]]", "[!]", "[c-a]"])
globs = st.lists(parts, min_size=1, max_size=4).map("".join)


@pytest.mark.parametrize(
    ("outer", "inner"),
    [
        ("*", "freezer"),
        ("freezer*", "freezer"),
        ("barn/*", "barn/*/east"),
        ("*a*b*", "x*ay?b"),
        ("pump?", "pump[0-9]"),
        ("pump[0-9]", "pump[12]"),
        ("pump[!1]", "pump[2-4]"),
        ("pump*", "[p]ump"),
        ("a*", "a?*"),
    ],
)
def test_a_wider_glob_contains_a_narrower_one_and_not_the_other_way(outer, inner):
    assert (contains(outer, inner), contains(inner, outer)) == (True, False)


@pytest.mark.parametrize(("one", "other"), [("a*", "*a"), ("a?", "a??"), ("[ab]", "[bc]"), ("a*a", "a")])
def test_globs_that_only_overlap_contain_neither(one, other):
    assert not contains(one, other)
    assert not contains(other, one)


@pytest.mark.parametrize(("one", "other"), [("[x]", "x"), ("a**", "a*"), ("*?", "?*"), ("[ab]", "[ba]")])
def test_spellings_of_one_glob_contain_each_other(one, other):
    assert contains(one, other)
    assert contains(other, one)


@given(globs, globs)
def test_a_contained_glob_matches_no_other_name(outer, inner):
    assert contains(inner, inner)
    if contains(outer, inner):
        assert all(fnmatchcase(name, outer) for name in NAMES if fnmatchcase(name, inner))
