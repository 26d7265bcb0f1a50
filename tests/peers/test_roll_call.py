"""What counts as an answer to the roll call. An SD card in another board decides by these whether it may vote."""

import pytest

from appliance.model import Member, MemberId
from appliance.peers.roll_call import call_members
from raftberry.internal.v1.peer_pb2 import RollCallRequest, RollCallResponse
from tests.peers.harness import serve

pytestmark = pytest.mark.slow


async def answers_of(server) -> list[RollCallResponse]:
    member = Member(MemberId(2), "node-2", 2, f"127.0.0.1:{server.port}")
    try:
        return await call_members([member], None, RollCallRequest(member_id=1, peer_address="127.0.0.1:1"))
    finally:
        await server.stop()


@pytest.mark.parametrize(("answering_id", "counts"), [(2, True), (3, False)])
async def test_only_the_member_that_was_called_can_answer(answering_id, counts):
    server = await serve(2)
    answer = RollCallResponse(member_id=answering_id)
    server.answer_roll_call = lambda _: answer
    assert await answers_of(server) == ([answer] if counts else [])


async def test_a_member_that_takes_no_part_has_not_answered():
    assert await answers_of(await serve(2)) == []
