"""The tests here call parts of handlers directly, so no gate identifies their caller."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from appliance.api.access import calling_as
from appliance.node.access.access import EVERYONE


@pytest.fixture(autouse=True)
def identified() -> Iterator[None]:
    with calling_as(EVERYONE):
        yield
