"""A machine that does not know the cluster's feature level is refused before anything is changed."""

from __future__ import annotations

from unittest import mock

import pytest
from msgspec.structs import replace

from appliance import features
from appliance.api.services.join import JoinService
from appliance.config.load import load
from appliance.daemon.admission import MemberAdmission
from appliance.errors import ConditionFailed
from appliance.model import ClusterId, Configuration, Member, MemberId, hex_id
from appliance.security.keyring import Authority
from appliance.security.proof import JoinClaim, invite_public_key, make_request, sign_claim
from appliance.state.membership import AddLearner
from raftberry.internal.v1 import command_pb2, peer_pb2
from raftberry.v1 import join_pb2

SPARE = Member(MemberId(2), "spare", 2, "spare:7441", False)
SEED = bytes(32)
LEVELS = pytest.mark.parametrize(
    ("cluster_level", "reported_level", "is_admitted"),
    [
        (features.FIRST, 0, False),
        (features.FIRST, features.OLDEST - 1, False),
        (features.FIRST, features.OLDEST, True),
        (features.OLDEST, features.OLDEST, True),
        (features.OLDEST, features.LEVEL, True),
        (features.LEVEL, features.OLDEST, False),
    ],
)


class Admitting:
    """The admission of a cluster of one, on a node that only records its changes."""

    def __init__(self, level: int) -> None:
        self._authority = Authority.create(ClusterId(1))
        self.node = node = mock.Mock(read_barrier=mock.AsyncMock(), write=mock.AsyncMock())
        node.configuration = Configuration(1, (Member(MemberId(1), "pi-1", 1, "pi-1:7441"),))
        node.change_members = mock.AsyncMock(return_value=node.configuration)
        node.state.feature_level = level
        node.state.access.find_invite.return_value = command_pb2.InviteRecord(expires_unix_nano=1)
        node.cluster_clock.wall_ns.return_value = 0
        core = mock.Mock()
        core.me.cluster_id = ClusterId(1)
        trust = mock.Mock()
        trust.keyring.authority = self._authority
        trust.keyring.sign_request.return_value = b"certificate"
        self.admission = MemberAdmission(load(path=None, environment={}, flags={}), core, node, trust)

    async def join(self, level: int) -> None:
        _, request_der = make_request()
        claim = JoinClaim(self._authority.fingerprint, SPARE.member_id, "spare", "spare:7441", request_der)
        request = join_pb2.JoinRequest(
            member_id=hex_id(claim.member_id),
            name=claim.name,
            peer_address=claim.peer_address,
            certificate_request=request_der,
            invite_public_key=invite_public_key(SEED),
            signature=sign_claim(SEED, claim),
            feature_level=level,
        )
        with mock.patch("appliance.api.services.join.deadline_ns"):
            await JoinService(self.admission).Join(request, mock.Mock())


@LEVELS
async def test_an_invited_machine_must_know_the_level(
    cluster_level: int, reported_level: int, is_admitted: bool
) -> None:
    cluster = Admitting(cluster_level)
    if is_admitted:
        await cluster.join(reported_level)
    else:
        with pytest.raises(ConditionFailed, match="nothing was changed; upgrade spare"):
            await cluster.join(reported_level)
    assert cluster.node.write.called == cluster.node.change_members.called == is_admitted


async def test_a_machine_that_was_admitted_gets_the_same_answer_again() -> None:
    cluster = Admitting(features.LEVEL)
    before = cluster.node.configuration
    cluster.node.configuration = replace(before, members=(*before.members, SPARE))
    await cluster.join(0)


@LEVELS
async def test_a_device_with_the_secret_must_know_the_level(
    cluster_level: int, reported_level: int, is_admitted: bool
) -> None:
    cluster = Admitting(cluster_level)
    change = AddLearner(SPARE.member_id, SPARE.name, SPARE.peer_address, True)
    vacancies = mock.Mock(**{"addresses_to_call.return_value": [], "grant.return_value": change})
    request = peer_pb2.ReplaceRequest(
        blank_id=SPARE.member_id, peer_address=SPARE.peer_address, feature_level=reported_level
    )
    with mock.patch.multiple(cluster.admission, _vacancies=vacancies, _commit_own_address=mock.AsyncMock()):
        verdict = await cluster.admission.replace(request)
    assert verdict.from_leader
    assert cluster.node.change_members.called == is_admitted
    assert verdict.final == ("upgrade this device" in verdict.refusal) == (not is_admitted)
