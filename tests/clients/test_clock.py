"""A machine whose clock is behind, and not synchronised, dates its readings by the cluster's time."""

from __future__ import annotations

import runpy
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import grpc
import pytest

import raftberry_client as base
from appliance.errors import NoLeader
from appliance.host import kernel
from appliance.replication.clocks.cluster_clock import TimeSource
from raftberry.v1.cluster_pb2 import ListEndpointsResponse
from raftberry_client import ClusterTime, Writer
from raftberry_grpc import Client
from tests.cli.served_node import served_cluster
from tests.clients.fake_node import fake_node
from tests.process.support.nodes import wait_for
from tests.process.support.sensor_programs import PROGRAMS

SECOND = 10**9
HOUR = 3_600 * SECOND
NOW = 1_900_000_000 * SECOND
PATIENCE_S = 120
KEY = (base.series_of("pump", "bar"), base.FLOAT)


class Machine(SimpleNamespace):
    def run(self, duration_ns):
        self.wall_ns += duration_ns
        self.steady_ns += duration_ns


@pytest.fixture(autouse=True)
def machine(monkeypatch):
    """Give the clients clocks that move only with the test. The wall clock is an hour behind."""
    machine = Machine(wall_ns=NOW - HOUR, steady_ns=5 * SECOND, is_unsynchronized=True)
    monkeypatch.setattr(base, "time", SimpleNamespace(**vars(time) | {"time_ns": lambda: machine.wall_ns}))
    monkeypatch.setattr(base, "steady_ns", lambda: machine.steady_ns)
    monkeypatch.setattr(base, "is_clock_unsynchronized", lambda: machine.is_unsynchronized)
    monkeypatch.setattr(base.hooks, "_close_on_signals", lambda: None)
    return machine


@pytest.fixture
def node():
    with served_cluster(1, now_ns=NOW) as (served,):
        yield served


def write(queue):
    queue.add([(KEY, 1.0)], *queue.clock.now())


def times_of(queue):
    return [time_ns for column in queue.pop_batch(1 << 20, base.packed_size) for time_ns, _ in column]


@pytest.mark.parametrize(
    ("lead_ns", "shift_ns"),
    [(HOUR, HOUR), (SECOND, SECOND), (SECOND - 1_000, 0), (-HOUR, 0)],
)
def test_readings_are_shifted_only_forward_and_by_a_second_or_more(machine, lead_ns, shift_ns):
    queue = base.Queue()
    write(queue)
    queue.clock.follow(ClusterTime(machine.wall_ns + lead_ns, False))
    assert times_of(queue) == [machine.wall_ns + shift_ns]


@pytest.mark.parametrize("is_synchronized", [False, True])
def test_a_clock_that_is_set_is_not_shifted_on_top_of_that(machine, is_synchronized):
    queue = base.Queue()
    queue.clock.follow(ClusterTime(NOW, False))
    write(queue)
    machine.run(SECOND)
    machine.wall_ns, machine.is_unsynchronized = NOW + 9 * SECOND, not is_synchronized
    write(queue)
    assert times_of(queue) == [NOW, NOW + 9 * SECOND]


def test_a_synchronised_clock_counts_even_if_the_cluster_is_ahead(machine):
    queue = base.Queue()
    queue.clock.follow(ClusterTime(NOW, True))
    write(queue)
    machine.run(SECOND)
    machine.is_unsynchronized = False
    write(queue)
    assert times_of(queue) == [NOW, NOW - HOUR + SECOND]


@pytest.mark.parametrize(
    ("reported", "time_ns"),
    [
        (ClusterTime(NOW + HOUR, False), NOW + HOUR),
        (ClusterTime(NOW + SECOND // 2, False), NOW),
        (ClusterTime(NOW - HOUR // 2, False), NOW),
        (ClusterTime(NOW - 60 * SECOND, True), NOW),
        (ClusterTime(NOW - 61 * SECOND, True), NOW - 61 * SECOND),
        (ClusterTime(NOW - 2 * HOUR, True), NOW - HOUR),
        (None, NOW),
    ],
)
def test_only_a_synchronised_cluster_takes_a_shift_back(reported, time_ns):
    queue = base.Queue()
    queue.clock.follow(ClusterTime(NOW, False))
    queue.clock.follow(reported)
    write(queue)
    assert times_of(queue) == [time_ns]


def test_a_reading_that_is_put_back_is_not_shifted_again():
    queue = base.Queue()
    queue.clock.follow(ClusterTime(NOW, False))
    write(queue)
    queue.put_back(queue.pop_batch(1 << 20, base.packed_size))
    queue.clock.follow(ClusterTime(NOW + HOUR, False))
    assert times_of(queue) == [NOW]


def test_readings_wait_for_a_clock_before_2025_and_are_shifted_if_it_is_then_set_to_the_past(machine):
    machine.wall_ns, queue = 5 * SECOND, base.Queue()
    queue.clock.follow(ClusterTime(NOW, False))
    write(queue)
    assert times_of(queue) == []
    machine.run(SECOND)
    machine.wall_ns = NOW - HOUR
    assert times_of(queue) == [NOW]


def test_the_sdk_shifts_its_own_times_and_keeps_those_of_the_program(node, machine):
    with Client(node.address) as client:
        client.write("pump", {"bar": 9, "state": "on"})
        client.write("pump", {"bar": 1}, machine.wall_ns)
        client.write_many("pump", "bar", [machine.wall_ns + 1], [2])
        assert client.flush(PATIENCE_S)
        machine.run(SECOND)
        client.write("pump", {"bar": 8})
        assert client.flush(PATIENCE_S)
    assert node.series == {("pump", "bar"): {NOW - HOUR: 1, NOW - HOUR + 1: 2, NOW: 9, NOW + SECOND: 8}}
    assert node.texts == {("pump", "state"): {NOW: "on"}}
    assert node.calls.count("ListEndpoints") == 1


def test_the_manuals_sensor_follows_the_clusters_time(node, monkeypatch, tmp_path):
    def end_once_stored(*_, **__):
        wait_for("the first reading", lambda: node.series)
        raise SystemExit

    monkeypatch.setattr(base, "SPOOL_AFTER_S", 3_600.0)
    monkeypatch.setattr(sys, "argv", ["sensor.py", node.address])
    monkeypatch.chdir(tmp_path)
    with pytest.raises(SystemExit):
        runpy.run_path(str(PROGRAMS / "sensor.py"), {"print": end_once_stored})
    assert list(node.series["greenhouse", "soil"]) == [NOW]


def test_a_synchronised_machine_does_not_ask(node, machine):
    machine.is_unsynchronized = False
    with Client(node.address) as client:
        client.write("pump", {"bar": 9})
        assert client.flush(PATIENCE_S)
    assert node.series == {("pump", "bar"): {NOW - HOUR: 9}}
    assert "ListEndpoints" not in node.calls


@pytest.mark.parametrize("answer", [ListEndpointsResponse(), grpc.StatusCode.UNIMPLEMENTED])
def test_a_node_that_reports_no_time_gets_that_of_the_machine(node, answer):
    node.answers["ListEndpoints"] = answer
    with Client(node.address) as client:
        client.write("pump", {"bar": 9})
        assert client.flush(PATIENCE_S)
    assert node.series == {("pump", "bar"): {NOW - HOUR: 9}}


def test_readings_in_memory_wait_until_the_nodes_time_is_no_guess(node, monkeypatch):
    clock = node.node.cluster_clock
    with Client(node.address, spool=None) as client:
        with monkeypatch.context() as patch:
            patch.setattr(clock, "_read_own", lambda: None)
            patch.setattr(clock, "source", TimeSource.PROVISIONAL)
            client.write("pump", {"bar": 9})
            wait_for("a second question", lambda: node.calls.count("ListEndpoints") > 1)
            assert node.run(clock.reported_ns) is None
        assert client.flush(PATIENCE_S)
    assert node.series == {("pump", "bar"): {NOW: 9}}


@pytest.mark.slow
def test_what_is_spooled_before_any_answer_keeps_the_machines_time(node, machine, monkeypatch, tmp_path):
    monkeypatch.setattr(base, "SPOOL_AFTER_S", 0.0)
    node.answers["*"] = NoLeader("no majority")
    with Client(node.address, spool=tmp_path / "spool") as client:
        client.write("pump", {"bar": 3})
        wait_for("the spool", lambda: client._outbox.backlog.spool.waiting)
        node.answers.clear()
        assert client.flush(PATIENCE_S)
        monkeypatch.setattr(base, "SPOOL_AFTER_S", 3_600.0)
        machine.run(SECOND)
        client.write("pump", {"bar": 9})
        assert client.flush(PATIENCE_S)
    (first, second) = sorted(node.series["pump", "bar"].items())
    assert first == (NOW - HOUR, 3)
    assert second[0] >= NOW


def test_what_is_spooled_after_an_answer_is_shifted_once(node, machine, tmp_path):
    with Client(node.address, spool=tmp_path / "spool") as client:
        client.write("pump", {"bar": 3})
        assert client.flush(PATIENCE_S)
        node.answers["Write"] = NoLeader("no majority")
        machine.run(SECOND)
        client.write("pump", {"bar": 9})
        client.close(0)
    node.answers.clear()
    with Client(node.address, spool=tmp_path / "spool") as client:
        assert client.flush(PATIENCE_S)
    assert node.series == {("pump", "bar"): {NOW: 3, NOW + SECOND: 9}}


@pytest.mark.parametrize(
    ("status", "headers", "time_ns"),
    [
        (200, {"X-Raftberry-Time": str(NOW)}, NOW),
        (200, {}, NOW - HOUR),
        (200, {"X-Raftberry-Time": "soon"}, NOW - HOUR),
        (200, {"X-Raftberry-Time": "9" * 19}, NOW - HOUR),
        (404, {}, NOW - HOUR),
        (503, {}, NOW - HOUR),
    ],
)
def test_writer_shifts_to_the_time_in_the_header_of_readyz(status, headers, time_ns):
    with fake_node() as node, Writer(node.address) as writer:
        node.ready, node.ready_headers = lambda: status, headers
        writer.write("pump", bar=9.0)
        assert writer.flush(PATIENCE_S)
    assert list(node.lines) == [f"bar,sensor=pump value=9.0 {time_ns}"]


def test_writer_asks_the_next_node_if_one_is_not_ready():
    with fake_node() as first, fake_node() as second, Writer([first.address, second.address]) as writer:
        first.ready, first.ready_text = lambda: 503, "not ready: no majority"
        second.ready_headers = {"X-Raftberry-Time": str(NOW)}
        writer.write("pump", bar=9.0)
        assert writer.flush(PATIENCE_S)
    assert list(second.lines) == [f"bar,sensor=pump value=9.0 {NOW}"]


def test_writer_spools_while_it_waits_for_the_time(monkeypatch, tmp_path):
    monkeypatch.setattr(base, "SPOOL_AFTER_S", 0.0)
    with fake_node() as node, Writer(node.address, spool=tmp_path / "spool") as writer:
        node.ready, node.ready_text = lambda: 503, "not ready: no majority"
        writer.write("pump", bar=9.0)
        assert writer.flush(PATIENCE_S)
    assert list(node.lines) == [f"bar,sensor=pump value=9.0 {NOW - HOUR}"]


def printed_by(program, *arguments):
    command, folder = [sys.executable, "-c", program, *arguments], Path(base.__file__).parent
    done = subprocess.run(
        command, cwd=folder, check=False, capture_output=True, text=True, timeout=PATIENCE_S
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.strip()


@pytest.mark.slow
def test_clients_and_nodes_read_the_kernel_alike():
    assert base.CLOCK_ERROR_US_MAX == kernel.CLOCK_ERROR_US_MAX
    program = "import raftberry_client as base; print(base.is_clock_unsynchronized())"
    assert printed_by(program) == str(kernel.is_clock_synchronized() is False)


UNDER_A_FILTER = """
import ctypes, platform, struct, sys
adjtimex, clock_adjtime = {"x86_64": (159, 305), "aarch64": (171, 266)}[platform.machine()]
LOAD_NUMBER, JUMP_IF_EQUAL, RETURN, ALLOW = 0x20, 0x15, 0x06, 0x7FFF0000
steps = [(LOAD_NUMBER, 0, 0, 0), (JUMP_IF_EQUAL, 2, 0, adjtimex), (JUMP_IF_EQUAL, 1, 0, clock_adjtime)]
steps += [(RETURN, 0, 0, ALLOW), (RETURN, 0, 0, int(sys.argv[1]))]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
NO_NEW_PRIVILEGES, SET_SECCOMP, FILTER = 38, 22, 2
assert ctypes.CDLL(None).prctl(NO_NEW_PRIVILEGES, 1, 0, 0, 0) == 0
assert ctypes.CDLL(None).prctl(SET_SECCOMP, FILTER, struct.pack("HP", len(steps), ctypes.addressof(code))) == 0

import raftberry_client as base
base.CLOCK_ERROR_US_MAX = 0 if sys.argv[2] == "asked" else 1
print(base.is_clock_unsynchronized())
"""
KILL, REFUSE, ALLOW = 0x80000000, 0x00050001, 0x7FFF0000


@pytest.mark.slow
@pytest.mark.parametrize(
    ("action", "question", "printed"),
    [(KILL, "asked", "False"), (REFUSE, "unsynchronised", "False"), (ALLOW, "asked", "True")],
)
def test_a_service_that_may_not_call_adjtimex_goes_on_without_it(action, question, printed):
    assert printed_by(UNDER_A_FILTER, str(action), question) == printed
