"""GetStatus gathers the statuses of a node's peers."""

from unittest.mock import patch

from msgspec.structs import replace

from appliance.rpc.methods import GET_STATUS
from appliance.state.membership import AddLearner
from tests.api.harness import serving
from tests.memory_node import MemoryNode


async def test_a_peer_that_connects_while_another_is_asked_is_asked_too(node: MemoryNode) -> None:
    for number in (2, 3, 4):
        change = AddLearner(number, f"node-{number}", f"h:{number}", promote=False)
        await node.change_members(change, deadline_ns=None)
    own = node.status()
    connected = {"node-2", "node-4"}
    asked = []

    def status():
        return replace(
            own, peers=tuple(replace(peer, connected=peer.name in connected) for peer in own.peers)
        )

    async def ask_peers(names, _timeout_s):
        asked.append(sorted(names))
        connected.add("node-3")
        return {name: {"name": name, "role": "follower"} for name in names if name != "node-4"}

    async with serving(node, ask_peers=ask_peers) as api:
        with patch.object(node, "status", status):
            response = await api.call(GET_STATUS, asks_peers=True)
    assert [peer.name for peer in response.peer_statuses] == ["node-2", "node-3"]
    assert response.silent_peers == ["node-4"]
    assert asked == [["node-2", "node-4"], ["node-3"]]
