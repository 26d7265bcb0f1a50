"""Recognises an unused node, and lets it start anew.

An unused node has never had a peer, token, login, key, setting or reading other than wired ones.

Invariant: in doubt, a node is used. Nothing is deleted, and the wired readings are saved before the data is given up.
Runs before the node does.
"""

from __future__ import annotations

import logging
from typing import Final

from appliance.errors import CorruptData, DataDirectoryRefused
from appliance.ingest.wired import carried
from appliance.limits import MIB
from appliance.model import CONFIGURATION, hex_id
from appliance.node.recovery.stored_backup import state_with_log
from appliance.state import StateMachine
from appliance.state.descriptions.records import ASSIGNMENTS_BEGINNING, FEED, FEEDS_BEGINNING
from appliance.state.entry import command_of
from appliance.state.operations import decode_command
from appliance.state.settings.table import LAST_BACKUP_KEY
from appliance.storage.directory import DataDirectory, discard
from appliance.storage.recovery import recover
from appliance.storage.replacement import UNUSED_PREFIX

log = logging.getLogger(__name__)

_UNDOING_KINDS: Final = frozenset(
    {
        "revoke_token", "change_logins", "delete_series", "delete_listed_series", "delete_policy", "delete_alarm",
        "delete_alarm_target", "change_settings", "set_series", "set_owner_fields", "change_views", "set_prices",
        "change_corrections", "change_forwarding",
    }
)  # fmt: skip
"""The operations after which the state may no longer show that the node was used."""


def is_unused(directory: DataDirectory) -> bool:
    identity = directory.identity
    has_left = directory.quarantine_reason or directory.diverged_reason or directory.removed_reason
    if has_left or identity.superseded or len(identity.members) > 1:
        return False
    try:
        _, plan = recover(directory.journal, directory.store)
        with directory.store.snapshot() as checkpoint:
            state = state_with_log(checkpoint, directory.journal, directory.store.page_bytes())
        return not (shows_use(state) or _has_logged_use(directory, plan.anchor.index + 1))
    except (CorruptData, DataDirectoryRefused):
        return False


def start_anew(directory: DataDirectory) -> None:
    """Save the wired readings for the next cluster, close the directory, and have its next opening set it aside."""
    member_id = directory.identity.member_id
    carried.save(directory, carried.path_of(directory.path, member_id))
    directory.close()
    folder = f"{UNUSED_PREFIX}{hex_id(member_id)}"
    discard(directory.path, keep_in=folder)
    log.warning(
        "this node was unused, and starts anew; its data is set aside folder=%s", directory.path / folder
    )


def shows_use(state: StateMachine) -> bool:
    access = state.access
    return bool(
        state.configuration.last_number > 1
        or not carried.holds_only_wired(state)
        or state.revision
        or access.tokens
        or access.logins.by_id
        or state.alarms.rules
        or state.alarms.targets
        or state.retention.policies.policies
        or state.corrections.records.values
        or any(key != LAST_BACKUP_KEY for key, _ in state.settings.records())
        or any(
            key[:1] not in (FEED, FEEDS_BEGINNING, ASSIGNMENTS_BEGINNING)
            for key in state.descriptions.records.values
        )
    )


def _has_logged_use(directory: DataDirectory, first_index: int) -> bool:
    while entries := directory.journal.read(first_index, count_max=1_024, bytes_max=MIB):
        if any(
            operation.WhichOneof("kind") in _UNDOING_KINDS
            and not operation.change_settings.HasField("set_last_backup")
            for entry, index, _ in entries
            if not entry.startswith(CONFIGURATION) and (command := command_of(index, entry))
            for operation in decode_command(index, command).operations
        ):
            return True
        first_index = entries[-1][1] + 1
    return False
