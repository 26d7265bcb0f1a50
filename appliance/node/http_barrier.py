"""The read barrier of a read by HTTP. Loop thread."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from appliance.errors import NoLeader
from appliance.node.runtime import Node
from appliance.node.standby import AnyNode
from raftberry.v1.reading_pb2 import CONSISTENCY_LINEARIZABLE, CONSISTENCY_LOCAL

HEADER: Final = "Raftberry-Consistency"
"""Grafana can add a header to the requests of a data source, but no parameter."""

PARAMETER: Final = "consistency"


async def read_barrier(node: AnyNode, headers: Mapping[str, str], parameters: Mapping[str, str]) -> None:
    """Wait until the node has every write that was acknowledged before, unless the request asks for a local read.

    Raises NotApplied, also on a node that stands by, which knows no series and would answer that nothing is stored.
    """
    is_local = (parameters.get(PARAMETER) or headers.get(HEADER, "")).lower() == "local"
    try:
        await node.read_barrier(CONSISTENCY_LOCAL if is_local else CONSISTENCY_LINEARIZABLE, deadline_ns=None)
    except NoLeader as error:
        if not isinstance(node, Node):
            raise
        raise NoLeader(
            f"{node.name} cannot confirm with a majority that its data is up to date. Ask again, or ask another node. "
            f"With the header `{HEADER}: local`, it answers from what it has"
        ) from error
