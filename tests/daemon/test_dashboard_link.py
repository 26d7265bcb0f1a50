"""The host in the link of `raftberry login`."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from appliance.config.load import load
from appliance.daemon.dashboard_link import find_dashboard


@pytest.mark.parametrize(
    ("holder", "is_taken", "host"),
    [("pi-2", False, "192.0.2.50"), ("", False, "raftberry-cluster.local"), ("", True, "pi-1.local")],
)
def test_the_link_has_a_host_that_leads_to_this_cluster(holder: str, is_taken: bool, host: str) -> None:
    config = load(path=Path("/dev/null"), environment={}, flags={}).listening("pi-1.local")
    trust = SimpleNamespace(web_tls=lambda: None, keyring=SimpleNamespace(advertised_host="pi-1.local"))
    serving: Any = SimpleNamespace(config=config, trust=trust)
    node: Any = SimpleNamespace(serving=SimpleNamespace(address="192.0.2.50", holder_name=lambda: holder))
    clash: Any = SimpleNamespace(is_taken=is_taken)
    assert find_dashboard(serving, node, clash, "").url == f"http://{host}:7442/"
