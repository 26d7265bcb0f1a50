"""What the leader's retention does to free space. retention/ writes it, and upkeep/housekeeping.py reads it."""

from __future__ import annotations

from msgspec import Struct, field

from appliance.tsdb.compaction.oldest_readings import Drop


class RetentionWork(Struct):
    aged_drops: list[Drop] = field(default_factory=list)
    evicted_drops: list[Drop] = field(default_factory=list)
    """The drops by age and by `drop_oldest` that were chosen, and are still to be proposed."""

    proposed_index: int = 0
    """The entry of retention's last proposal."""

    is_applying_policy: bool = False
    """True while this node leads, and hurries to free space."""

    refusal_reason: str = ""
    """The reason why `drop_oldest` finds no readings to drop."""

    def is_dropping(self, applied_index: int) -> bool:
        """Return whether some drops are not proposed or not applied yet. One checkpoint should free all of them."""
        return bool(self.aged_drops or self.evicted_drops) or self.proposed_index > applied_index
