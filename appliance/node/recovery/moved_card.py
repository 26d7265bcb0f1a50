"""The SD card of a cluster of one in another board: the node continues by itself, under a new cluster id.

Invariant: a moved SD card never votes in its old cluster, and says nothing to it. It may be an old clone, whose
cluster has grown since (DESIGN.md, "A card in another board"). Runs before the node does.
"""

from __future__ import annotations

from appliance.errors import CorruptData, DataDirectoryRefused
from appliance.model import ClusterId, MachineId
from appliance.node.recovery.force_new_cluster import examine
from appliance.storage.directory import DataDirectory


def adopt_if_alone(directory: DataDirectory, *, machine_id: MachineId, cluster_id: ClusterId) -> bool:
    """Bind the directory to this machine and a new cluster, if its node is the only member. Return whether it is.

    Raises StorageFailed.
    """
    if not _is_alone(directory):
        return False
    directory.move(machine_id, cluster_id)
    return True


def _is_alone(directory: DataDirectory) -> bool:
    """Return whether the directory is sound, and the newest members that it knows are its own node alone."""
    if directory.removed_reason:
        return False
    try:
        logged = examine(directory).configuration
    except (CorruptData, DataDirectoryRefused):
        # The node stays in doubt, and its data stays as it is.
        return False
    identity = directory.identity
    # The identity follows the log late, but a peer's hello may have put it ahead.
    heard = identity.members if identity.members_version > logged.version else ()
    # A replica counts too, because a new cluster id would leave it behind.
    return {member.member_id for member in (*logged.members, *heard)} == {identity.member_id}
