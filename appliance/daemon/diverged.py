"""The serving phase of a diverged node: one that holds committed entries which its cluster lacks.

Invariant: such a node may have the only copy of acknowledged readings. It has no vote and no links, and never asks for
a rebuild. Only the owner's `join --discard-data` or `recover` ends that. Called by serve.py; loop thread.
"""

from __future__ import annotations

import logging

from appliance.daemon.assembly import Serving
from appliance.daemon.background import background_task
from appliance.daemon.lifecycle import Lifecycle
from appliance.daemon.standby_notes import notify_stored_targets
from appliance.daemon.standing_by import stand_by, standby_status
from appliance.model import Role
from appliance.replication.advice import diverged_text
from appliance.replication.status import Problem, with_problems

log = logging.getLogger(__name__)


async def stand_by_diverged(lifecycle: Lifecycle, serving: Serving) -> None:
    """Stand by as a diverged node until stopped: serve the status and local backups, and notify the alarm targets."""
    name = serving.config.node.name
    text = diverged_text(name, serving.directory.diverged_reason)
    log.critical("%s", text)
    status = with_problems(standby_status(lifecycle, Role.QUARANTINED, text), [Problem("diverged", text)])
    with background_task(
        notify_stored_targets(serving.config.data, f"Node {name} has {text}.", serving.config.web.url)
    ):
        await stand_by(lifecycle, serving.config, status)
