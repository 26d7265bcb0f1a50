"""A merge whose node, disk or store fails, and what the owner is told of a spool."""

import pytest

from appliance.errors import CorruptData, Overloaded, StorageFailed
from appliance.ingest.spool import keeper
from appliance.ingest.spool.merger import SpoolMerger
from appliance.ingest.spool.records import spooled_reading
from appliance.ingest.spool.spool import SpoolContents
from appliance.replication.clocks.guess import ArrivalTime
from appliance.state.settings.operations import name_serving, set_broker
from appliance.tsdb.query.scan import Scan
from raftberry.internal.v1.settings_pb2 import BrokerSwitches, ServingNode
from raftberry.internal.v1.spool_pb2 import SpoolRecord
from tests.ingest.spool.memory import Process
from tests.ingest.spool.spool_files import SERIES, file_of, record
from tests.replication.harness import cluster
from tests.state.fakes import write

MILLISECOND = 10**6


@pytest.fixture
def made():
    with cluster(size=1) as made:
        made.elect(12_000)
        yield made


def merging(made, *records):
    """Return the process whose spool has a file with these records, that file, and its merger."""
    file = file_of(*records)
    process = Process(file)
    return process, file, SpoolMerger(made.leader.core, process.spool, lambda _: None, lambda _: None)


def run(made, process, duration_ns=0):
    """Let the spool's time pass, and then do all that is due without more time."""
    process.wait(duration_ns)
    for _ in range(15):
        process.settle()
        made.run_for(10)


def raising(error):
    def fail(*_, **__):
        raise error

    return fail


@pytest.mark.parametrize(
    ("name", "failure", "retry_ms"),
    [
        ("submit", raising(Overloaded("full")), 250),
        ("read_barrier", lambda _, done: done(Overloaded("late")), 250),
        ("read", raising(StorageFailed("bad card")), 5_000),
    ],
)
def test_a_merge_that_fails_is_tried_again_after_a_pause(made, monkeypatch, name, failure, retry_ms):
    records = [record(1.0, time, source=source) for time, source in enumerate(("NAMED", "NAMED", "WIRED"), 1)]
    process, file, _ = merging(made, *records)
    with monkeypatch.context() as patch:
        patch.setattr(file if name == "read" else made.leader.core, name, failure)
        run(made, process)
    if name == "read":
        # The file is read again after one pause, and merged after the next.
        run(made, process, retry_ms * MILLISECOND)
    run(made, process, retry_ms * MILLISECOND - 1)
    assert made.leader.core.state.reading_count == 0
    run(made, process, 1)
    assert (made.leader.core.state.reading_count, process.spool.merged_broker_readings, file.data) == (
        3,
        2,
        b"",
    )


@pytest.mark.parametrize("step_count", range(3))
def test_a_merger_that_is_stopped_proposes_nothing(made, step_count):
    process, _, merger = merging(made, record(1.0))
    for _ in range(step_count):
        process.settle()
        made.settle()
    process.wait(0)
    merger.stop()
    run(made, process, 5_000 * MILLISECOND)
    assert (made.leader.core.state.reading_count, process.spool.listeners) == (0, [])


def test_readings_keep_their_times_if_the_store_cannot_be_read(made, monkeypatch, caplog):
    core = made.leader.core
    for operation in (
        set_broker(BrokerSwitches(is_on=True)),
        name_serving(ServingNode(member_id=7, boot_count=1, epoch=1)),
        write([5], [1.0], *SERIES),
    ):
        core.submit(operation, made.clock.now_ns + 10**10, lambda _: None)
    made.run_for(30)
    monkeypatch.setattr(Scan, "readings", raising(CorruptData("store", "bad page")))
    late = record(2.0, ArrivalTime(9), source=SpoolRecord.NAMED, cluster_id=core.me.cluster_id)
    run(made, merging(made, late)[0])
    assert [(one.time, one.value) for one in core.state.latest("", "")] == [(9, 2.0)]
    assert [text.split(":")[0] for text in caplog.messages if "bad page" in text] == [
        "spooled readings keep their times of arrival",
        "spooled readings keep their times, although other values may have them",
    ]


def test_a_reading_has_no_latest_time_unless_one_is_given():
    assert spooled_reading((SERIES, 5, 0)).latest_unix_nano == 0


@pytest.mark.parametrize(
    ("contents", "problems"),
    [
        ({}, {}),
        ({"file_bytes": (128 << 20) - 1}, {"spool_waiting": "99% of 128 MiB"}),
        ({"file_bytes": 128 << 20}, {"spool_waiting": "100% of", "spool_full": "new readings are lost"}),
        ({"damaged_bytes": 7, "cut_bytes": 3}, {"spool_damaged": "7 bytes were corrupt"}),
    ],
)
def test_a_spool_has_the_problems_of_its_contents(tmp_path, contents, problems):
    spool_keeper = keeper.SpoolKeeper(tmp_path)
    spool_keeper.spool.contents = SpoolContents(**contents)
    found = spool_keeper.problems()
    assert [problem.code for problem in found] == list(problems)
    assert all(problems[problem.code] in problem.text for problem in found)


def test_a_node_that_takes_no_part_names_its_spool(tmp_path):
    assert keeper.SpoolKeeper(tmp_path).standby_problems() == []
    (tmp_path / "spool").touch()
    assert [problem.code for problem in keeper.SpoolKeeper(tmp_path).standby_problems()] == ["spool_waiting"]
