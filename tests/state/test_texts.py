"""Series of text in the state: their texts come through checkpoints and restarts, and leave with their readings."""

import random

import pytest

from appliance import errors
from appliance.model import ValueType, Verdict
from appliance.names.policies import Policy, RollUp
from appliance.state import StateOptions
from appliance.state.operations import delete_series, set_series
from appliance.state.retention.policies import drop_readings, set_policy
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.compaction import text_writer
from appliance.tsdb.compaction.oldest_readings import Drop
from appliance.tsdb.format.texts import TextRecord, encode_texts
from appliance.tsdb.options import SegmentSizes, SummarySizes
from tests.state.fakes import Cluster, seeds, write
from tests.state.texts import begin_reading, delete_span, purge, read, records, stored_texts, write_texts

MINUTE = 60 * 10**9


@pytest.mark.parametrize("text", ["", "\0", "on", "7 bytes", "8 bytes!", "21.5", "grüße ☀", "x" * 1024])
def test_a_text_comes_through_a_checkpoint_and_a_restart(text):
    node = Cluster()
    node.apply(write_texts(node, [(1, text), (2, "another long text"), (3, text)]))
    for step in (node.hash, node.restart, node.checkpoint, node.restart):
        step()
        assert read(node) == {1: text, 2: "another long text", 3: text}
        (latest,) = node.state.latest("s", "m", include_text=True)
        assert (latest.value_type, latest.time, latest.value) == (ValueType.TEXT, 3, text)


def test_bytes_that_are_not_utf_8_are_refused():
    node = Cluster()
    assert isinstance(
        node.refusal(write_texts(node, [(1, "half a \udcc3"), (2, "\udcbc")])), errors.InvalidArgument
    )


@pytest.mark.parametrize("sensor", ["s", "*"])
def test_searches_leave_text_out_unless_they_ask(sensor):
    node = Cluster()
    node.apply(write_texts(node, [(2, "unavailable")]), write_texts(node, [(2, "a")], "t"), write([1], [1.5]))
    state = node.state
    assert [one.value for one in state.latest(sensor, "m")] == [1.5]
    assert [one.value for one in state.latest(sensor, "m", include_text=True)][:2] == [1.5, "unavailable"]
    assert [one.value_type for one in state.series(sensor, "m")] == [ValueType.FLOAT]
    assert [one.last_time for one in state.series(sensor, "m", include_text=True)][:2] == [1, 2]
    assert list(state.series_names()) == [("s", "m")]
    assert sorted(state.series_names(include_text=True)) == [("s", "m"), ("t", "m")]
    assert (state.series_count, state.text_series_count) == (1, 2)


def test_series_of_text_have_a_limit_of_their_own():
    node = Cluster(StateOptions(series_max=2))
    operations = [write_texts(node, [(1, "a")], sensor) for sensor in "ab"] + [write([1], [1.0], "a")]
    node.commit(*operations)
    node.reopen()
    for metric in ("m", "m@1m.mean"):
        assert isinstance(
            node.refusal(write_texts(node, [(1, "a")], "c", metric)), errors.TextSeriesLimitReached
        )
    second, third = node.apply(write([1], [1.0], "b"), write([1], [1.0], "c")).results
    assert second.verdict is Verdict.APPLIED
    assert type(third.error) is errors.SeriesLimitReached
    node.apply(delete_series("b", "m"), write_texts(node, [(1, "a")], "c"))
    assert read(node, "c") == {1: "a"}


def test_deleting_a_name_deletes_its_numbers_and_its_text():
    node = Cluster()
    node.apply(write([1], [1.5]), write_texts(node, [(2, "a stored secret")]))
    node.checkpoint()
    node.apply(write_texts(node, [(3, "a secret in memory")]))
    assert node.apply(delete_series("s", "m")).results[0].series_count == 2
    node.checkpoint()
    assert not list(node.state.series("", "", include_text=True))
    assert not records(node)


def test_unit_and_labels_concern_numbers():
    node = Cluster()
    node.apply(write_texts(node, [(1, "a")]), set_series("s", "m", unit="W", labels={}))
    found = node.state.series("s", "m", include_text=True)
    assert [(one.value_type, one.unit) for one in found] == [(None, "W"), (ValueType.TEXT, "")]


def test_text_does_not_wait_for_the_roll_ups_of_its_name():
    node = Cluster()
    node.apply(set_policy(Policy("*", "*", MINUTE, (RollUp(MINUTE, 0),))))
    node.apply(write([1, 9], [1.0, 2.0]), write_texts(node, [(1, "the older text"), (9, "the newer text")]))
    node.apply(drop_readings([Drop("s", "m", 5), Drop("s", "m", 5, is_text=True)]))
    node.checkpoint()
    purge(node)
    assert node.state.find_series("s", "m").first_time == 1
    assert read(node) == {9: "the newer text"}
    assert stored_texts(node) == {"the newer text"}


def test_a_text_that_repeats_is_written_once():
    node = Cluster()
    node.apply(write_texts(node, [(0, "heating up"), (1, "cooling down")]))
    node.checkpoint()
    node.apply(
        write_texts(node, [(10**18 + time, ("heating up", "cooling down")[time % 2]) for time in range(9)])
    )
    work = node.state.capture_checkpoint()
    assert not [put for batch in work.batches(node.store.reader) for put in batch.puts if put[0] == "texts"]


def test_many_texts_that_repeat_stay_in_one_record():
    node = Cluster()
    node.apply(write_texts(node, [(time, f"{time % 200:1000}") for time in range(1_000)]))
    node.checkpoint()
    assert [len(record.texts) for record in records(node)] == [200]


def test_texts_make_a_checkpoint_due_and_leave_memory_with_it():
    node = Cluster(StateOptions(segments=SegmentSizes(memory_readings_max=10_000)))
    readings = [(time, f"{time:1000}") for time in range(400)]
    node.apply(write_texts(node, readings[:100]))
    assert not node.state.is_memory_full
    node.apply(write_texts(node, readings[100:]))
    assert node.state.is_memory_full
    assert node.state.memory_fill(with_compressed=False) > 2
    node.checkpoint()
    assert node.state.memory_fill(with_compressed=False) == 0
    in_memory = node.state.find_series("s", "m", is_text=True).stats.head_view().texts
    assert sum(map(len, in_memory)) == 1
    assert max(record.size_bytes for record in records(node)) < text_writer.SPLIT_BYTES
    assert read(node) == dict(readings)


@pytest.mark.parametrize(("before", "kept_count"), [(2, 20), (15, 5)])
def test_a_drop_rewrites_texts_only_when_half_of_them_go_and_in_small_transactions(before, kept_count):
    node = Cluster(StateOptions(segments=SegmentSizes(slice_bytes=1)))
    for sensor in "abcd":
        node.apply(write_texts(node, [(time, f"{time:100}") for time in range(20)], sensor))
    node.checkpoint()
    stored = records(node)
    node.apply(drop_readings([Drop(sensor, "m", before, is_text=True) for sensor in "abcd"]))
    node.checkpoint()
    assert records(node) == stored
    node.compact_some()
    assert records(node)[1:] == stored[1:]
    purge(node)
    assert [len(record.texts) for record in records(node)] == [kept_count] * 4


def test_a_delete_of_the_end_also_removes_the_records_of_an_unpurged_delete_before_it():
    node = with_several_records()
    for first, last in ((10, 195), (196, 200)):
        node.apply(delete_span(node, first, last))
        node.checkpoint()
    assert [(len(record.texts), record.last_time) for record in records(node)] == [(5, TIME_MAX)]


def with_several_records():
    node = Cluster()
    node.apply(write_texts(node, [(2 * time, f"{time:1000}") for time in range(100)]))
    node.checkpoint()
    assert len(records(node)) > 2
    return node


def test_a_late_repeat_of_the_last_text_outlasts_the_last_reading():
    node = with_several_records()
    node.apply(write_texts(node, [(1, f"{99:1000}")]))
    node.checkpoint()
    node.apply(delete_span(node, 10, 200))
    node.checkpoint()
    assert read(node)[1] == f"{99:1000}"


def test_a_text_that_became_the_last_by_a_delete_can_be_repeated():
    node = with_several_records()
    node.apply(delete_span(node, 10, 200))
    for readings in ([], [(500, f"{4:1000}")], [(501, "on")]):
        if readings:
            node.apply(write_texts(node, readings))
        node.checkpoint()
    node.apply(delete_span(node, 0, 400))
    node.checkpoint()
    assert read(node)[500] == f"{4:1000}"


def test_the_last_text_stays_when_two_deletes_cross():
    node = Cluster()
    node.apply(write_texts(node, [(time, f"the text at {time}") for time in range(4)]))
    node.checkpoint()
    node.apply(delete_span(node, 2, 2), delete_span(node, 3, 3))
    node.reopen()
    node.apply(write_texts(node, [(7, "the text at 2")]))
    node.checkpoint()
    assert read(node) == {0: "the text at 0", 1: "the text at 1", 7: "the text at 2"}


def test_the_hash_notices_a_stored_text_that_is_not_the_written_one():
    node = Cluster()
    node.apply(write_texts(node, [(1, "the first text"), (2, "the last text")]))
    node.checkpoint()
    table, key, value = encode_texts(TextRecord(1, 1, TIME_MAX, [b"the wrong text", b"the last text"]))
    node.store.tables[table, key] = value
    with pytest.raises(errors.CorruptData, match="a text of series 1 is missing"):
        node.hash()


@pytest.mark.parametrize("seed", seeds(2, 60))
@pytest.mark.slow
def test_any_history_gives_the_texts_of_a_dictionary_and_the_hash_of_a_node_without_checkpoints(
    seed, monkeypatch
):
    monkeypatch.setattr(text_writer, "SPLIT_BYTES", 128)
    monkeypatch.setattr(text_writer, "PART_BYTES", 64)
    rng = random.Random(seed)
    sizes = SegmentSizes(own_tail_readings_min=30, segments_per_compaction=3, slice_bytes=200)
    node = Cluster(StateOptions(segments=sizes))
    model = {"s": {}, "t": {}}
    was_overwritten = False
    running = None
    queries = []
    now = 0
    for _ in range(150):
        sensor = rng.choice("sst")
        held = model[sensor]
        choice = rng.random()
        if choice < 0.55:
            words = ["on", "the usual text", *(f"text number {rng.randrange(300)}" for _ in range(8))]
            words = rng.choice([words, words[:2], [held[max(held)]] if held else words])
            count = rng.choice([1, 3, 20])
            now += 4 * count
            low = rng.choice([now - 4 * count, 0])
            readings = [(rng.randrange(low, now), rng.choice(words)) for _ in range(count)]
            if seed % 2:
                readings = [one for one in dict(readings).items() if one[0] not in held] or [(now, "on")]
            node.apply(write_texts(node, readings, sensor))
            for time, text in readings:
                was_overwritten |= time in held
                held[time] = text
        elif choice < 0.7:
            first = rng.choice([TIME_MIN, rng.randrange(now + 1), now - 30])
            last = max(first, 0) + rng.choice([0, 30, now // 3])
            if first == TIME_MIN:
                node.apply(drop_readings([Drop(sensor, "m", last + 1, is_text=True)]))
            else:
                node.apply(delete_span(node, first, last, sensor))
            model[sensor] = {time: text for time, text in held.items() if not first <= time <= last}
        elif running is None:
            running = node.state.capture_checkpoint()
        else:
            for batch in running.batches(node.store.reader):
                node.store.commit(batch)
            queries.append((begin_reading(node, sensor), dict(held)))
            node.state.checkpoint_done(running)
            running = None
            if rng.random() < 0.5:
                purge(node)
            if rng.random() < 0.3:
                node.restart()
        queries.append((begin_reading(node, sensor), dict(model[sensor])))
        latest = {one.sensor: one.value for one in node.state.latest("*", "m", include_text=True)}
        assert latest == {name: held[max(held)] for name, held in model.items() if held}
    assert all(query() == expected for query, expected in queries)
    assert node.hash() == node.hash_of_the_log()
    node.restart()
    # Retention spares a few texts, which a delete does not.
    node.apply(*(delete_span(node, min(held) + 1, min(held) + 1, one) for one, held in model.items() if held))
    for held in filter(None, model.values()):
        held.pop(min(held) + 1, None)
    node.reopen()
    purge(node)
    assert {sensor: read(node, sensor) for sensor in model} == model
    long_texts = {text for held in model.values() for text in held.values()} - {"on"}
    assert stored_texts(node) >= long_texts if was_overwritten else stored_texts(node) == long_texts


@pytest.mark.parametrize(("readings_max", "is_purged"), [(50, False), (250, True)])
def test_retention_reads_a_bounded_number_of_readings_for_unused_texts(readings_max, is_purged):
    node = Cluster(StateOptions(summaries=SummarySizes(backfill_readings_max=readings_max)))
    for sensor in "abcd":
        node.apply(write_texts(node, enumerate(["a rare and long text", *["on"] * 100]), sensor))
    node.checkpoint()
    node.apply(drop_readings([Drop(sensor, "m", 1, is_text=True) for sensor in "abcd"]))
    node.checkpoint()
    node.compact_some()
    assert len(records(node)) == (2 if is_purged else 4)
    purge(node)
    assert len(records(node)) == (0 if is_purged else 4)
    node.apply(*(delete_span(node, 5, 5, sensor) for sensor in "abcd"))
    node.checkpoint()
    purge(node)
    assert not records(node)
