"""The parts of a node that transfer snapshots, in both directions."""

from __future__ import annotations

from msgspec import Struct

from appliance.replication.snapshots.receiver import SnapshotReceiver
from appliance.replication.snapshots.responses import SnapshotResponses
from appliance.replication.snapshots.sender import SnapshotSender


class SnapshotTransfers(Struct, frozen=True):
    sender: SnapshotSender
    receiver: SnapshotReceiver
    responses: SnapshotResponses

    def on_durable(self) -> None:
        """Resume what waited for a commit of the journal."""
        self.responses.release()
        self.receiver.abandon_if_overtaken()
