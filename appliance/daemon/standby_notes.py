"""Direct notes of a node that stands by: it has no core that would send and retry them. Loop thread."""

from __future__ import annotations

import asyncio
import math
from typing import Final

from appliance.node.alarms.direct_notes import DirectNotes
from appliance.notify.sender import webhook_sender
from appliance.state import StateMachine
from appliance.storage.identity import Identity
from appliance.times.clock import system_clock

RETRY_EVERY_S: Final = 1.0
"""How often a note that waits is offered to its target's queue, which has its own retry delay."""


def standby_notes(identity: Identity, state: StateMachine) -> DirectNotes:
    """Return notes for the alarm targets of this state."""
    addresses = [member.peer_address for member in identity.members]
    sender = webhook_sender(asyncio.get_running_loop(), lambda: addresses, None)
    return DirectNotes(lambda: state.alarms.targets, system_clock, sender)


async def retry_notes(notes: DirectNotes, *, rounds_max: float = math.inf) -> None:
    """Offer the notes that wait again, until they are sent or the rounds are used up."""
    round_count = 0
    while notes.is_waiting and round_count < rounds_max:
        await asyncio.sleep(RETRY_EVERY_S)
        notes.cycle()
        round_count += 1
