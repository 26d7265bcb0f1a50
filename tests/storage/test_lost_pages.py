"""A small store that has lost a page of its last commit, or some sectors of one, is refused or reads rightly."""

from contextlib import closing
from random import Random

import pytest

from appliance.errors import CorruptData
from appliance.limits import PAGE_BYTES
from appliance.model import Position
from appliance.storage import recent_commits
from appliance.storage.lmdb_store import LmdbStore
from appliance.storage.store import StoreBatch, full_key
from tests.storage.damaged_pages import RECENT, check, content_of, overwrite
from tests.tiers import sampled

SECTOR_BYTES = 512


def key_of(number):
    return b"valve/%04d" % number


def random_batch(rng, index, numbers):
    """Change values, or replace keys by their neighbours. All have one size, so an older page has the same layout."""
    puts, deletes = [("heads", b"meter", rng.randbytes(rng.choice((300, 6_000))))], []
    for place in rng.sample(range(len(numbers)), 3):
        if rng.random() < 0.6:
            deletes.append(("keys", key_of(numbers[place])))
            numbers[place] = 10 * place + rng.randrange(10)
        puts.append(("keys", key_of(numbers[place]), rng.randbytes(60)))
    if rng.random() < 0.5:
        return StoreBatch(Position(index, 1), puts, delete_prefixes=deletes)
    return StoreBatch(Position(index, 1), puts, deletes)


def losses(old, new):
    """Yield the old page, and each mix with the new one that changes at the border of a sector."""
    mixes = [old]
    for at in range(SECTOR_BYTES, PAGE_BYTES, SECTOR_BYTES):
        mixes += [new[:at] + old[at:], old[:at] + new[at:]]
    yield from (mix for mix in dict.fromkeys(mixes) if mix != new)


@pytest.mark.slow
@pytest.mark.parametrize("seed", sampled(range(7, 31), 12))
def test_no_lost_or_torn_page_of_a_small_store_goes_unnoticed(tmp_path, seed):
    rng, file = Random(seed), tmp_path / "store.1/data.mdb"
    numbers = [10 * place for place in range(rng.choice((40, 80, 150)))]
    with closing(LmdbStore.create(tmp_path)) as store:
        store.commit(StoreBatch(Position(2, 1), [("keys", key_of(number), bytes(60)) for number in numbers]))
    found_count = 0
    for index in range(3, 18):
        before = file.read_bytes()
        with closing(LmdbStore.open(tmp_path)) as store:
            store.commit(random_batch(rng, index, numbers))
        after, expected = file.read_bytes(), content_of(tmp_path)
        check(file, RECENT)
        for offset in range(2 * PAGE_BYTES, len(after), PAGE_BYTES):
            old, new = (content[offset : offset + PAGE_BYTES] for content in (before, after))
            for page in losses(old or bytes(PAGE_BYTES), new):
                overwrite(file, offset, page)
                try:
                    check(file, RECENT)
                except CorruptData:
                    found_count += 1
                else:
                    assert content_of(tmp_path) == expected, f"commit {index}, page {offset // PAGE_BYTES}"
                overwrite(file, offset, new)
    assert found_count > 300


def test_a_commit_with_more_deletes_than_a_manifest_lists_is_no_damage(tmp_path, monkeypatch):
    monkeypatch.setattr(recent_commits, "DELETES_LISTED_MAX", 5)
    with closing(LmdbStore.create(tmp_path)) as store:
        for count in (4, 5, 6):
            keys = [("keys", key_of(number)) for number in range(count)]
            for batch in (
                StoreBatch(Position(2, 1), [(*key, b"value") for key in keys]),
                StoreBatch(Position(3, 1), deletes=keys),
                StoreBatch(Position(4, 1), [(*keys[0], b"again")], keys),
            ):
                store.commit(batch)
                check(tmp_path / "store.1/data.mdb", RECENT)


@pytest.mark.parametrize("kind", ["deletes", "delete_prefixes"])
def test_a_recent_record_is_still_required_after_a_commit_with_many_deletes(tmp_path, monkeypatch, kind):
    monkeypatch.setattr(recent_commits, "DELETES_LISTED_MAX", 5)
    keys = [("blocks", key_of(number)) for number in range(10)]
    kept = ("keys", b"valve")
    with closing(LmdbStore.create(tmp_path)) as store:
        store.commit(StoreBatch(Position(2, 1), [(*key, b"value") for key in (*keys, kept)]))
        store.commit(StoreBatch(Position(3, 1), **{kind: keys}))
        check(tmp_path / "store.1/data.mdb", RECENT)
        store_manifest = recent_commits.Manifest.store

        def lose_record(manifest):
            assert manifest._transaction.delete(full_key(*kept))
            store_manifest(manifest)

        store.commit(StoreBatch(Position(4, 1), [(*key, b"value") for key in keys]))
        monkeypatch.setattr(recent_commits.Manifest, "store", lose_record)
        store.commit(StoreBatch(Position(5, 1), **{kind: keys}))
    with pytest.raises(CorruptData, match=f"keys {kept[1].hex()}.*is missing"):
        check(tmp_path / "store.1/data.mdb", RECENT)


@pytest.mark.slow
@pytest.mark.parametrize("seed", sampled(range(20), 4))
def test_no_sequence_of_commits_makes_a_sound_store_look_damaged(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(recent_commits, "DELETES_LISTED_MAX", 5)
    monkeypatch.setattr(recent_commits, "RECENT_BYTES", 6 * recent_commits.COMMIT_WEIGHT_BYTES_MIN)
    rng = Random(seed)
    keys = [(table, b"%02d" % number) for table in ("meta", "blocks", "summaries") for number in range(30)]
    with closing(LmdbStore.create(tmp_path)) as store:
        for index in range(2, 80):
            puts = [
                (*key, bytes(rng.choice((0, 60, 6_000)))) for key in rng.choices(keys, k=rng.randrange(30))
            ]
            deletes = rng.choices(keys, k=rng.randrange(30))
            prefixes = [
                (table, key[: rng.randrange(3)]) for table, key in rng.choices(keys, k=rng.randrange(3))
            ]
            store.commit(StoreBatch(Position(index, 1), puts, deletes, prefixes))
            check(tmp_path / "store.1/data.mdb", RECENT)
