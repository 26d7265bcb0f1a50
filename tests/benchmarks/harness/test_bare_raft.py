"""The floor with PySyncObj really lets the library replicate and commit."""

from __future__ import annotations

import pytest

from benchmarks.harness.bare_raft import Raft


def test_an_entry_is_committed_by_the_answer_of_a_follower_and_not_before() -> None:
    leader, follower = Raft(0, 3), Raft(1, 3)
    for data in (b"first", b"second"):
        messages = leader.append(data)
        assert set(messages) == {1, 2}
        received, answer = follower.follow(messages[1])
        assert received == data
        with pytest.raises(AssertionError, match="not committed"):
            leader.commit()
        leader.take_answer(1, answer)
        leader.commit()
