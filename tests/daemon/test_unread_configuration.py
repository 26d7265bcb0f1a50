"""A conf.d that cannot be listed keeps a new node from starting, and is a problem of one that has run."""

from __future__ import annotations

import random
from pathlib import Path
from typing import cast

import pytest

from appliance.config.load import Config, load
from appliance.daemon.founding.preparing import check_configuration_read
from appliance.daemon.lifecycle import Lifecycle
from appliance.errors import ConfigurationError
from appliance.host.notify import Notifier
from tests.node.recovery.founders import make_founder


def test_only_a_node_that_has_run_starts_without_its_conf_d(tmp_path: Path) -> None:
    def read() -> Config:
        return load(
            path=None, environment={}, flags={"storage.data": str(tmp_path / "data")}, directory=tmp_path
        )

    def codes_after_start() -> list[str]:
        check_configuration_read(read())
        return [
            one.code for one in Lifecycle(read(), random.Random(1), cast(Notifier, None), read).problems()
        ]

    assert codes_after_start() == []
    # Root could list a folder of any mode.
    (tmp_path / "conf.d").symlink_to(tmp_path / "unmounted")
    with pytest.raises(ConfigurationError, match=r"conf\.d cannot be read"):
        codes_after_start()
    make_founder(tmp_path)
    assert codes_after_start() == ["configuration_unread"]
    (tmp_path / "unmounted").mkdir()
    assert codes_after_start() == []
