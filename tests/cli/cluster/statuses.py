"""Completes a status that a test has made up."""

from appliance.replication.membership.states import judge_response, state_message
from appliance.replication.status import State


def judged(status):
    """Fill in the states of the members as the nodes do, from their lists of peers. Return the status."""
    for view in (status, *status.peer_statuses):
        del view.member_states[:]
        for peer in view.peers:
            if peer.HasField("catch_up"):
                view.member_states.add(name=peer.name, state=State.CATCHING_UP, catch_up=peer.catch_up)
            else:
                view.member_states.add(
                    name=peer.name, state=State.UP if peer.connected else State.UNREACHABLE
                )
    states = judge_response(status)
    del status.member_states[:]
    status.member_states.extend(map(state_message, states))
    return status
