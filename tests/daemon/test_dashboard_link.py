"""The host in the link of `raftberry login`."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from appliance.config.load import load
from appliance.daemon.dashboard_link import find_dashboard


@pytest.mark.parametrize(("holder", "host"), [("pi-2", "192.0.2.50"), ("", "raftberry-cluster.local")])
def test_the_link_has_the_shared_address_only_while_a_node_holds_it(holder: str, host: str) -> None:
    config = load(path=Path("/dev/null"), environment={}, flags={}).listening("pi-1.local")
    serving = SimpleNamespace(config=config, trust=SimpleNamespace(web_tls=lambda: None))
    node = SimpleNamespace(serving=SimpleNamespace(address="192.0.2.50", holder_name=lambda: holder))
    assert find_dashboard(cast(Any, serving), cast(Any, node), "").url == f"http://{host}:7442/"
