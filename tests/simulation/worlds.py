"""Chooses the kind of world for a plan."""

from __future__ import annotations

from collections.abc import Callable

from tests.simulation.keeping.world import KeepingWorld
from tests.simulation.short.world import ShortWorld
from tests.simulation.world import Mode, Plan, World


def world_of(plan: Plan, trace: Callable[[str], None] | None = None) -> World:
    if Mode.KEEPING in plan.mode:
        return KeepingWorld(plan, trace)
    if Mode.SHORT in plan.mode:
        return ShortWorld(plan, trace)
    return World(plan, trace)
