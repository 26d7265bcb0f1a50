"""A token cannot use up the sequences of another, and a producer whose token is replaced still counts once."""

from __future__ import annotations

import random
from unittest.mock import patch

import pytest

from appliance import features, limits
from appliance.errors import SequenceReused, SequenceTooOld
from appliance.model import ValueType, Verdict
from appliance.state import OperationResult, StateOptions, layouts, write_operations
from appliance.state.operations import delete_series, put_key, write_readings
from appliance.state.producers import DETAILS_MAX, Producer
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster, columns, write

HIGHEST = (1 << 64) - 1


class Boards(Cluster):
    """A cluster in which all boards call themselves `board`."""

    def __init__(self, level: int = features.LEVEL, options: StateOptions | None = None) -> None:
        super().__init__(options, level=level)
        for name, glob in (("freezer", "freezer"), ("new", "freezer"), ("balcony", "balcony"), ("all", "*")):
            token = command_pb2.CreateToken(name=name, hash=name.encode().ljust(32), write=[glob])
            self.apply(command_pb2.Operation(create_token=token))

    def revoke(self, name: str) -> None:
        self.apply(command_pb2.Operation(revoke_token=command_pb2.RevokeToken(name=name)))

    def send(self, token: str, sequence: int, operation: command_pb2.Operation) -> OperationResult:
        operation.producer_id, operation.sequence, operation.token = "board", sequence, token
        return self.result(operation)

    def write(
        self, token: str, sequence: int, value: float = 1.0, sensor: str = "freezer", metrics: str = "t"
    ) -> OperationResult:
        time = self.state.position.index
        written = [columns([time], [value], sensor, metric) for metric in metrics]
        return self.send(token, sequence, write_readings(written))


@pytest.mark.parametrize("other", ["balcony", "all", ""])
@pytest.mark.parametrize("sequence", [2, HIGHEST])
def test_a_token_cannot_stop_the_writes_of_another(other: str, sequence: int) -> None:
    boards = Boards()
    boards.write("freezer", 1)
    boards.write(other, sequence, sensor="balcony")
    boards.reopen()
    assert boards.state.producer_highest("board", "freezer") == 1
    assert boards.write("freezer", 2).verdict is Verdict.APPLIED
    assert boards.write("freezer", 2).verdict is Verdict.DUPLICATE
    assert isinstance(boards.write("freezer", 2, 9.0).error, SequenceReused)


def test_before_the_first_raise_all_tokens_share_a_producer() -> None:
    boards = Boards(features.FIRST)
    boards.write("balcony", HIGHEST, sensor="balcony")
    assert isinstance(boards.write("freezer", 2).error, SequenceTooOld)
    boards.raise_level()
    assert boards.write("freezer", 2).verdict is Verdict.APPLIED


def test_an_equal_checksum_for_another_series_is_no_retry() -> None:
    boards = Boards()
    with patch.object(write_operations, "fingerprint", return_value=7):
        boards.write("balcony", 1, sensor="balcony")
        assert boards.write("freezer", 1).verdict is Verdict.APPLIED


@pytest.mark.parametrize("is_revoked", [False, True])
def test_old_sequences_of_another_board_hide_no_write(is_revoked: bool) -> None:
    boards = Boards()
    boards.write("balcony", 1, sensor="balcony")
    boards.write("balcony", 500, sensor="balcony")
    if is_revoked:
        boards.revoke("balcony")
    assert boards.write("freezer", 1).verdict is Verdict.APPLIED


@pytest.mark.parametrize(("old", "new"), [("freezer", "new"), ("freezer", "all"), ("", "new"), ("new", "")])
@pytest.mark.parametrize("metrics", ["t", "th"])
def test_a_retry_with_another_token_counts_once(old: str, new: str, metrics: str) -> None:
    boards = Boards()
    first = boards.write(old, 1, metrics=metrics)
    boards.write(old, 2, sensor="door")
    put = boards.send(old, 3, put_key("k", b"v"))
    boards.reopen()
    assert boards.write(new, 4).verdict is Verdict.APPLIED
    again = boards.write(new, 1, metrics=metrics)
    assert (again.verdict, again.index) == (Verdict.DUPLICATE, first.index)
    again = boards.send(new, 3, put_key("k", b"v"))
    assert (again.verdict, again.mod_revision) == (Verdict.DUPLICATE, put.mod_revision)


def test_a_retry_after_the_upgrade_counts_once() -> None:
    boards = Boards(features.FIRST)
    boards.write("freezer", 1)
    boards.raise_level()
    assert boards.state.producer_highest("board", "freezer") == 1
    assert boards.write("freezer", 1).verdict is Verdict.DUPLICATE


def test_the_whole_window_of_a_revoked_token_counts_once() -> None:
    boards = Boards()
    for sequence in range(1, DETAILS_MAX + 1):
        boards.write("freezer", sequence)
    boards.revoke("freezer")
    assert boards.write("new", 1).verdict is Verdict.DUPLICATE


def test_a_new_token_learns_the_highest_sequence_of_the_one_that_it_replaces() -> None:
    boards = Boards()
    boards.write("freezer", 7)
    boards.write("balcony", HIGHEST, sensor="balcony")
    assert [boards.state.producer_highest("board", token) for token in ("new", "all")] == [7, 0]
    boards.revoke("freezer")
    assert boards.state.producer_highest("board", "all") == 7


def test_forgotten_producers_leave_nothing_behind() -> None:
    boards = Boards(options=StateOptions(producers_max=1))
    boards.write("freezer", 1)
    boards.checkpoint()
    boards.write("balcony", 1, sensor="balcony")
    boards.checkpoint()
    assert boards.store.count("producers") == 1
    assert boards.write("new", 1).verdict is Verdict.APPLIED


def test_the_record_of_a_producer_with_a_token_has_its_golden_bytes() -> None:
    producer = Producer("p*t")
    producer.record(1, fingerprint=0xAB, index=9, result=0, subject=0xCD)
    record = bytes.fromhex(
        "02 0000000000000001 0000000000000000 0008 00"
        + "00" * 128
        + "01"
        + f"{0:016x}{9:016x}{0:096x}"
        + f"{0:08x}{0xAB:08x}{0:048x}"
        + f"{0:016x}{0xCD:016x}{0:096x}"
    )
    assert layouts.encode_producer(producer) == record
    assert layouts.encode_producer(layouts.decode_producer(b"p*t", record)) == record


@pytest.mark.parametrize("sequences", [(38, 40, 46), (38, 38 + 255), (200, 38)])
def test_a_retry_with_another_token_counts_once_after_gaps_in_the_sequences(
    sequences: tuple[int, ...],
) -> None:
    boards = Boards()
    for sequence in sequences:
        boards.write("freezer", sequence)
    boards.reopen()
    assert boards.write("new", 38).verdict is Verdict.DUPLICATE


def test_a_producer_that_is_unknown_may_be_forgotten_once_the_table_is_full():
    node = Cluster(StateOptions(producers_max=1))
    assert node.state.remembers_producer("q")
    node.commit(write([1], [1.0], producer_id="p", sequence=1))
    assert [node.state.remembers_producer(name) for name in "pq"] == [True, False]


def test_a_retry_is_found_behind_a_token_that_used_its_sequence_for_other_content() -> None:
    boards = Boards()
    boards.write("all", 1, value=2.0)
    boards.write("freezer", 1)
    assert boards.write("new", 1).verdict is Verdict.DUPLICATE


def numbered(sequence, time, value, *, has_own_times=False, producer_id="p"):
    operation = write([time], [value], producer_id=producer_id, sequence=sequence)
    operation.has_own_times = has_own_times
    operation.times_checksum = time * has_own_times
    return operation


def test_the_content_of_the_whole_window_is_compared():
    node = Cluster()
    node.apply(*(numbered(sequence, sequence, 1.0) for sequence in range(1, DETAILS_MAX + 2)))
    node.reopen()
    assert isinstance(node.result(numbered(1, 1, 1.0)).error, SequenceTooOld)
    for sequence in (2, 3, 500):
        assert node.result(numbered(sequence, 9_000, 1.0)).verdict is Verdict.DUPLICATE
        assert isinstance(node.result(numbered(sequence, 9_000, 2.0)).error, SequenceReused)


@pytest.mark.parametrize("seed", range(5))
def test_gaps_and_late_sequences_cost_no_details(seed):
    rng = random.Random(seed)
    producer, indexes = Producer("p"), {}
    for index in range(1, 200):
        sequence = max(1, producer.highest + rng.randint(-(4**seed), 2 * 4**seed))
        producer.reserve(sequence)
        producer.record(sequence, fingerprint=sequence, index=index, result=0)
        indexes[sequence] = index
        for one, expected in indexes.items():
            if producer.highest - one <= limits.PRODUCER_WINDOW:
                assert producer.first_time(one, one).index == expected


@pytest.mark.parametrize("cause", ["window", "total", "upgrade"])
def test_without_a_fingerprint_only_readings_with_their_own_times_are_stored(cause, monkeypatch):
    if cause == "total":
        monkeypatch.setattr(limits, "PRODUCER_DETAILS_MAX", 512)
    node = Cluster(level=features.FIRST if cause == "upgrade" else features.LEVEL)
    node.apply(*(numbered(sequence, sequence, 1.0) for sequence in range(1, 301)))
    node.apply(numbered(HIGHEST, 301, 1.0, producer_id="p" if cause == "window" else "q"))
    node.raise_level()
    assert isinstance(node.result(numbered(1, 9_000, 2.0)).error, SequenceTooOld)
    assert isinstance(node.result(put_key("k", b"v", producer_id="p", sequence=1)).error, SequenceTooOld)
    assert node.result(numbered(1, 9_000, 2.0, has_own_times=True)).verdict is Verdict.APPLIED
    node.reopen()
    assert node.state.reading_count == 302


def test_a_replaced_token_without_the_fingerprint_hides_no_write():
    boards = Boards(features.FIRST)
    for sequence in (1, 500):
        boards.write("freezer", sequence)
    boards.revoke("freezer")
    assert boards.write("new", 1, 2.0).verdict is Verdict.DUPLICATE
    boards.raise_level()
    assert boards.write("new", 1, 2.0).verdict is Verdict.APPLIED


def test_a_write_from_before_the_upgrade_is_told_from_a_later_reading_with_its_value():
    node = Cluster(level=features.FIRST)
    node.apply(numbered(1, 10, 1.0, has_own_times=True))
    node.raise_level()
    partly_timed = numbered(1, 11, 1.0)
    partly_timed.times_checksum = 7
    writes = [partly_timed, *(numbered(1, time, 1.0, has_own_times=True) for time in (10, 11, 11, 9))]
    assert [node.result(one).is_duplicate for one in writes] == [True, True, False, True, False]


def restarted(level=features.LEVEL):
    """Return a cluster whose producer has used sequence 1, and whose series s/m and s/n end at the time 20."""
    node = Cluster(level=level)
    node.apply(numbered(1, 10, 1.0, has_own_times=True), write([20], [1.0]), write([20], [1.0], metric="n"))
    return node


def reusing(*written, has_own_times=True):
    operation = write_readings(written, producer_id="p", sequence=1)
    operation.has_own_times = has_own_times
    operation.times_checksum = 7
    return operation


@pytest.mark.parametrize("is_by_ref", [True, False])
@pytest.mark.parametrize(
    "written",
    [[columns([21], [2.0])], [columns([22, 21], [2.0, 3.0]), columns([21], [4.0], metric="n")]],
    ids=["one", "several"],
)
def test_a_reused_sequence_stores_readings_after_the_last_of_their_series_once(written, is_by_ref):
    node = restarted()
    apply = node.apply if is_by_ref else node.apply_unchanged
    assert apply(reusing(*written)).results[0].verdict is Verdict.APPLIED
    node.reopen()
    assert node.result(reusing(*written)).verdict is Verdict.DUPLICATE
    assert node.state.reading_count == 3 + sum(one.count for one in written)


@pytest.mark.parametrize(
    "operation",
    [
        reusing(columns([21], [2.0]), has_own_times=False),
        reusing(columns([20], [2.0])),
        reusing(columns([21, 19], [2.0, 2.0])),
        reusing(columns([21], [2.0]), columns([20], [2.0], metric="n")),
        reusing(columns([21], [2.0]), columns([21], [2.0], metric="new")),
        reusing(columns([21], [2], value_type=ValueType.INTEGER)),
    ],
    ids=[
        "no own time",
        "the last time",
        "one is older",
        "another series is newer",
        "a new series",
        "other type",
    ],
)
def test_a_reused_sequence_refuses_all_other_readings(operation):
    assert isinstance(restarted().refusal(operation), SequenceReused)


def test_a_reused_sequence_refuses_readings_of_a_deleted_series():
    node = restarted()
    node.commit(delete_series("s", "m"))
    assert isinstance(node.refusal(reusing(columns([21], [2.0]))), SequenceReused)
