"""raftberry.v1.JoinService: a machine asks to become a member, and proves that it was invited.

Invariant: until the proof has been checked, nothing is changed and the rest of the cluster has no work. Loop thread.

It is a service of its own, because such a machine has neither a certificate nor a token yet.
"""

from __future__ import annotations

from typing import Final, Protocol

from msgspec import Struct

from appliance.api import validate
from appliance.api.calls import Context, Service, deadline_ns
from appliance.errors import InvalidArgument
from appliance.model import ClusterId, Configuration, MemberId, hex_id
from raftberry.v1 import cluster_pb2, join_pb2

REQUEST_BYTES_MAX: Final = 4_096
"""The limit of a certificate request. One for a P-256 key has some 200 bytes."""


class Applicant(Struct, frozen=True):
    """The machine that asks to join, and its proof. request_der: its certificate request.

    feature_level: the highest that it knows.
    """

    member_id: MemberId
    name: str
    peer_address: str
    request_der: bytes
    invite_public_key: bytes
    signature: bytes
    feature_level: int


class Welcome(Struct, frozen=True):
    """The data that a new member needs to begin."""

    certificate_pem: bytes
    cluster_id: ClusterId
    configuration: Configuration


class Admitter(Protocol):
    """Adds joining machines to the cluster. The daemon implements it."""

    @property
    def authority_pem(self) -> bytes:
        """The certificate of the cluster's CA. Raises ConditionFailed if the cluster has none."""

    @property
    def peer_address(self) -> str: ...

    async def admit(self, applicant: Applicant, *, deadline_ns: int) -> Welcome: ...


class JoinService(Service):
    """The calls of a machine that joins."""

    descriptor = join_pb2.DESCRIPTOR.services_by_name["JoinService"]

    def __init__(self, admission: Admitter) -> None:
        self._admission = admission

    async def GetAuthority(
        self, request: join_pb2.GetAuthorityRequest, context: Context
    ) -> join_pb2.GetAuthorityResponse:
        return join_pb2.GetAuthorityResponse(
            authority_pem=self._admission.authority_pem, peer_address=self._admission.peer_address
        )

    async def Join(self, request: join_pb2.JoinRequest, context: Context) -> join_pb2.JoinResponse:
        if len(request.certificate_request) > REQUEST_BYTES_MAX:
            raise InvalidArgument("certificate_request", f"{len(request.certificate_request)} bytes are none")
        applicant = Applicant(
            member_id=_member_id(request.member_id),
            name=validate.name("name", request.name),
            peer_address=validate.name("peer_address", request.peer_address),
            request_der=request.certificate_request,
            invite_public_key=request.invite_public_key,
            signature=request.signature,
            feature_level=request.feature_level,
        )
        return welcome_message(await self._admission.admit(applicant, deadline_ns=deadline_ns(context)))


def welcome_message(welcome: Welcome) -> join_pb2.JoinResponse:
    return join_pb2.JoinResponse(
        certificate_pem=welcome.certificate_pem,
        cluster_id=hex_id(welcome.cluster_id),
        members_version=welcome.configuration.version,
        members=[
            cluster_pb2.Peer(
                name=member.name,
                member_id=hex_id(member.member_id),
                number=member.number,
                peer_address=member.peer_address,
                voter=member.is_voter,
            )
            for member in welcome.configuration.members
        ],
    )


def _member_id(text: str) -> MemberId:
    try:
        number = int(text, 16) if len(text) == 16 else 0
    except ValueError:
        number = 0
    if not 0 < number < 1 << 64:
        raise InvalidArgument("member_id", f"{text[:40]!r} is not 16 hexadecimal digits above 0")
    return MemberId(number)
