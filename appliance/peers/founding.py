"""The founding rule: it turns the founders' answers into one cluster, the same on every founder.

Invariant: two founders that decide from the same answers decide the same cluster id and numbers. A node that its
cluster knows by another member id never founds: it lost its data, and its vote with it. The rule is pure;
founding_exchange.py makes the calls.
"""

from __future__ import annotations

import hashlib
import logging
import struct
from collections.abc import Iterable, Mapping, Sequence

from google.protobuf.message import DecodeError
from msgspec import Struct

from appliance.errors import ConfigurationError, DataDirectoryRefused
from appliance.limits import VOTERS_MAX
from appliance.model import ClusterId, Member, MemberId, hex_id
from raftberry.internal.v1 import command_pb2, peer_pb2

_NO_CLUSTER = ClusterId(0)
_NOBODY = MemberId(0)

log = logging.getLogger(__name__)


class Founder(Struct, frozen=True):
    """This node as a founder. `addresses` has the HOST:PORT of every founder by name, itself included."""

    name: str
    member_id: MemberId
    addresses: Mapping[str, str]

    def __post_init__(self) -> None:
        assert self.member_id
        if self.name not in self.addresses:
            raise ConfigurationError(
                f"this node is {self.name}, but the initial members are {_listed(self.addresses)}; "
                "name it there, or correct --name"
            )


class FounderResponse(Struct, frozen=True):
    """One founder's answer to Found. `known_member_id` is the id that it knows for the asker's name, or 0."""

    name: str
    member_id: MemberId
    founders: tuple[str, ...]
    cluster_id: ClusterId = _NO_CLUSTER
    known_member_id: MemberId = _NOBODY
    members: tuple[Member, ...] = ()
    version: int = 1
    proposed_id: ClusterId = _NO_CLUSTER
    is_serving: bool = False


class Founding(Struct, frozen=True):
    """The id and members of a founded cluster. The caller stores it before consensus starts.

    `members` are sorted by name. With a `version` above 1 the cluster existed already, and its members have changed
    since it was founded.
    """

    cluster_id: ClusterId
    members: tuple[Member, ...]
    version: int = 1


def derive_cluster_id(member_ids: Mapping[str, MemberId]) -> ClusterId:
    """Return the cluster id that follows from the founders' names and member ids.

    It is the first 8 bytes of a SHA-256 over the founders, sorted by name: `>H` length, UTF-8 name, `>Q` id.
    """
    digest = hashlib.sha256(b"raftberry cluster 1")
    for name, member_id in sorted(member_ids.items()):
        encoded = name.encode()
        digest.update(struct.pack(">H", len(encoded)) + encoded + struct.pack(">Q", member_id))
    # 0 means no cluster; one set of founders in 2**64 would hash to it.
    return ClusterId(int.from_bytes(digest.digest()[:8], "big") or 1)


def decide_founding(own: Founder, responses: Mapping[str, FounderResponse]) -> Founding | None:
    """Return the cluster that this node founds or already belongs to, or None while founders' answers are missing.

    `responses` has the other founders' answers, by the name that was asked. Raises DataDirectoryRefused or
    ConfigurationError if more answers would never help.
    """
    for asked, response in sorted(responses.items()):
        _check_name(own, asked, response)
    joined = _existing_cluster(own, responses)
    if joined is not None:
        return joined
    for _, response in sorted(responses.items()):
        _check_founders(own, response)
    _check_distinct(own, responses)
    if set(responses) | {own.name} != set(own.addresses):
        return None
    member_ids = {name: response.member_id for name, response in responses.items()}
    member_ids[own.name] = own.member_id
    members = tuple(
        Member(member_ids[name], name, number, own.addresses[name], is_voter=number <= VOTERS_MAX)
        for number, name in enumerate(sorted(member_ids), start=1)
    )
    return Founding(cluster_id=derive_cluster_id(member_ids), members=members)


class FoundingDesk:
    """Builds this node's Found requests, and answers those of other founders, also once the cluster exists."""

    def __init__(self, name: str, member_id: MemberId, founders: Sequence[str]) -> None:
        self._name = name
        self._member_id = member_id
        self._founders = sorted(founders)
        self._cluster_id = _NO_CLUSTER
        self._members: tuple[Member, ...] = ()
        self._version = 1
        self._warned: tuple[str, int] = ("", 0)
        self.proposed_id = _NO_CLUSTER
        """The cluster that this node would found, if it has a secret (blank.py)."""

    def joined(self, cluster_id: ClusterId, members: Sequence[Member], version: int = 1) -> None:
        """Set the cluster id and members that answers report. Call it once they are durable, and at each change."""
        assert cluster_id
        self._cluster_id = cluster_id
        self._members = tuple(members)
        self._version = version

    def request(self) -> peer_pb2.FoundRequest:
        """Return the FoundRequest that this node sends to the other founders."""
        return peer_pb2.FoundRequest(
            name=self._name,
            member_id=self._member_id,
            founders=self._founders,
            cluster_id=self._cluster_id,
        )

    def answer(self, request: peer_pb2.FoundRequest) -> peer_pb2.FoundResponse:
        """Return this node's identity and cluster to another founder. Warn once if that one's member id has changed."""
        known = next((m.member_id for m in self._members if m.name == request.name), _NOBODY)
        has_lost_data = known and known != request.member_id and not request.cluster_id
        if has_lost_data and self._warned != (request.name, request.member_id):
            self._warned = (request.name, request.member_id)
            log.warning(
                "a founding node has a new id, so it lost its data: peer=%s member=%s known=%s",
                request.name,
                hex_id(request.member_id),
                hex_id(known),
            )
        return peer_pb2.FoundResponse(
            name=self._name,
            member_id=self._member_id,
            founders=self._founders,
            cluster_id=self._cluster_id,
            known_member_id=known,
            members=[_encode_member(member) for member in self._members],
            members_version=self._version,
            proposed_id=self.proposed_id,
        )


def decode_founder_response(response: peer_pb2.FoundResponse) -> FounderResponse:
    """Validate a FoundResponse and convert it. Raises DecodeError for an answer that no correct node gives.

    The check is strict because the members in it will be stored.
    """
    ids = [member.member_id for member in response.members]
    names = {member.name for member in response.members}
    is_incomplete = not response.member_id or 0 in ids or "" in names
    are_distinct = len(ids) == len(set(ids)) == len(names)
    if is_incomplete or not are_distinct:
        raise DecodeError(
            f"{response.name} answers with a member that has no id or no name, or with one twice"
        )
    if response.known_member_id and response.known_member_id not in ids:
        raise DecodeError(f"{response.name} knows this node, and does not name it among the members")
    return FounderResponse(
        name=response.name,
        member_id=MemberId(response.member_id),
        founders=tuple(response.founders),
        cluster_id=ClusterId(response.cluster_id),
        known_member_id=MemberId(response.known_member_id),
        members=tuple(
            Member(MemberId(m.member_id), m.name, m.number, m.peer_address, m.voter)
            for m in sorted(response.members, key=lambda member: member.name)
        ),
        version=response.members_version or 1,
        proposed_id=ClusterId(response.proposed_id),
        is_serving=response.serving,
    )


def _encode_member(member: Member) -> command_pb2.Member:
    return command_pb2.Member(
        member_id=member.member_id,
        name=member.name,
        number=member.number,
        peer_address=member.peer_address,
        voter=member.is_voter,
    )


def _existing_cluster(own: Founder, responses: Mapping[str, FounderResponse]) -> Founding | None:
    """Return the cluster that the answering founders already belong to, or None if none has one.

    Raises DataDirectoryRefused if they belong to different clusters, or do not know this node by its id.
    """
    joined: tuple[FounderResponse, Founding] | None = None
    for _, response in sorted(responses.items()):
        if not response.cluster_id:
            continue
        _check_known(own, response)
        if joined is None:
            joined = response, Founding(response.cluster_id, response.members, response.version)
        elif joined[1].cluster_id != response.cluster_id:
            first = joined[0]
            raise DataDirectoryRefused(
                f"{first.name} is in cluster {hex_id(first.cluster_id)}, {response.name} in "
                f"{hex_id(response.cluster_id)}: the initial members belong to different clusters; "
                "one of the two data directories is not of this cluster"
            )
    return joined[1] if joined else None


def _check_known(own: Founder, response: FounderResponse) -> None:
    """Raise DataDirectoryRefused unless the responder's cluster has this node as a member, with this id."""
    cluster = hex_id(response.cluster_id)
    if not response.known_member_id:
        raise DataDirectoryRefused(
            f"this data directory is empty, and {response.name} is in the cluster {cluster}, which has no "
            f"member {own.name}: a node is not added by --initial-members; add {own.name} to the cluster "
            "first, or give the name it has there"
        )
    if response.known_member_id != own.member_id:
        raise DataDirectoryRefused(
            f"this data directory is empty, but {response.name} knows the cluster {cluster} with {own.name} as "
            f"{hex_id(response.known_member_id)}: this node lost its data. It does not vote, because it may "
            "have acknowledged what it no longer holds. If the data is elsewhere, correct --data; if it is "
            f"gone, remove {own.name} from the cluster and add it again as a new member"
        )


def _check_name(own: Founder, asked: str, response: FounderResponse) -> None:
    if response.name != asked:
        raise ConfigurationError(
            f"at {own.addresses[asked]} answers {response.name}, not {asked}; "
            f"correct --initial-members here or --name there"
        )


def _check_founders(own: Founder, response: FounderResponse) -> None:
    ours = set(own.addresses)
    theirs = set(response.founders)
    if ours != theirs:
        raise ConfigurationError(
            f"{response.name} bootstraps with other initial members: only here: {_listed(ours - theirs)}; "
            f"only there: {_listed(theirs - ours)}; give every node the same --initial-members "
            "(cluster.initial_members)"
        )


def _check_distinct(own: Founder, responses: Mapping[str, FounderResponse]) -> None:
    """Raise DataDirectoryRefused if two founders have the same member id, as after copying a data directory."""
    holders = {own.member_id: own.name}
    for name, response in sorted(responses.items()):
        other = holders.setdefault(response.member_id, name)
        if other != name:
            raise DataDirectoryRefused(
                f"{other} and {name} have the same member id {hex_id(response.member_id)}: one data directory "
                "is a copy of the other; empty the copy, so that it draws an id of its own"
            )


def _listed(names: Iterable[str]) -> str:
    return ", ".join(sorted(names)) or "nobody"
