"""The serving phase of a blank node with the cluster's secret: it asks the others until it has a cluster.

Invariant: nothing is decided here, but in peers/blank.py. Called by serve.py; loop thread.
"""

from __future__ import annotations

import asyncio
import logging

from appliance import features
from appliance.daemon.assembly import Serving, addresses_of
from appliance.daemon.lifecycle import Lifecycle
from appliance.daemon.standing_by import stand_by, stand_by_during, standby_status
from appliance.model import Role, hex_id
from appliance.peers.blank import WAITING, Place, next_step
from appliance.peers.founding import Founder, Founding
from appliance.peers.founding_exchange import ROUND_PAUSE_WITH_SECRET_S, ask_founders
from appliance.peers.replacing import ask_leader
from raftberry.internal.v1 import peer_pb2

log = logging.getLogger(__name__)


async def wait_for_cluster(lifecycle: Lifecycle, serving: Serving) -> None:
    """Stand by until the directory has a cluster, or the phase ends. The next phase has that cluster's certificate."""
    config = serving.config
    name = config.node.name
    names = ", ".join(sorted(config.founders.keys() - {name}))
    if name in config.founders:
        rounds = _Rounds(serving, f"{WAITING}: {names}")
        await stand_by_during(
            lifecycle, config, rounds.run(), Role.FOUNDING, "founding", advice=lambda: rounds.reason
        )
        return
    reason = (
        f"founding; this node waits, because it is {name}, and cluster.initial_members names {names}. Correct its "
        "host name or node.name, and restart it. To add it under this name, list it on all devices, restart them one "
        "by one, and type `sudo raftberry join HOST` here"
    )
    log.warning("%s", reason)
    await stand_by(lifecycle, config, standby_status(lifecycle, Role.FOUNDING, reason))


class _Rounds:
    def __init__(self, serving: Serving, reason: str) -> None:
        self._serving = serving
        self.reason = reason

    async def run(self) -> None:
        serving = self._serving
        directory = serving.directory
        own = Founder(directory.identity.name, directory.identity.member_id, serving.config.founders)
        while True:
            results = await ask_founders(own, serving.desk, serving.trust.peer_credentials)
            step = next_step(
                own, serving.desk, results, lambda cluster: directory.remember_members(cluster.members, 1)
            )
            if isinstance(step, Place):
                step = await self._ask_for(own, step)
            if isinstance(step, Founding):
                break
            if step != self.reason:
                self.reason = step
                log.warning("%s", step)
            await asyncio.sleep(ROUND_PAUSE_WITH_SECRET_S * serving.rng.uniform(0.5, 1.0))
        directory.set_cluster(step.cluster_id, step.members, step.version)
        serving.desk.joined(step.cluster_id, step.members, step.version)
        log.info("entered cluster=%s members=%d", hex_id(step.cluster_id), len(step.members))

    async def _ask_for(self, own: Founder, place: Place) -> str:
        """Ask the leader for a member's place, and return why this node still waits.

        The next round shows an acceptance, so a lost answer needs no care.
        """
        request = peer_pb2.ReplaceRequest(
            cluster_id=place.cluster_id,
            member_id=place.member_id,
            peer_address=self._serving.config.advertised_peer_address,
            blank_id=own.member_id,
            feature_level=features.LEVEL,
        )
        credentials = self._serving.trust.peer_credentials
        verdict = await ask_leader(addresses_of(place.members), credentials, request)
        if verdict is None:
            reason = (
                "the others have no majority without it. Start them. If too many are lost, "
                "type `sudo raftberry recover` on one that has the data, and then `sudo raftberry join HOST` here"
            )
        else:
            reason = verdict.refusal or "the cluster has accepted it"
        return f"this node is blank, and waits to take the place of the member {own.name}: {reason}"
