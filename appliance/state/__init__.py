"""Floor 3: the replicated state machine. It is deterministic.

Invariant: the same entries in the same order give the same logical content on every node, whatever was checkpointed,
restored or installed in between. `apply` fails only for a corrupt entry.
"""

from appliance.state.checkpoint import CheckpointWork
from appliance.state.digest import PreparedHash
from appliance.state.effects import effects
from appliance.state.machine import StateMachine
from appliance.state.results import (
    Applied,
    EntryEffects,
    EntryOutcome,
    KeyChange,
    KeyEvent,
    KeyEventKind,
    KeyRecord,
    OperationResult,
    SeriesInfo,
    SeriesLatest,
    StateOptions,
)

__all__ = [
    "Applied",
    "CheckpointWork",
    "EntryEffects",
    "EntryOutcome",
    "KeyChange",
    "KeyEvent",
    "KeyEventKind",
    "KeyRecord",
    "OperationResult",
    "PreparedHash",
    "SeriesInfo",
    "SeriesLatest",
    "StateMachine",
    "StateOptions",
    "effects",
]
