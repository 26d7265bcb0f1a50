"""Watchers get the readings that they want, in their order, whatever form the log has for them."""

from __future__ import annotations

import math
import random
from itertools import product

import pytest
from msgspec.structs import replace

from appliance import limits
from appliance.api import watch_messages
from appliance.api.columns import MESSAGE_BYTES_TARGET
from appliance.api.corrected_runs import CorrectedRuns
from appliance.api.watch_messages import WantedSeries, WatchMessages
from appliance.node.reads.watches import AppliedEffects
from appliance.state import written
from appliance.state.operations import delete_series
from appliance.tsdb.corrections import Correction, CorrectionKind, Corrections
from raftberry.v1.reading_pb2 import Readings, WatchResponse
from tests.api.write.writing import WritingNode, random_readings, request_of, rows_of
from tests.traced_memory import traced_memory

ALL = WantedSeries(lambda *_: True, True, "all")


def applied(node, *elements):
    index = node.write(request_of(*elements, sequence=node.state.position.index)).index
    return AppliedEffects(index, node.effects(index))


def readings_in(messages):
    return [one for message in messages for one in WatchResponse.FromString(message).readings]


def singles(count, metric="m"):
    return [
        Readings(sensor=f"s{one}", metric=metric, time_unix_nano=[one], value=[-one]) for one in range(count)
    ]


def corrected_runs(node: WritingNode, entry: AppliedEffects, corrections: list[Correction]) -> CorrectedRuns:
    return CorrectedRuns(
        entry.effects.readings, Corrections.of(corrections), node.state.corrections.parse_roll_up
    )


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 4, 100])
def test_each_filter_gets_its_readings(count):
    rng, node, messages = random.Random(count), WritingNode(), WatchMessages()
    for _ in range(max(3, 60 // count)):
        elements = random_readings(rng, count)
        entry = applied(node, *elements)
        for prefix, has_text in [("", True), ("", False), ("kä", True), ("s1", False), ("none", True)]:
            wanted = WantedSeries(
                lambda name, _, prefix=prefix: name.startswith(prefix), has_text, (prefix, has_text)
            )
            assert rows_of(readings_in(messages.of(entry, wanted))) == [
                row
                for row in rows_of(elements)
                if row[0].startswith(prefix) and (has_text or type(row[3]) is not str)
            ]


def test_the_journal_tells_the_readings_of_series_that_were_deleted():
    node = WritingNode()
    elements = [*singles(2), Readings(sensor="s0", metric="m", time_unix_nano=[1], text_value=["off"])]
    applied(node, *elements)
    index = applied(node, *elements).index
    node.cluster.apply(delete_series("*", "*"))
    node.cluster.checkpoint()
    assert readings_in(WatchMessages().of(AppliedEffects(index, node.effects(index)), ALL)) == elements


def test_a_filter_judges_each_series_of_a_list_once():
    node, messages, asked = WritingNode(), WatchMessages(), []
    applied(node, *singles(20))
    for _ in range(3):
        messages.of(
            applied(node, *singles(20) * 3), WantedSeries(lambda *names: asked.append(names), False, "filter")
        )
    assert len(asked) == 20


def test_a_run_that_no_watcher_wants_is_not_decompressed(monkeypatch):
    long = Readings(sensor="long", metric="m", time_unix_nano=range(1_000), value=range(1_000))
    monkeypatch.delattr(written, "unpack")
    entry = applied(WritingNode(), long, *singles(2))
    told = WatchMessages().of(entry, WantedSeries(lambda sensor, _: sensor != "long", True, "short"))
    assert readings_in(told) == singles(2)


def test_single_numbers_are_corrected_as_runs_are_but_without_their_arrays(monkeypatch):
    rules = [
        [],
        [{"kind": CorrectionKind.CONVERT, "factor": 0.001, "offset": 0.0}],
        [{"kind": CorrectionKind.CONVERT, "factor": 1.8, "offset": 32.0, "start_time_unix_nano": 2}] * 2,
        [{"kind": CorrectionKind.RANGE, "min": 0.0}],
        [
            {"kind": CorrectionKind.RANGE, "max": 6e3},
            {"kind": CorrectionKind.CONVERT, "factor": -3.0, "offset": 1.0},
        ],
    ]
    values = [
        *({"value": [number]} for number in (5100.0, -1.5, -0.0, 1e308, math.inf, math.nan)),
        *({"int_value": [number]} for number in (5100, -1, 2**53 + 1)),
    ]
    node, elements, corrections = WritingNode(), [], []
    for number, (own, value, time) in enumerate(product(rules, values, (1, 2))):
        elements.append(Readings(sensor=f"s{number}", metric="m", time_unix_nano=[time], **value))
        corrections += [Correction(f"s{number}", "m", **fields) for fields in own]
    elements.insert(70, Readings(sensor="pair", metric="m", time_unix_nano=[1, 2], value=[1, 2]))
    applied(node, *elements)
    entry = applied(node, *elements)
    corrected = corrected_runs(node, entry, corrections)
    runs = [run for batch in entry.effects.readings for run in batch.runs()]
    as_runs = AppliedEffects(entry.index, replace(entry.effects, readings=runs))
    expected = WatchMessages().of(as_runs, ALL, corrected)
    assert 0 < len(readings_in(expected)) < len(elements)
    monkeypatch.delattr(CorrectedRuns, "of")
    assert WatchMessages().of(entry, ALL, corrected) == expected


def test_a_single_window_gets_the_correction_of_its_source():
    node = WritingNode()
    elements = [*singles(20), Readings(sensor="s1", metric="m@1h.mean", time_unix_nano=[0], value=[3])]
    applied(node, *elements)
    entry = applied(node, *elements)
    doubled = corrected_runs(node, entry, [Correction("s1", "m", CorrectionKind.CONVERT, factor=2.0)])
    assert readings_in(WatchMessages().of(entry, ALL, doubled))[-1].value == [6]


def test_an_entry_whose_numbers_are_all_hidden_gives_no_message():
    node = WritingNode()
    applied(node, *singles(20))
    entry = applied(node, *singles(20))
    ranges = [Correction(run.sensor, "m", CorrectionKind.RANGE, min=1.0) for run in singles(20)]
    assert WatchMessages().of(entry, ALL, corrected_runs(node, entry, ranges)) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "elements",
    [
        singles(6_000, "m" * 160),
        [Readings(sensor="s", metric="m", time_unix_nano=range(70_000), value=range(70_000))],
        [
            Readings(
                sensor="s",
                metric="m",
                time_unix_nano=range(1_500),
                text_value=["t" * limits.TEXT_BYTES_MAX] * 1_500,
            )
        ],
    ],
    ids=["singles", "numbers", "texts"],
)
def test_a_large_entry_is_divided_and_only_its_end_has_the_index(elements):
    entry = applied(WritingNode(), *elements)
    told = WatchMessages().of(entry, ALL)
    *others, last = [WatchResponse.FromString(message).index for message in told]
    assert (set(others), last) == ({0}, entry.index)
    assert rows_of(readings_in(told)) == rows_of(elements)
    assert max(map(len, told)) <= MESSAGE_BYTES_TARGET


@pytest.mark.slow
def test_the_names_of_new_series_count_toward_the_caches(monkeypatch):
    bytes_max = 200 * limits.KIB
    monkeypatch.setattr(watch_messages, "FILTERED_BYTES_MAX", bytes_max)
    monkeypatch.setattr(watch_messages, "DECODED_BYTES_MAX", 0)
    node, messages = WritingNode(), WatchMessages()
    indexes = [applied(node, *singles(500, f"m{number}")).index for number in range(20)]
    with traced_memory() as memory:
        for index in indexes:
            messages.of(AppliedEffects(index, node.effects(index)), ALL)
    assert memory.held_bytes < bytes_max
