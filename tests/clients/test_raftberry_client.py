"""The Python package for sensors, in front of a server that does what a node may do."""

from __future__ import annotations

import json
import logging
import random
import re
import signal
import socket
import sqlite3
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest

import raftberry_client
from raftberry_client import Writer
from tests.clients.fake_node import fake_node
from tests.process.support.nodes import wait_for

PACKAGE = Path(__file__).resolve().parents[2] / "clients" / "python"


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch):
    monkeypatch.setattr(raftberry_client, "RETRY_DELAY_S", 0.01)
    monkeypatch.setattr(raftberry_client, "RETRY_DELAY_MAX_S", 0.05)


def free_port() -> int:
    with socket.socket() as found:
        found.bind(("127.0.0.1", 0))
        return found.getsockname()[1]


def stems(node) -> list[str]:
    """Return the lines without their times."""
    return sorted(line.rpartition(" ")[0] for line in node.lines)


def test_each_value_becomes_a_line_with_one_time_for_the_call():
    with fake_node() as node, Writer(node.address) as writer:
        before = time.time_ns()
        writer.write("greenhouse", temperature=21.5, humidity=61, door=True)
        assert writer.flush()
        assert writer.waiting == 0
        assert stems(node) == [
            "door,sensor=greenhouse value=1",
            "humidity,sensor=greenhouse value=61i",
            "temperature,sensor=greenhouse value=21.5",
        ]
        times = {int(line.rpartition(" ")[2]) for line in node.lines}
        assert len(times) == 1
        assert before // 1_000 * 1_000 <= times.pop() <= time.time_ns()


def test_readings_of_one_moment_have_different_times(monkeypatch):
    monkeypatch.setattr(raftberry_client.time, "time_ns", lambda: 1_800_000_000 * 10**9)
    with fake_node() as node, Writer(node.address) as writer:
        for _ in range(100):
            writer.write("door", open=1.0)
        assert writer.flush()
        assert len(node.lines) == 100


def test_times_are_whole_microseconds_and_a_repeat_gets_one_more_nanosecond(monkeypatch):
    clock, first = raftberry_client.Clock(), 1_800_000_000 * 10**9
    for shown_ns, expected_ns in ((1_400, 1_000), (1_900, 1_001), (1_900, 1_002), (2_001, 2_000), (7, 0)):
        monkeypatch.setattr(raftberry_client.time, "time_ns", lambda now=first + shown_ns: now)
        assert clock.now() == (first + expected_ns, None)


@pytest.fixture
def size(monkeypatch):
    monkeypatch.setattr(raftberry_client, "RETRY_DELAY_MAX_S", 10.0)
    return raftberry_client.RequestSize()


def send_backlog(size, bytes_per_s, flush_s=(0, 0), *, now_s=100.0, count=100):
    """Return the sizes of the requests but for probes, and the time of the last confirmation."""
    flushes, sent = random.Random(bytes_per_s), []
    for _ in range(count):
        is_probe = size.wants_probe(now_s)
        size_bytes = raftberry_client.PROBE_BYTES if is_probe else size.limit(now_s)
        took_s = size_bytes / bytes_per_s + flushes.uniform(*flush_s)
        size.note(size_bytes, now_s, now_s := now_s + took_s, is_probe=is_probe)
        sent += [] if is_probe else [size_bytes]
    return sent, now_s


@pytest.mark.parametrize(
    ("bytes_per_s", "largest"),
    [(625_000, 128 << 10), (10**6, 128 << 10), (1_500_000, 750_000), (2 * 10**7, 1 << 20)],
)
def test_requests_grow_only_on_a_link_that_carries_them_quickly(size, bytes_per_s, largest):
    sent, now_s = send_backlog(size, bytes_per_s)
    assert (sent[0], max(sent), sent[-1]) == pytest.approx((128 << 10, largest, largest), abs=1)
    assert size.limit(now_s + 60) == 128 << 10
    size.note(largest, now_s, now_s + largest / 625_000)
    assert size.limit(now_s + 2) == 128 << 10


def test_requests_grow_on_a_slow_disk_and_shrink_when_the_link_gets_slow_too(size):
    sent, now_s = send_backlog(size, 2 * 10**7, (0.1, 0.3))
    assert set(sent[10:]) == {1 << 20}
    sent, _ = send_backlog(size, 300_000, (0.1, 0.3), now_s=now_s)
    assert set(sent[1:]) == {128 << 10}


def test_probes_that_have_waited_for_others_mislead_only_once_on_a_slow_link(size):
    _, now_s = send_backlog(size, 625_000, (0.45, 0.45), count=5)
    sent, _ = send_backlog(size, 625_000, now_s=now_s)
    assert set(sent[5:]) == {128 << 10}


@pytest.mark.parametrize(
    ("bytes_per_s", "flush_s"),
    [(625_000, (0.1, 0.3)), (300_000, (0.1, 0.3)), (10**6, (0.4, 0.4)), (10**7, (1, 4))],
)
def test_requests_stay_small_on_a_link_that_is_slow_or_full_whatever_the_disk(size, bytes_per_s, flush_s):
    sent, _ = send_backlog(size, bytes_per_s, flush_s)
    assert set(sent) == {128 << 10}
    assert len(sent) > 90


def test_a_backlog_goes_in_small_bodies(monkeypatch):
    monkeypatch.setattr(raftberry_client, "REQUEST_S", 0)
    with fake_node() as node, Writer(node.address) as writer:
        take, sizes = node.take, []
        node.take = lambda lines: sizes.append(len("\n".join(lines))) or take(lines)
        with writer._outbox.backlog.changed:
            for number in range(9_000):
                writer.write("greenhouse", temperature=number / 7)
        assert writer.flush(120)
        assert len(node.lines) == 9_000
    assert 100_000 < max(sizes) < 150_000


def test_a_writer_tells_whether_it_is_closed():
    with fake_node() as node, Writer(node.address) as writer:
        assert not writer.is_closed
    assert writer.is_closed


def test_names_keep_their_letters():
    with fake_node() as node, Writer(node.address) as writer:
        writer.write("living room, left=1", {"°C, inside": 20.5, "#count": 2.0})
        assert writer.flush()
        assert stems(node) == [
            r"living\ room\,\ left=1 #count=2.0",
            r"°C\,\ inside,sensor=living\ room\,\ left\=1 value=20.5",
        ]


@pytest.mark.parametrize("name", ["", "a\nb", "a\x00", "a\\"])
def test_a_name_that_no_line_can_hold_is_refused_at_once(name):
    with fake_node() as node, Writer(node.address) as writer:
        with pytest.raises(ValueError, match="cannot be called"):
            writer.write(name, temperature=1)
        with pytest.raises(ValueError, match="cannot be called"):
            writer.write("kitchen", {name: 1})


def test_text_is_quoted_and_stays_text():
    with fake_node() as node, Writer(node.address) as writer:
        writer.write_text("door", {"said": 'a "b" = c\\'}, level="21.5", state=None)
        assert writer.flush()
        assert stems(node) == ['level,sensor=door value="21.5"', r'said,sensor=door value="a \"b\" = c\\"']


def test_a_text_that_no_node_would_store_is_refused_at_once():
    with fake_node() as node, Writer(node.address) as writer:
        writer.write_text("door", state="ü" * 512)
        with pytest.raises(ValueError, match="1025 bytes is too long"):
            writer.write_text("door", state="ü" * 512 + "!")
        with pytest.raises(ValueError, match="no text"):
            writer.write_text("door", state=1)


def test_readings_follow_a_clock_that_steps_back(monkeypatch):
    with fake_node() as node, Writer(node.address) as writer:
        times = [(1_800_000_000 + second) * 10**9 for second in (3_600, 1, 2)]
        for time_ns in times:
            monkeypatch.setattr(raftberry_client.time, "time_ns", lambda now=time_ns: now)
            writer.write("boiler", temperature=60.5)
        assert writer.flush()
        assert [int(line.split()[-1]) for line in node.lines] == times


def test_two_writers_with_one_spool_lose_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr(raftberry_client, "SPOOL_AFTER_S", 0)
    spool = tmp_path / "spool.db"
    with (
        fake_node() as node,
        Writer(node.address, spool=spool) as one,
        Writer(node.address, spool=spool) as two,
    ):
        node.status = 503
        for count in (1, 2, 3):
            for writer in (one, two):
                writer.write("door", open=count)
                while writer._outbox.backlog.queue.columns:
                    time.sleep(0.005)
        node.status = 204
        assert one.flush(60)
        assert two.flush(60)
        assert len(node.lines) == 6


def test_none_and_nan_are_left_out_and_text_is_refused():
    with fake_node() as node, Writer(node.address) as writer:
        writer.write("kitchen", temperature=None, humidity=float("nan"), pressure=1013.2)
        with pytest.raises(ValueError, match="no number"):
            writer.write("kitchen", temperature="warm")
        with pytest.raises(ValueError, match="64 bits"):
            writer.write("kitchen", temperature=1.0, pulses=2**63)
        assert writer.flush()
        assert stems(node) == ["pressure,sensor=kitchen value=1013.2"]


def test_another_node_takes_over(monkeypatch):
    monkeypatch.setattr(raftberry_client, "ATTEMPT_DELAY_S", 120)
    with fake_node() as first, fake_node() as second, Writer([first.address, second.address]) as writer:
        writer.write("kitchen", temperature=1.0)
        assert writer.flush()
        first.status = 503
        writer.write("kitchen", temperature=2.0)
        assert writer.flush()
        assert stems(first) == ["temperature,sensor=kitchen value=1.0"]
        assert stems(second) == ["temperature,sensor=kitchen value=2.0"]


def allow_only(node, *sensors):
    def take(lines, take=node.take):
        is_allowed = all(re.search(r"sensor=(\w+)", line)[1] in sensors for line in lines)
        return take(lines) if is_allowed else (403, "no")

    node.take, node.answer_headers = take, {"X-Raftberry-Write-Scopes": json.dumps(sensors)}


@pytest.mark.parametrize("sensors", ["b", "abc"])
def test_a_node_with_the_former_rights_of_a_token_costs_no_reading(monkeypatch, sensors):
    monkeypatch.setattr(raftberry_client, "ATTEMPT_DELAY_S", 120)
    with fake_node() as cut_off, fake_node() as current, Writer([cut_off.address, current.address]) as writer:
        allow_only(cut_off, "a")
        allow_only(current, "a", "b")
        writer.take([((raftberry_client.series_of(one, "t"), "float"), 1.0) for one in sensors], 5)
        assert writer.flush(120) == ("c" not in sensors)
    assert list(current.lines) == [f"t,sensor={one} value=1.0 5" for one in sensors if one != "c"]


def test_a_node_that_is_out_is_not_asked_about_each_forbidden_reading(monkeypatch):
    monkeypatch.setattr(raftberry_client, "ATTEMPT_DELAY_S", 120)
    monkeypatch.setattr(raftberry_client, "REPEAT_S", 3_600)
    with fake_node() as node, fake_node() as out, Writer([node.address, out.address]) as writer:
        allow_only(node, "a")
        asked = []
        out.take = lambda lines: asked.append(lines) or (503, "")
        for sensor in "bab":
            writer.write(sensor, t=1)
            assert writer.flush(120) == (sensor == "a")
    assert (len(asked), len(node.lines)) == (1, 1)


def test_an_integer_that_the_node_rounds_is_sent_and_logged(caplog):
    with fake_node() as node, Writer(node.address) as writer:
        node.answer_headers = {"X-Raftberry-Rounded": "1"}
        writer.write("meter", pulses=2**53 + 1)
        assert writer.flush(120)
    assert stems(node) == [f"pulses,sensor=meter value={2**53 + 1}i"]
    assert "1 integers above 2^53 were rounded" in caplog.text


def test_only_the_reading_that_is_refused_is_lost_and_the_log_names_it(caplog):
    with fake_node() as node, Writer(node.address) as writer:
        node.refused_word = "value=13.0"
        for number in range(20):
            writer.write("kitchen", temperature=float(number))
        assert not writer.flush(120)
        assert writer.flush(120)
        assert stems(node) == sorted(
            f"temperature,sensor=kitchen value={number}.0" for number in range(20) if number != 13
        )
    refused = [
        record.getMessage() for record in caplog.records if "refused permanently" in record.getMessage()
    ]
    assert len(refused) == 1
    assert "value=13.0" in refused[0]


def test_a_body_that_is_too_large_is_sent_in_halves():
    with fake_node() as node:
        node.lines_max = 3
        with Writer(node.address) as writer:
            writer.write("kitchen", {f"metric{number}": 1.0 for number in range(20)})
            assert writer.flush()
            assert len(node.lines) == 20


@pytest.mark.parametrize("status", [401, 403, 404, 500, 503])
@pytest.mark.slow
def test_readings_wait_while_a_node_does_not_take_them(status, caplog):
    with fake_node() as node, Writer(node.address) as writer:
        node.status = status
        writer.write("kitchen", temperature=1.0)
        assert not writer.flush(timeout_s=0.1)
        assert writer.waiting == 1
        node.status = 204
        assert writer.flush()
        assert stems(node) == ["temperature,sensor=kitchen value=1.0"]
    assert f"{status} not now" in caplog.text


def test_a_spool_keeps_readings_for_the_next_writer(tmp_path):
    port = free_port()
    spool = tmp_path / "spool.db"
    with Writer(f"http://127.0.0.1:{port}", spool=spool) as writer:
        for number in range(10):
            writer.write("kitchen", temperature=float(number))
        writer.close(timeout_s=0)
    with fake_node(port) as node, Writer(f"http://127.0.0.1:{port}", spool=spool) as writer:
        assert writer.flush()
        assert len(node.lines) == 10
        assert set(node.lines.values()) == {1}


def test_a_short_wait_does_not_touch_the_spool_and_a_long_one_does(tmp_path, monkeypatch):
    port = free_port()
    with Writer(f"http://127.0.0.1:{port}", spool=tmp_path / "spool.db") as writer:
        writer.write("kitchen", temperature=1.0)
        assert not writer.flush(timeout_s=0.1)
        assert not writer._outbox.backlog.spool.has_in_flight
        monkeypatch.setattr(raftberry_client, "SPOOL_AFTER_S", 0)
        while not writer._outbox.backlog.spool.has_in_flight:
            time.sleep(0.01)
        assert writer.waiting == 1
        writer.close(timeout_s=0)


@pytest.mark.parametrize("page", ["README.md", "raftberry_client.py"])
def test_the_example_runs_as_printed_in_an_empty_home(tmp_path, monkeypatch, page):
    monkeypatch.setenv("HOME", str(tmp_path))
    example = re.search(r"with Writer.*\n.*", (PACKAGE / page).read_text())[0]
    with fake_node() as node:
        example = re.sub(r'\[.*\], token=".*?"', repr(node.address), example)
        exec(example, {"Writer": Writer})
        assert len(node.lines) == 2


@pytest.mark.parametrize("name", ["file/spool.db", "folder"])
def test_a_spool_that_cannot_be_opened_is_named(tmp_path, name):
    (tmp_path / "file").touch()
    (tmp_path / "folder").mkdir()
    with pytest.raises(sqlite3.OperationalError, match=re.escape(str(tmp_path / name))):
        Writer("127.0.0.1", spool=tmp_path / name)


def test_a_damaged_spool_is_put_aside(tmp_path):
    path = tmp_path / "spool.db"
    path.write_bytes(b"no database at all" * 100)
    with fake_node() as node, Writer(node.address, spool=path) as writer:
        writer.write("kitchen", temperature=1.0)
        assert not writer.flush(120)
    assert [one.read_bytes()[:11] for one in tmp_path.glob("spool.db.damaged-*")] == [b"no database"]


@pytest.mark.slow
def test_readings_taken_before_the_clock_was_set_get_their_time_afterwards(monkeypatch):
    wall = [5 * 10**9]
    monkeypatch.setattr(raftberry_client.time, "time_ns", lambda: wall[0])
    monkeypatch.setattr(raftberry_client, "steady_ns", lambda: 3 * 10**9)
    with fake_node() as node, Writer(node.address) as writer:
        writer.write("kitchen", temperature=1.0)
        assert not writer.flush(timeout_s=0.1)
        monkeypatch.setattr(raftberry_client, "steady_ns", lambda: 10 * 10**9)
        wall[0] = 1_800_000_000 * 10**9
        assert writer.flush()
        assert list(node.lines) == [
            f"temperature,sensor=kitchen value=1.0 {1_800_000_000 * 10**9 - 7 * 10**9}"
        ]


def test_readings_lost_without_a_spool_are_logged(caplog):
    writer = Writer(f"http://127.0.0.1:{free_port()}", spool=None)
    writer.write("kitchen", temperature=1.0)
    writer.close(timeout_s=0)
    assert "1 reading is lost" in caplog.text
    with pytest.raises(ValueError, match="closed"):
        writer.write("kitchen", temperature=1.0)


def test_a_token_goes_with_each_request_and_a_broken_one_is_refused():
    token = "rbt1_" + "A" * 64
    with fake_node() as node, Writer(node.address, token=token) as writer:
        writer.write("kitchen", temperature=1.0)
        assert writer.flush()
        assert node.authorization == f"Bearer {token}"
    for broken in ("rbt1_AAAA", "hello", token[:-3], token + "A"):
        with pytest.raises(ValueError, match="not whole"):
            Writer("127.0.0.1", token=broken)


PROGRAM = """
import sys, time
from raftberry_client import Writer
with Writer(sys.argv[1], spool=sys.argv[2]) as writer:
    for number in range(10_000):
        writer.write("greenhouse", temperature=float(number))
        print(number, flush=True)
        time.sleep(0.001)
"""


@pytest.mark.slow
def test_a_program_that_is_terminated_in_an_outage_loses_nothing(tmp_path):
    """systemd terminates a program in this way when the service or the machine restarts."""
    port = free_port()
    written = []
    for _ in range(2):
        program = subprocess.Popen(
            [sys.executable, "-c", PROGRAM, f"http://127.0.0.1:{port}", str(tmp_path / "spool.db")],
            cwd=PACKAGE,
            stdout=subprocess.PIPE,
            text=True,
        )
        assert program.stdout is not None
        for _ in range(50):
            program.stdout.readline()
        program.terminate()
        rest = program.stdout.read()
        assert program.wait(timeout=30) == -signal.SIGTERM
        written.append(50 + len(rest.splitlines()))
    with fake_node(port) as node, Writer(node.address, spool=tmp_path / "spool.db") as writer:
        assert writer.flush()
        assert sum(written) <= len(node.lines) <= sum(written) + 2
        assert set(node.lines.values()) == {1}


def test_the_log_is_quiet_while_all_is_well(caplog):
    caplog.set_level(logging.DEBUG, logger="raftberry_client")
    with fake_node() as node, Writer(node.address) as writer:
        writer.write("kitchen", temperature=1.0)
        assert writer.flush()
    assert caplog.text == ""


def test_a_flush_fails_when_full_memory_drops_its_readings(monkeypatch):
    monkeypatch.setattr(raftberry_client, "MEMORY_BYTES_MAX", 1_000)
    with fake_node() as node, Writer(node.address) as writer, ThreadPoolExecutor() as thread:
        node.status = 503
        writer.write("door", open=1.0)
        flushed = thread.submit(writer.flush, 120)
        wait_for("the flush", lambda: writer._outbox.delivery._flush_until or None)
        for _ in range(200):
            writer.write("door", open=1.0)
        node.status = 204
        assert not flushed.result()


def test_readings_that_wait_for_the_clock_are_logged(monkeypatch, caplog):
    monkeypatch.setattr(raftberry_client, "CLOCK_SET_NS", 2**63)
    with fake_node() as node, Writer(node.address) as writer:
        writer.write("kitchen", temperature=1.0)
        wait_for("the warning", lambda: "clock is not set" in caplog.text or None)
        writer.close(0)


@pytest.mark.parametrize(
    ("ending", "status"),
    [
        ("in_child(lambda: write(make()))", 0),
        ("in_child(lambda: threading.Timer(0.05, write, [make()]).start())", 0),
        ("inherited = make(); in_child(lambda: write(inherited))", 0),
        ("signal(SIGHUP, SIG_DFL); write(make()); raise_signal(SIGHUP)", -signal.SIGHUP),
        ("signal(SIGHUP, SIG_IGN); write(make()); raise_signal(SIGHUP)", 0),
        ("write(writer := raftberry_client.Writer(node)); raise_signal(SIGTERM)", -signal.SIGTERM),
    ],
)
def test_a_child_process_and_a_hangup_lose_nothing(tmp_path, ending, status):
    with fake_node() as node:
        program = f"""if True:
            import multiprocessing, threading, raftberry_client
            from signal import *
            node = {node.address!r}
            make = lambda: raftberry_client.Writer(node, spool={str(tmp_path / "s")!r})
            write = lambda writer: [writer.write("door", open=n) for n in range(10)]
            in_child = lambda run: multiprocessing.get_context("fork").Process(target=run).start()
            {ending}
        """
        assert subprocess.run([sys.executable, "-c", program], cwd=PACKAGE, check=False).returncode == status
        with Writer(node.address, spool=tmp_path / "s") as writer:
            assert writer.flush(60)
        assert len(node.lines) == 10


@pytest.mark.parametrize("header", [b"", bytes(100)], ids=["whole", "damaged"])
def test_a_spool_without_checksums_is_sent(tmp_path, header):
    lines = {-1: b"held,sensor=s value=1i 5\n", 1: b'text,sensor=s value="%s" 5\n' % (b"x" * 500)}
    with sqlite3.connect(tmp_path / "s") as database:
        database.execute("CREATE TABLE readings (id INTEGER PRIMARY KEY AUTOINCREMENT, line BLOB NOT NULL)")
        database.executemany("INSERT INTO readings VALUES (?, ?)", lines.items())
    with (tmp_path / "s").open("r+b") as file:
        file.write(header)
    with fake_node() as node, Writer(node.address, spool=tmp_path / "s") as writer:
        assert writer.flush(60) == (not header)
    assert set(node.lines) == {line.decode().strip() for line in lines.values()}


def test_a_flush_fails_when_a_full_spool_drops_its_readings(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(raftberry_client, "SPOOL_BYTES_MAX", 1_000)
    monkeypatch.setattr(raftberry_client, "SPOOL_AFTER_S", 3_600)
    with (
        fake_node() as node,
        Writer(node.address, spool=tmp_path / "s") as writer,
        ThreadPoolExecutor() as thread,
    ):
        node.status = 503
        writer.write("door", open=0)
        wait_for("the outage", lambda: "1 reading waits" in caplog.text or None)
        for number in range(5_000):
            writer.write("door", open=number)
        flushed = thread.submit(writer.flush, 120)
        wait_for("the flush", lambda: writer._outbox.delivery._flush_until or None)
        writer._outbox.backlog.spool_all()
        node.status = 204
        assert not flushed.result()


def test_a_child_that_was_forked_while_its_parent_spooled_can_write(tmp_path):
    with fake_node() as node:
        program = f"""if True:
            import multiprocessing, raftberry_client
            raftberry_client.RESPONSE_TIMEOUT_S = 0
            writer = raftberry_client.Writer({node.address!r}, spool={str(tmp_path / "s")!r})
            def write():
                writer.write("door")
                raftberry_client.RESPONSE_TIMEOUT_S = 60
                writer.write("door", open=1)
            writer._outbox.backlog.spool._file._execute("BEGIN IMMEDIATE")
            multiprocessing.get_context("fork").Process(target=write).start()
            writer._outbox.backlog.spool._file._execute("COMMIT")
        """
        done = subprocess.run(
            [sys.executable, "-c", program], cwd=PACKAGE, check=True, capture_output=True, text=True
        )
        assert len(node.lines) == 1, done.stderr
        assert "without a spool" in done.stderr


def test_a_node_that_hangs_is_not_awaited_again_over_a_new_connection(monkeypatch):
    hanging = Mock(**{"getresponse.side_effect": TimeoutError("timed out")})
    node = raftberry_client.HttpNode("127.0.0.1", "")
    node.writing.kept = hanging
    monkeypatch.setattr(node.writing, "_connect", lambda: hanging)
    with pytest.raises(raftberry_client.Unreachable, match="timed out"):
        node.post(b"bar,sensor=pump value=1")
    assert hanging.request.call_count == 1


def test_a_port_without_tls_gets_no_token_and_the_error_names_the_way():
    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor() as pool:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        posted = pool.submit(raftberry_client.HttpNode(address, "rbt1_" + "B" * 64).post, b"t value=1")
        with server.accept()[0] as connection:
            assert b"rbt1_" not in connection.recv(1 << 16)
            connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            assert "http://HOST:PORT" in str(posted.exception())
