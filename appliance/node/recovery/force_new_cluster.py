"""Making a new cluster from the data of a single node, when the majority is lost for good.

Invariant: the node gets the new cluster's id before it gets the configuration with one member. If a run is cut off in
between, no node of the old cluster talks to this one, and it can't elect itself; the next run finishes. The new
configuration is an entry of the log like any other, in a term of its own, and takes effect at the next start. Runs
before any thread exists.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from appliance.consensus import LogImage
from appliance.errors import DataDirectoryRefused, InDoubt
from appliance.limits import REMOVED_MEMBERS_MAX
from appliance.model import ClusterId, Configuration, MachineId, Member, MemberId, PeerMemory, Position
from appliance.replication.identity import Self
from appliance.replication.opening import first_configuration, open_log
from appliance.state import StateMachine
from appliance.state.configuration import encode_configuration
from appliance.storage.directory import DataDirectory
from appliance.storage.recovery import RecoveryPlan, recover


class Holding(Struct, frozen=True):
    """A summary of a stopped node's data: the end of its log, its members, and what it remembers of its peers.

    committed_index: as far as the node knows. Entries after it may or may not be acknowledged.
    """

    last: Position
    committed_index: int
    configuration: Configuration
    shown: PeerMemory
    """The highest boot count and index that the node can have shown to its peers."""

    peers: Mapping[MemberId, PeerMemory]
    """The same, as the node remembers it of each peer."""


def examine(directory: DataDirectory) -> Holding:
    """Recover journal and store, as a start does, and return a summary of the log and the members.

    Raises the errors of force_new_cluster, and CorruptData.
    """
    holding = _open(directory)[0]
    _member_in(holding, directory)
    return holding


def examine_moved(directory: DataDirectory) -> Holding:
    """Return a summary of the log and the members of a data directory that was moved to another machine.

    Its log need not name the node yet, although the others count its vote. The identity's members are used then.
    """
    holding = _open(directory)[0]
    identity = directory.identity
    if holding.configuration.members:
        return holding
    return replace(holding, configuration=Configuration(identity.members_version, identity.members))


def force_new_cluster(
    directory: DataDirectory, *, draw_cluster_id: Callable[[], int], peer_address: str, machine_id: MachineId
) -> Holding:
    """Make the node the only member of a new cluster, durably. Return a summary of its log and members from before.

    Raises DataDirectoryRefused when there is no cluster in it to recover, or the node is in doubt about its data.
    """
    holding, log = _open(directory)
    current = holding.configuration
    held = _member_in(holding, directory)
    me = replace(held, is_voter=True, is_promotable=False, peer_address=peer_address)
    directory.renew_cluster(
        ClusterId(draw_cluster_id()),
        (me,),
        current.version + 1,
        machine_id=machine_id,
        last=holding.last,
    )
    log.setCurrentTerm(log.term + 1, None)
    log.add(encode_configuration(_alone(current, me)), log.last_index + 1, log.term)
    directory.journal.commit(log.take_batch()[1])
    return holding


def _member_in(holding: Holding, directory: DataDirectory) -> Member:
    member = holding.configuration.member(directory.identity.member_id)
    if member is None:
        raise DataDirectoryRefused(
            f"{directory.path} was never told of its cluster's members: it holds nothing that could be recovered"
        )
    return member


def _open(directory: DataDirectory) -> tuple[Holding, LogImage]:
    """Recover journal and store, and return their summary and the log. Raises InDoubt for a quarantined directory."""
    if directory.quarantine_reason:
        raise InDoubt(
            f"{directory.path} is in doubt about its own data ({directory.quarantine_reason}): no cluster is made of "
            "it; recover another node, or restore a backup"
        )
    recovered, plan = recover(directory.journal, directory.store)
    identity = directory.identity
    me = Self(
        identity.member_id,
        identity.name,
        identity.cluster_id,
        identity.members,
        boot_nonce=1,
        version="",
        members_version=identity.members_version,
    )
    first = first_configuration(me, _stored_configuration(directory, plan))
    if not first.version and identity.superseded:
        # A run on an empty log was cut off: the identity is all that there is.
        number = max(member.number for member in identity.members)
        first = Configuration(identity.members_version, identity.members, (), number)
    log = open_log(directory.journal, plan, 0, configuration=first)
    shown = PeerMemory(recovered.boot_count, log.high_index)
    return Holding(plan.last, plan.hard_state.commit_index, log.configuration, shown, recovered.peers), log


def _stored_configuration(directory: DataDirectory, plan: RecoveryPlan) -> Configuration:
    """Return the checkpoint's configuration. Without a checkpoint, return the founders' from the log.

    The identity may name other members by now.
    """
    with directory.store.snapshot() as reader:
        state = StateMachine.restore(reader)
        index = plan.first_index_to_replay
        while not state.configuration.version:
            part = directory.journal.read(index, count_max=1, bytes_max=0)
            if not part:
                break
            entry, index, term = part[0]
            state.apply_entry(index, term, entry)
            index += 1
        return state.configuration


def _alone(current: Configuration, me: Member) -> Configuration:
    others = tuple(member.member_id for member in current.members if member.member_id != me.member_id)
    removed = (*current.removed, *others)[-REMOVED_MEMBERS_MAX:]
    return Configuration(current.version + 1, (me,), removed, current.last_number)
