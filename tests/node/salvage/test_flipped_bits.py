"""Whichever bits flip in the store, a salvage gives no wrong reading, and reports a range for each lost one."""

from __future__ import annotations

import random
import shutil
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from appliance.cli.cluster.salvage import describe_losses
from appliance.limits import PAGE_BYTES
from appliance.storage.lmdb_layout import BRANCH, LEAF, NODE, PAGE_HEADER
from appliance.storage.recent_commits import is_manifest
from appliance.storage.remains.lmdb_pages import LmdbPages
from appliance.storage.store import TABLE_BYTES
from appliance.tsdb.compaction.series_rewrite import PLACEHOLDER_SENSOR
from tests.node.salvage.house import STORE, House, salvage, unexplained
from tests.tiers import sampled


class FlippedStore:
    """A copy of a house, and the offsets of the parts of its store's tree, by their kind."""

    def __init__(self, folder: Path) -> None:
        self.house = House(folder / "original")
        self.house.live(rounds=3, trimmed_rounds=3)
        self.data = Path(shutil.copytree(self.house.path, folder / "data"))
        self.content = (self.data / STORE).read_bytes()
        self._pages = LmdbPages(self.data / STORE)
        self._pages.close()
        self.parts: dict[str, list[range]] = {}
        for kind, part in self._find_parts():
            self.parts.setdefault(kind, []).append(part)

    def _find_parts(self) -> Iterator[tuple[str, range]]:
        for start in (0, PAGE_BYTES):
            yield "meta page", range(start, start + 152)
        for key, (offset, size_bytes) in self._pages.records.items():
            yield f"value in table {key[0]}", range(offset, offset + size_bytes)
        for start in sorted(number * PAGE_BYTES for number in self._pages._tree):
            _, _, flags, lower, _ = PAGE_HEADER.unpack_from(self.content, start)
            if flags not in (BRANCH, LEAF):
                continue
            yield f"header of page {flags}", range(start, start + PAGE_HEADER.size)
            yield f"places in page {flags}", range(start + PAGE_HEADER.size, start + lower)
            for (place,) in struct.iter_unpack("<H", self.content[start + PAGE_HEADER.size : start + lower]):
                key_start = start + place + NODE.size
                yield f"node in page {flags}", range(start + place, key_start)
                if key := range(key_start, key_start + NODE.unpack_from(self.content, start + place)[3]):
                    yield f"key in table {self.content[key_start]} of page {flags}", key

    def draw(self, rng: random.Random) -> tuple[int, int]:
        """Return an offset and a bit. Each kind of part is as likely as any other."""
        return rng.choice(rng.choice(self.parts[rng.choice(sorted(self.parts))])), 1 << rng.randrange(8)

    def check(self, flips: Iterable[tuple[int, int]]) -> None:
        content = bytearray(self.content)
        for offset, bit in flips:
            content[offset] ^= bit
        (self.data / STORE).write_bytes(content)
        salvaged = salvage(self.data)
        found = salvaged.readings()
        for time, reading in found.items():
            assert reading == self.house.readings[time] or reading[0] == PLACEHOLDER_SENSOR, flips
        assert not unexplained(self.house, found, salvaged.losses), flips
        left = LmdbPages(self.data / STORE)
        left.close()
        lost_keys = self._pages.records.keys() - left.records.keys()
        if not all(map(is_manifest, lost_keys)) and left.is_newest:
            assert "nothing is missing" not in " ".join(describe_losses(salvaged.losses)), flips

    def check_seed(self, seed: int) -> None:
        rng = random.Random(seed)
        self.check([self.draw(rng) for _ in range(1 + seed % 3)])


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> FlippedStore:
    return FlippedStore(tmp_path_factory.mktemp("flipped"))


@pytest.mark.parametrize(
    ("place", "bit"), [(0, 2), (8, 1), (10, 16), (14, 2)], ids=["table", "series", "years", "seconds"]
)
@pytest.mark.slow
def test_the_key_of_a_damaged_block_is_no_evidence(store: FlippedStore, place: int, bit: int) -> None:
    keys = store.parts[f"key in table {TABLE_BYTES['blocks'][0]} of page {LEAF}"]
    # The keys of the free list have eight bytes, and may begin with a table's.
    for key in [key for key in keys if len(key) > 8][:3]:
        store.check([(key[place], bit)])


@pytest.mark.parametrize("seed", [*sampled(range(20), every=4), 2_155])
@pytest.mark.slow
def test_each_lost_reading_is_in_a_reported_range(store: FlippedStore, seed: int) -> None:
    store.check_seed(seed)
