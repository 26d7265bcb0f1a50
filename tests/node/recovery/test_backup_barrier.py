"""A backup holds every write that was acknowledged before it began, unless it is a local one."""

from __future__ import annotations

import asyncio
import io
from contextlib import aclosing
from unittest.mock import Mock, patch

import pytest

from appliance.errors import NoLeader
from appliance.node.recovery.backup_file import BackupReader
from appliance.state.operations import put_key
from raftberry.v1.reading_pb2 import CONSISTENCY_LINEARIZABLE, CONSISTENCY_LOCAL
from tests.memory_node import MemoryNode, memory_cluster, memory_node


async def keys_in_backup(node: MemoryNode, consistency: int) -> int:
    async with aclosing(await node.backup(consistency, deadline_ns=None)) as backup:
        content = b"".join([chunk async for chunks in backup for chunk in chunks])
    return sum(table == "keys" for table, _, _ in BackupReader(io.BytesIO(content)).records())


async def test_a_follower_catches_up_before_it_gives_a_backup():
    async with memory_cluster(3) as (leader, follower, _):
        link, delayed = leader.links[follower.core.me.member_id], Mock()
        with patch.object(link, "on_frame", delayed):
            await leader.commit(put_key("mode", b"away"), deadline_ns=None)
            assert await keys_in_backup(follower, CONSISTENCY_LOCAL) == 0
            backup = asyncio.create_task(keys_in_backup(follower, CONSISTENCY_LINEARIZABLE))
            await follower.wait()
        for call in delayed.call_args_list:
            link.on_frame(*call.args)
        assert await backup == 1


async def test_a_node_without_a_majority_gives_only_a_local_backup():
    async with memory_node() as node:
        await node.commit(put_key("mode", b"away"), deadline_ns=None)
        with node.without_majority():
            with pytest.raises(NoLeader):
                await keys_in_backup(node, CONSISTENCY_LINEARIZABLE)
            assert await keys_in_backup(node, CONSISTENCY_LOCAL) == 1
