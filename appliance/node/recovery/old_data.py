"""Data of feature levels below features.OLDEST: a directory is refused, and the state in a backup is raised.

Invariant: the check writes nothing and takes no lock, so that it leaves a refused directory as it is, and can run
beside the node of an earlier release.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from appliance import features
from appliance.errors import Fatal, WrittenByOlder
from appliance.replication.old_levels import find_old_raise, is_old
from appliance.state import StateMachine
from appliance.state.layouts import FEATURES_KEY, decode_features
from appliance.state.operations import encode_command, raise_feature_level
from appliance.storage.directory import JOURNAL_DIRECTORY
from appliance.storage.identity import stored_identity
from appliance.storage.remains.journal import JournalRemains
from appliance.storage.remains.store import find_record
from appliance.util.shell import shell_word


def refuse_old_directory(data: Path) -> None:
    """Raise WrittenByOlder if a directory's checkpoint has an old level, or a start would replay entries of one."""
    if stored_identity(data) is None:
        return
    try:
        level = _first_level(data)
    except Fatal:
        # Whoever opens the directory meets that damage or later format too, and knows what to do about it.
        return
    if is_old(level):
        salvage = f"sudo raftberry backup --data {shell_word(str(data))} --salvage FILE"
        raise WrittenByOlder(
            f"{data} holds data of feature level {level}, from a release before 0.8.0: nothing was changed; run "
            f"0.8.0 on all members until the cluster has level {features.OLDEST}, which it gets as soon as all "
            f"are connected, and stop it cleanly. If you cannot, save the data with `{salvage}`, and make a new "
            "cluster with `sudo raftberry restore FILE`. The manual's run/upgrade.md has the steps"
        )


def _first_level(data: Path) -> int:
    """Return the checkpoint's level. Without one, return that of the log's first raise if it is old."""
    if (record := find_record(data, "meta", FEATURES_KEY)) is not None:
        return decode_features(record)
    with closing(JournalRemains(data / JOURNAL_DIRECTORY)) as journal:
        found = find_old_raise(map(journal.entry, journal.indexes()))
    return found.level if found else features.FIRST


def raise_old_state(state: StateMachine, saved_ns: int) -> bool:
    """Apply an entry that raises a state of an old level to features.OLDEST. Return whether that was needed.

    saved_ns: the time of the backup. It stands in for that of the last entry, which the oldest states lack.
    """
    if not is_old(state.feature_level):
        return False
    command = encode_command(
        [raise_feature_level(features.OLDEST, state.retention.clock.time_ns)],
        time_unix_nano=state.times.last_ns or saved_ns,
        elapsed_nano=0,
    )
    state.apply(state.position.index + 1, state.position.term, command)
    return True
