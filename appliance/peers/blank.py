"""Decides from a round of answers whether a blank node with the secret founds, takes a place, or waits.

Invariant: it founds only when every listed node is blank and proposes the same cluster. It enters an existing cluster
only under an id that the cluster has committed. DESIGN.md has the reasons. Sans-IO; daemon/founding/ makes the calls.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec import Struct

from appliance.errors import ConfigurationError, DataDirectoryRefused
from appliance.model import ClusterId, Member, MemberId
from appliance.peers.founding import Founder, FounderResponse, Founding, FoundingDesk, decide_founding
from appliance.util.shell import shell_command

WAITING = "waiting for the other initial members"


class Place(Struct, frozen=True):
    """The member that has this node's name in an existing cluster, and all members, one of which may lead."""

    cluster_id: ClusterId
    member_id: MemberId
    members: tuple[Member, ...]


def next_step(
    own: Founder,
    desk: FoundingDesk,
    results: Mapping[str, FounderResponse | str],
    store_proposal: Callable[[Founding], None],
) -> Founding | Place | str:
    """Return the cluster to store, or the place to ask for, or why this node waits.

    `results` has each other founder's answer in this round, or why there is none. `store_proposal` makes this node's
    id durable. It is called before the others can see a proposal.
    """
    responses = {name: one for name, one in results.items() if isinstance(one, FounderResponse)}
    if members := [one for one in responses.values() if one.cluster_id]:
        return _enter(own, members)
    missing = [
        f"{name} at {own.addresses[name]} {results[name]}"
        for name in sorted(results)
        if name not in responses
    ]
    try:
        founding = decide_founding(own, responses)
    except (ConfigurationError, DataDirectoryRefused) as error:
        # The other node's files may be the wrong ones, so this one goes on asking.
        return f"{WAITING}: {'; '.join([*missing, str(error)])}"
    if founding is None:
        return f"{WAITING}: {'; '.join(missing)}"
    differing = [name for name, one in sorted(responses.items()) if one.proposed_id != founding.cluster_id]
    if desk.proposed_id != founding.cluster_id:
        store_proposal(founding)
        desk.proposed_id = founding.cluster_id
    elif not differing:
        return founding
    return (
        f"{WAITING}: {', '.join(differing or responses)} must still confirm the members. If this lasts, they do not "
        "reach every initial member, or two devices have one name: see `raftberry status` there"
    )


def _enter(own: Founder, members: list[FounderResponse]) -> Founding | Place | str:
    """Decide by the newest membership that the members of an existing cluster have answered with."""
    if len({one.cluster_id for one in members}) > 1:
        names = ", ".join(sorted(one.name for one in members))
        return (
            f"this node waits, because {names} are in different clusters, as after a restore; "
            "type `sudo raftberry join HOST` here, with a member of the one that stays"
        )
    newest = max(members, key=lambda one: one.version)
    if newest.known_member_id == own.member_id:
        return Founding(newest.cluster_id, newest.members, newest.version)
    if newest.known_member_id:
        return Place(newest.cluster_id, newest.known_member_id, newest.members)
    advice = f"type `{shell_command('sudo raftberry join', newest.name)}` here"
    if own.name not in newest.founders:
        advice = f"list it in cluster.initial_members on all members, restart them one by one, and {advice}"
    return (
        f"this node waits, because the cluster of {newest.name} has no member {own.name}; to add it, {advice}"
    )
