"""Delays double up to the longest, and begin anew after a success."""

from __future__ import annotations

from appliance.times.retry_delay import RetryDelay


def test_each_delay_is_twice_the_one_before_up_to_the_longest() -> None:
    delay = RetryDelay(3, 20)
    assert [delay.take() for _ in range(5)] == [3, 6, 12, 20, 20]


def test_after_a_success_the_delay_is_the_shortest_again() -> None:
    delay = RetryDelay(0.5, 2.0)
    assert [delay.take(), delay.take()] == [0.5, 1.0]
    delay.reset()
    assert [delay.take(), delay.take()] == [0.5, 1.0]
