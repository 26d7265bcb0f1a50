"""Long texts and origins are spread over several messages."""

from __future__ import annotations

import pytest

from appliance import limits
from appliance.api.columns import MESSAGE_BYTES_TARGET
from appliance.names.origins import FieldType, Origin
from appliance.rpc.methods import (
    LIST_SERIES,
    QUERY,
)

pytestmark = pytest.mark.slow


async def test_the_largest_origins_are_spread_over_messages(api):
    tags = (("tag", "v" * (limits.ORIGIN_BYTES_MAX - 100)),)
    origins = [Origin(f"m{number}", tags, "f", FieldType.FLOAT) for number in range(limits.ORIGINS_MAX)]
    for number in range(40):
        await api.node.store(f"s{number}", "m", {1: 1.0}, *origins)
    responses = await api.call(LIST_SERIES, sensor="s*", include_origins=True)
    assert [len(one.origins) for each in responses for one in each.series] == [limits.ORIGINS_MAX] * 40
    assert max(each.ByteSize() for each in responses) < MESSAGE_BYTES_TARGET


async def test_long_texts_are_spread_over_messages(api):
    texts = [f"{number:0{limits.TEXT_BYTES_MAX}}" for number in range(3_000)]
    for first in (0, 3_000):
        await api.node.store("log", "m", dict(enumerate(texts, start=first)))
    responses = await api.call(QUERY, sensor="log", include_text=True)
    assert [text for each in responses for one in each.readings for text in one.text_value] == texts * 2
