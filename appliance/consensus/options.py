"""Options of consensus that an operator may set. config/load.py fills them; only this package reads them."""

from __future__ import annotations

from msgspec import Struct

from appliance.times.nanoseconds import MILLISECOND_NS


class ConsensusOptions(Struct, frozen=True):
    """Timeouts of Raft (paper, section 5.2): heartbeat << election timeout << time between failures."""

    heartbeat_ns: int = 150 * MILLISECOND_NS
    election_timeout_min_ns: int = 500 * MILLISECOND_NS
    election_timeout_max_ns: int = 1_000 * MILLISECOND_NS
    succession_stagger_ns: int = 150 * MILLISECOND_NS
    """The longest random delay before a follower campaigns after its link to the leader broke.

    All followers notice that at the same moment, and would split the vote.
    """

    hot_bytes_max: int = 4 << 20
    """The bytes of entries kept in memory: as many as may be in flight to a follower. Older ones are read from disk."""

    def __post_init__(self) -> None:
        assert self.election_timeout_min_ns >= 2 * self.heartbeat_ns > 0
        assert self.election_timeout_max_ns > self.election_timeout_min_ns

    @property
    def idle_round_ns(self) -> int:
        """Return the age of a round at which an idle leader's heartbeat begins the next, which followers answer.

        That is every second heartbeat, if there is time: the answers confirm the leader, and a confirmation is valid
        for the shortest election timeout from the start of its round. The rest of that time is for the round trip. A
        quarter of a period is for timers that are late.
        """
        has_time = 3 * self.heartbeat_ns < self.election_timeout_min_ns
        return self.heartbeat_ns * 5 // 4 if has_time else self.heartbeat_ns

    @property
    def leader_fallback_ns(self) -> int:
        """Return how long a leader may hear no majority before it stops leading (H17)."""
        return 2 * self.election_timeout_max_ns
