"""Tells the owner before a restore what becomes of the other members, by the rule of membership/superseding.py."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from pathlib import Path

from msgspec import Struct

from appliance.errors import DataDirectoryRefused
from appliance.model import Member
from appliance.peers.credentials import PeerCredentials
from appliance.peers.former_members import running_peers
from appliance.peers.founding import FounderResponse
from appliance.security.keyring import Keyring
from appliance.storage.identity import Identity


class OldMembers(Struct, frozen=True):
    """The other members of a cluster that a restore supersedes."""

    running: tuple[Member, ...]
    silent: tuple[Member, ...]
    voter_count: int
    """With this machine's member, if that votes."""

    def have_majority(self, members: Iterable[Member]) -> bool:
        return 2 * sum(member.is_voter for member in members) > self.voter_count

    def would_go_on(self, members: Iterable[Member]) -> bool:
        """Return whether these members together would outlive the restore. A single voter never does."""
        return self.voter_count > 1 and self.have_majority(members)

    @property
    def stopped_names(self) -> str:
        """The running members that the restored node will stop, or an empty text."""
        return "" if self.would_go_on(self.running) else _names(self.running)


def look_for_members(data: Path, own: Identity, *, is_insecure: bool) -> OldMembers:
    """Ask the other members whether they run. Without a readable certificate, all count as silent."""
    if is_insecure:
        return sort_members(own, asyncio.run(running_peers(own, None)))
    credentials = _credentials(data, own)
    return sort_members(own, asyncio.run(running_peers(own, credentials)) if credentials else [])


def sort_members(own: Identity, answers: Sequence[FounderResponse]) -> OldMembers:
    """Sort the members by whether they have answered. A node that was off may have missed changes of their list."""
    newest = max(answers, key=lambda answer: answer.version, default=None)
    members = newest.members if newest and newest.version >= own.members_version else own.members
    others = [member for member in members if member.member_id != own.member_id]
    answered = {answer.member_id for answer in answers}
    return OldMembers(
        running=tuple(member for member in others if member.member_id in answered),
        silent=tuple(member for member in others if member.member_id not in answered),
        voter_count=sum(member.is_voter for member in members),
    )


def superseding_notes(own: Identity, old: OldMembers) -> list[str]:
    """Return the sentences that say which members a restore over this machine's own member will stop."""
    notes = [
        f"a restore here supersedes the cluster of {own.name}, so it is no way to try a backup: use a spare machine "
        "for that. Old members with this CA take the same tokens, so stop them first, and keep them stopped: "
        "`sudo raftberry join` with --discard-data works on a stopped node"
    ]
    running = _names(old.running)
    if old.would_go_on(old.running):
        notes.append(
            f"warning: that cluster works now, and has a majority without {own.name}. {running} will continue as a "
            "second cluster that takes the same tokens, unless you stop them first. Only a node that has run for "
            "less than a minute will stand by"
        )
    elif old.have_majority(old.running):
        notes.append(
            f"warning: that cluster works now, and the restored node will stop it: {running} will stand by "
            "permanently, and take no more readings. The readings since the backup stay there, until you import them"
        )
    elif old.running:
        notes.append(
            f"warning: the restored node will stop what still runs of that cluster: {running} will stand by "
            "permanently. The readings since the backup stay there, until you import them"
        )
    if old.silent:
        outcome = "stand by with its data when it meets the restored node"
        if old.would_go_on(old.running + old.silent):
            outcome += ", unless it has run for a minute by then and has a majority"
        notes.append(f"not found running: {_names(old.silent)}. Each will {outcome}")
    return notes


def copy_note(stored: Identity) -> str:
    """Return the sentence for a restore over a directory that is not this machine's own member."""
    names = _names(member for member in stored.members if member.member_id != stored.member_id)
    reason = "is a copy, or that of a former member"
    if not stored.location:
        reason = "was last run by a version before 0.6, and cannot be told from a copy"
    return (
        f"a restore here stops no other node, because this directory {reason}. Unless this is a trial, stop "
        f"{names} first: they would continue as a second cluster that takes the same tokens"
    )


def _credentials(data: Path, own: Identity) -> PeerCredentials | None:
    try:
        keyring = Keyring(data)
    except DataDirectoryRefused:
        return None
    return PeerCredentials(lambda: keyring.material, own.cluster_id) if keyring.has_material else None


def _names(members: Iterable[Member]) -> str:
    return ", ".join(sorted(member.name for member in members))
