"""The lists of keys, and of those that are due."""

import pytest

from appliance.errors import Overloaded
from appliance.state import StateOptions, keys, machine
from appliance.state.operations import delete_key, put_key
from tests.state.fakes import Cluster


@pytest.mark.parametrize(
    ("limit", "visible", "found", "turn_count"),
    [(0, "bdef", "bdef", 4), (1, "cdf", "c", 2), (2, "cdf", "cd", 2), (3, "f", "f", 4), (2, None, "ab", 1)],
)
def test_visible_keys_are_listed_a_few_in_each_turn(monkeypatch, limit, visible, found, turn_count):
    monkeypatch.setattr(keys, "CAPTURED_PER_STEP", 2)
    node = Cluster()
    node.commit(*(put_key(key, b"") for key in "abcdef"))
    listing = node.state.begin_keys("", limit, visible and visible.__contains__)
    assert [listing.capture_some() for _ in range(turn_count)] == [False] * (turn_count - 1) + [True]
    assert "".join(record.key for record in listing.results()) == found


def test_the_oldest_keys_are_due_first_however_often_others_were_put(monkeypatch):
    monkeypatch.setattr(machine, "DUE_MAX", 4)
    node = Cluster()
    node.commit(*(put_key(f"k{ttl}", b"", ttl_seconds=ttl) for ttl in (1, 9, 3, 8, 2, 7, 5, 6, 4)))
    node.commit(*(put_key("busy", b"", ttl_seconds=1 + number % 9) for number in range(100)))
    node.commit(delete_key("busy"), delete_key("k1"), elapsed_ns=10**10)
    assert [key for key, _ in node.state.due_expirations()] == ["k2", "k3", "k4", "k5"]


def test_a_new_key_may_take_the_last_byte():
    node = Cluster(StateOptions(key_value_bytes_max=5))
    node.commit(put_key("a", b"1"))
    assert isinstance(node.refusal(put_key("b", b"123")), Overloaded)
    node.commit(put_key("b", b"12"))


@pytest.mark.parametrize("options", [StateOptions(keys_max=1), StateOptions(key_value_bytes_max=3)])
def test_a_put_beyond_a_limit_stays_worth_a_retry_because_keys_expire(options):
    node = Cluster(options)
    node.commit(put_key("a", b"1", ttl_seconds=1))
    error = node.refusal(put_key("b", b"1"))
    assert isinstance(error, Overloaded)
    assert "limit" not in error.fields
