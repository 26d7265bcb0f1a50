"""Corrections as replicated state: what is taken, what is refused, what is stored."""

from __future__ import annotations

import pytest

from appliance import errors, limits
from appliance.state.corrections import add_correction, delete_correction
from appliance.state.operations import delete_listed_series, delete_series
from appliance.state.retention.policies import drop_readings
from appliance.tsdb.corrections import Correction, CorrectionKind
from appliance.tsdb.encoding.series_keys import key_of
from appliance.tsdb.query.spec import QuerySpec
from appliance.tsdb.series.stats import GROUP_BITS, FrozenStats
from raftberry.internal.v1.command_pb2 import Operation
from tests.state.alarms.home import Home
from tests.state.corrections.changes import continues, convert, new_meter, strike, within
from tests.state.fakes import delete_without_roll_ups, write

GOLDEN = {
    0: "01 0805",
    1: "01 0801 120161 1a016d 2001 2801 3002",
    2: "01 0802 120161 1a016d 2002 39000000000000f0bf 410000000000000040",
    3: "01 0803 120161 1a016d 2003 49000000000000e03f 510000000000000000",
    4: "01 0804 120161 1a016d 2004 5807",
    5: "01 0805 120161 1a016d 2005 5809 620162 6a016d 7001",
}


def home(*sensors: str) -> Home:
    node = Home()
    node.commit(*(write([1, 2], [1.0, 2.0], sensor) for sensor in sensors))
    return node


def add(node: Home, *corrections: Correction) -> None:
    node.commit(*map(add_correction, corrections))


def test_records_have_their_golden_bytes() -> None:
    node = home("a", "b")
    add(node, strike("a", 1, 2), within("a", -1, 2), convert("a", 0.5), new_meter("a", 7))
    add(node, continues("a", "b", 9, is_new_meter=True))
    node.checkpoint()
    stored = dict(node.store.reader().scan("corrections"))
    assert stored == {number.to_bytes(8): bytes.fromhex(text) for number, text in GOLDEN.items()}
    before = node.hash(), node.state.corrections.by_id
    node.restart()
    assert (node.hash(), node.state.corrections.by_id) == before


def test_the_hash_covers_corrections() -> None:
    nodes = home("a"), home("a")
    add(nodes[0], convert("a", 2))
    add(nodes[1], convert("a", 3))
    assert nodes[0].hash() != nodes[1].hash()


@pytest.mark.parametrize(
    ("record", "error"),
    [
        (b"\2", errors.WrittenByNewer),
        (b"\1\xff", errors.CorruptData),
        (bytes.fromhex(GOLDEN[2]), errors.CorruptData),
    ],
)
def test_a_bad_record_is_noticed(record: bytes, error: type[Exception]) -> None:
    node = home("a")
    add(node, strike("a", 1, 2))
    node.checkpoint()
    node.store.tables["corrections", (1).to_bytes(8)] = record
    with pytest.raises(error):
        node.restart()


@pytest.mark.parametrize(
    "correction",
    [
        Correction("a", "m", CorrectionKind.STRIKE, start_time_unix_nano=1),
        Correction("a", "m", CorrectionKind.NEW_METER, at_time_unix_nano=1, factor=2.0),
        Correction("a", "m", CorrectionKind.RANGE),
        Correction("a", "m", 9),
        strike("", 1, 2),
        strike("a", 2, 2),
    ],
)
def test_a_malformed_correction_is_refused(correction: Correction) -> None:
    assert isinstance(home("a").refusal(add_correction(correction)), errors.InvalidArgument)


@pytest.mark.slow
def test_corrections_have_a_limit_for_each_series_and_in_all(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CORRECTIONS_MAX", limits.CORRECTIONS_PER_SERIES_MAX + 1)
    node = home("a", "b")
    add(node, *(strike("a", time, time + 1) for time in range(limits.CORRECTIONS_PER_SERIES_MAX)))
    assert "series a/m has 200" in str(node.refusal(add_correction(convert("a", 2))))
    add(node, convert("b", 2))
    assert "there are 201" in str(node.refusal(add_correction(convert("b", 2))))
    node.commit(delete_correction(1), add_correction(convert("a", 2)))


def test_a_chain_has_a_limit_wherever_it_grows() -> None:
    count = limits.CONTINUED_SERIES_MAX
    node = home(*map(str, range(count + 2)))
    add(node, *(continues(str(number + 1), str(number), 5) for number in range(1, count)))
    for new, old in ((count + 1, count), (1, 0)):
        assert isinstance(node.refusal(add_correction(continues(str(new), str(old), 5))), errors.Overloaded)
    for new, old, said in ((1, count, "circle"), (1, 1, "circle"), (2, 0, "already")):
        assert said in str(node.refusal(add_correction(continues(str(new), str(old), 5))))


@pytest.mark.parametrize("delete", [delete_series("old", "*"), delete_listed_series([key_of("old", "m")])])
def test_deleting_a_series_ends_the_corrections_that_name_it(delete: Operation) -> None:
    node = home("old", "new")
    add(node, convert("old", 2), continues("new", "old", 2), convert("new", 3))
    node.commit(delete)
    assert list(node.state.corrections.by_id) == [3]


def test_corrections_stay_while_roll_ups_do() -> None:
    node = home("a")
    node.commit(
        write([0], [1.0], "a", "m@1h.mean"),
        add_correction(convert("a", 2)),
        delete_without_roll_ups("a", "m"),
    )
    add(node, strike("a", 1, 2))
    node.commit(delete_series("a", "m@*"))
    assert not node.state.corrections.by_id


def test_corrections_outlast_readings_that_retention_drops() -> None:
    node = home("a", "b")
    node.commit(add_correction(convert("a", 2)), drop_readings([("a", "m", 9)]), delete_series("*", "m"))
    assert list(node.state.corrections.by_id) == [1]


def test_a_query_keeps_the_corrections_and_the_old_series_of_its_beginning() -> None:
    node = home("old", "new")
    add(node, convert("old", 10), continues("new", "old", 2))
    query = node.state.begin_query(QuerySpec("n*", "*"), node.store.reader())
    node.commit(delete_series("old", "m"))
    query.views.capture_all()
    assert [chunk.values.tolist() for chunk in query.run()] == [[10, 2]]


class Unwalkable(dict):
    def __iter__(self):
        raise AssertionError("all series are examined")


def test_roll_ups_are_found_without_examining_all_series() -> None:
    node = home(*"abcdef")
    node.commit(write([0], [1.0], "old", "m@1h.mean"), write([0], [1.0], "a", "m@1h.max"))
    node.reopen()
    table = node.state.corrections._series
    table.rows = Unwalkable(table.rows)
    add(node, continues("a", "old", 2))
    assert len(node.state.corrections.continued_rows().rows) == 2


def test_roll_ups_are_found_among_more_widths_than_are_worth_trying() -> None:
    node = home()
    node.commit(*(write([0], [1.0], f"a@{hours}", f"m@{hours}h.mean") for hours in (1, 2, 3)))
    found = node.state.corrections.roll_ups_of([("a@1", "m"), ("a@2", "m"), ("a@3", "n")])
    assert {names: [one.names[1] for one in some] for names, some in found.items()} == {
        ("a@1", "m"): ["m@1h.mean"],
        ("a@2", "m"): ["m@2h.mean"],
    }


def test_a_pattern_for_a_corrected_series_copies_only_what_it_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    node = home("old")
    node.state.corrections._series.create([key_of("other", str(number)) for number in range(3 << GROUP_BITS)])
    node.commit(write([2], [2.0], "new"))
    add(node, convert("old", 10), continues("new", "old", 2))
    # The first query builds the index of names.
    node.state.begin_query(QuerySpec("new", "m*"), node.store.reader()).views.capture_all()
    copied: list[int] = []
    copy = FrozenStats.copy_group
    monkeypatch.setattr(
        FrozenStats, "copy_group", lambda stats, group: copy(stats, group) or copied.append(group)
    )
    query = node.state.begin_query(QuerySpec("new", "m*"), node.store.reader())
    query.views.capture_all()
    assert ([chunk.values.tolist() for chunk in query.run()], copied) == ([[10, 2]], [0, 3])
