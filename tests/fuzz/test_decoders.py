"""Every decoder of targets.py against damaged and meaningless bytes."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.errors import CorruptData
from appliance.state.layouts import STATE_KEY
from tests.fuzz.mutation import damaged, examples, hostile
from tests.fuzz.targets import TARGETS, Target, oldest_records


@pytest.mark.parametrize("name", sorted(TARGETS))
def test_a_decoder_returns_a_value_or_raises_our_error(name: str) -> None:
    target = TARGETS[name]

    @given(_inputs(target))
    @examples(target.examples)
    def run(data: bytes) -> None:
        try:
            target.run(data)
        except target.answers:
            pass

    run()


@pytest.mark.parametrize("name", sorted(TARGETS))
def test_valid_bytes_are_decoded(name: str) -> None:
    """Check the seeds themselves, since damage to invalid bytes would test nothing."""
    for seed in TARGETS[name].seeds:
        TARGETS[name].run(seed)


def _inputs(target: Target) -> st.SearchStrategy[bytes]:
    if not target.words:
        return hostile(target.seeds)
    pieces = st.lists(st.sampled_from([*target.words, *target.seeds]), max_size=6).map(b"".join)
    return st.one_of(hostile(target.seeds), pieces, damaged(pieces))


def test_a_number_that_cannot_be_incremented_is_corrupt() -> None:
    """Check a case that atheris found: apply accepted such a number, and the next checkpoint ended the node."""
    keys = [key for _, key, _ in oldest_records()]
    tables = [table for table, _, _ in oldest_records()]
    for place, record in (
        (keys.index(STATE_KEY), b"\x01" + b"\xff" * 32),
        (tables.index("keys"), b"\x01" + b"\xff" * 32 + bytes(8)),
        (tables.index("heads"), b"\x02" + b"\xff" * 8 + bytes(50)),
    ):
        with pytest.raises(CorruptData, match="a count of"):
            TARGETS["store_record"].run(bytes([place]) + record)
