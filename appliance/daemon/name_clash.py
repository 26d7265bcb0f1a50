"""Decides whether this cluster keeps off its shared name, because another cluster in the network has it.

Invariant: a cluster with readings always answers to its name. One without does so only while it hears no other that
does. Sans-IO.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from appliance.host.shared_name import Rival
from appliance.node.advice import save_advice
from appliance.node.status.status import Problem

LISTEN_S: Final = 1.0
"""The time for which a cluster without readings listens before it takes the name."""

ASK_EVERY_S_MAX: Final = 20.0

FORGET_AFTER_S: Final = 3.5 * ASK_EVERY_S_MAX
"""The time after which a silent rival counts as gone. Radio links lose some questions."""

KEEP_OFF_S: Final = 30.0
"""The time for which a name stays the other cluster's after it was withdrawn, as for an election or a restart."""

RIVALS_MAX: Final = 8


class NameClash:
    """The other clusters that want the name, as the announcing node hears them."""

    def __init__(self, name: str, cluster_id: str, now_s: Callable[[], float]) -> None:
        self._name = name
        self._cluster_id = cluster_id.encode()
        self._now_s = now_s
        self._heard_s: dict[Rival, float] = {}
        self._free_s: float | None = None
        """When this cluster may take the name. None before its first decision in a turn."""

        self._is_waiting = True

    def hear(self, rival: Rival, is_there: bool) -> None:
        """Note an announcement of a rival, or its withdrawal."""
        self._heard_s.pop(rival, None)
        if is_there:
            self._heard_s[rival] = self._now_s()
        if len(self._heard_s) > RIVALS_MAX:
            del self._heard_s[next(iter(self._heard_s))]

    def end_turn(self) -> None:
        """Forget all, because this node does not announce the name and hears nothing."""
        self._heard_s.clear()
        self._free_s = None
        self._is_waiting = True

    @property
    def is_taken(self) -> bool:
        """Whether the name leads to another cluster, alone or as well."""
        return any(not rival.is_waiting for rival in self._rivals())

    def must_wait(self, *, has_readings: bool) -> bool:
        """Decide whether this cluster keeps off the name now. Of those that wait, the lowest id goes first."""
        now_s = self._now_s()
        if self._free_s is None:
            self._free_s = now_s + LISTEN_S
        if self.is_taken:
            self._free_s = now_s + KEEP_OFF_S
        is_behind = self._is_waiting and any(rival.cluster_id < self._cluster_id for rival in self._rivals())
        self._is_waiting = not has_readings and (now_s < self._free_s or is_behind)
        return self._is_waiting

    def problems(self) -> list[Problem]:
        """Return the clash, if there is one."""
        addresses = ", ".join(sorted({rival.address for rival in self._rivals()}))
        if not addresses:
            return []
        if self._is_waiting:
            outcome = "this one keeps off the name"
        else:
            outcome = "the name leads to both" if self.is_taken else "it keeps off the name"
        # Neither cluster knows which one the owner wants. After a takeover, the older one is the stale one.
        text = (
            f"name: another cluster, at {addresses}, also wants {self._name}.local; {outcome}. To keep both, give one "
            "another node.shared_name. To keep one, first save the readings of the other: "
            f"{save_advice('there', 'on the one that stays', option='')}. Then the other's machine may join"
        )
        return [Problem("name_clash", text)]

    def _rivals(self) -> list[Rival]:
        now_s = self._now_s()
        return [rival for rival, heard_s in self._heard_s.items() if now_s - heard_s < FORGET_AFTER_S]
