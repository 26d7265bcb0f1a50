"""What happens to the plant, step by step, and what must hold afterwards."""

from __future__ import annotations

import json
import logging
import statistics
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from itertools import groupby
from pathlib import Path
from typing import Final

import numpy as np

from appliance.times.nanoseconds import HOUR_NS, SECOND_NS
from appliance.times.text import format_time
from appliance.util.batched import batched
from benchmarks.harness.slow_board import slowed
from raftberry.v1 import cluster_pb2
from raftberry_grpc import Client
from tests.process.support.nodes import Node, wait_for
from tests.system.plant import machines
from tests.system.plant.machines import command, host_of
from tests.system.plant.signals import (
    FAST_NS,
    PATIENCE_S,
    SLOW_NS,
    Signal,
    devices,
    presses,
    read_all,
    write_all,
    write_request,
)
from tests.system.plant.users import Readers, Repeated, Sensor

MEMORY_MB_MAX: Final = 300
READING_BYTES: Final = 4
"""About what a reading of the plant takes in the store."""

FAST_REQUEST_NS: Final = 40 * SECOND_NS
SLOW_REQUEST_NS: Final = 36 * SLOW_NS
"""The spans of the history's requests. A slow one has 5,000 series, and so 180,000 readings."""


def run_plant(folder: Path, *, hours: int, device_count: int, slowdown: int) -> list[str]:
    """Play the story, print each step's time and memory, and return what failed."""
    began_s = time.monotonic()
    plant = Plant(folder, hours, device_count, slowdown)
    try:
        plant.play()
    except Exception as error:  # noqa: BLE001 - the failures so far are reported too
        plant.failures.append(f"{error!r}; the logs are in {folder}")
    finally:
        # The sensors would otherwise complain of the nodes' end.
        logging.disable()
        for node in plant.nodes:
            node.kill()
        plant.cpu_limits.close()
    print(f"{(time.monotonic() - began_s) / 60:.1f} minutes in all")
    return plant.failures


class Plant:
    def __init__(self, folder: Path, hours: int, device_count: int, slowdown: int) -> None:
        self.cpu_limits = ExitStack()
        self._slowdown = slowdown
        self.failures: list[str] = []
        self._folder = folder
        self._end_ns = time.time_ns()
        self._start_ns = self._end_ns - hours * HOUR_NS
        self._keep_ns = hours * HOUR_NS * 15 // 16
        self._fast = presses("press", 5)
        self._late = self._fast[-4:]
        """The series of the sensor that has been cut off for an hour."""

        self._slow = devices(device_count)
        count = hours * HOUR_NS * (len(self._fast) / FAST_NS + len(self._slow) / SLOW_NS)
        # Room for the store and a snapshot, the journal and storage.disk_free_min, and little more.
        disk_bytes = int(2.2 * READING_BYTES * count) + (600 << 20)
        self.nodes = machines.make_nodes(folder, disk_bytes, is_slowed=slowdown > 1)
        self._memory = machines.MemoryWatch(self.nodes)
        self._written: dict[Signal, range] = {}
        """The span of time that was written of each series."""

        print(f"{count / 1e6:.0f} million readings, disks of {disk_bytes / 1e9:.1f} GB")
        print(f"{'':44}{'seconds':>8}  MB of anonymous memory at most", flush=True)

    @contextmanager
    def _step(self, name: str) -> Iterator[None]:
        began_s = time.monotonic()
        try:
            yield
        finally:
            peaks_mb = self._memory.take_peaks_mb()
            print(
                f"{name:44}{time.monotonic() - began_s:8.0f}",
                *(f"{mb:5}" for mb in peaks_mb.values()),
                flush=True,
            )
            self.failures += [
                f"{node} had {mb} MB: {name}" for node, mb in peaks_mb.items() if mb > MEMORY_MB_MAX
            ]

    def play(self) -> None:
        first, second, third = self.nodes
        with self._step("one node takes the history"):
            first.serve()
            write_all(first.channel, self._history())
        with self._step("two nodes join"):
            machines.join(first, [second, third])
        machines.limit_links(self.nodes)
        for node in self.nodes:
            self._slow_down(node)
        leader = next(node for node in self.nodes if node.wait_status().role == cluster_pb2.ROLE_LEADER)
        follower, absent = (node for node in self.nodes if node is not leader)
        term = leader.wait_status().term

        self._work(leader, follower, absent)

        with self._step("the nodes compare their states"):
            command(leader, "verify")
        with self._step("all is read from the node that was away"):
            self._check_readings(absent)
            self._check_roll_ups(absent)
        if elections := max(node.wait_status().term for node in self.nodes) - term:
            self.failures.append(f"{elections} elections")
        for node in self.nodes:
            codes = {problem.code for problem in node.wait_status().problems}
            if codes := codes & {
                "job_failed",
                "no_space",
                "roll_up_refused",
                "snapshot_failed",
                "states_differ",
            }:
                self.failures.append(f"{node.name} reports {codes}: {node.problems()}")
        print(f"the store has {leader.wait_status().store_size_bytes / 1e6:.0f} MB")

    def _slow_down(self, node: Node) -> None:
        if self._slowdown > 1:
            self.cpu_limits.enter_context(slowed(node, self._slowdown))

    def _history(self) -> Iterator[bytes]:
        """Yield the requests of the history in order of time, the fast series between the slow ones."""
        late_from_ns = self._end_ns - HOUR_NS
        for start_ns in range(self._start_ns, self._end_ns, SLOW_REQUEST_NS):
            end_ns = min(start_ns + SLOW_REQUEST_NS, self._end_ns)
            for some in batched(self._slow, 5_000):
                yield write_request(some, start_ns, end_ns)
            for begin_ns in range(start_ns, end_ns, FAST_REQUEST_NS):
                signals = [one for one in self._fast if begin_ns < late_from_ns or one not in self._late]
                yield write_request(signals, begin_ns, begin_ns + FAST_REQUEST_NS)

    def _work(self, leader: Node, follower: Node, absent: Node) -> None:
        """Let sensors and readers work, while policies begin, a node leaves and returns, and a backup is taken."""
        token = leader.token("plant", "--write", "*", "--read", "*")
        hosts = [host_of(node) for node in (absent, follower, leader)]
        groups = [*batched(self._fast[:-4], 4), self._slow]
        sensors = [
            Sensor(hosts[number % 3 :] + hosts[: number % 3], token, own, self._end_ns)
            for number, own in enumerate(groups)
        ]
        with self._step("sensors and readers begin"):
            command(leader, "alarm", "set", "overload", "press*/force", "--above", "0")
            command(leader, "alarm", "set", "hot", "unit*/m0", "--above", "60000", "--for", "5m")
            command(leader, "alarm", "set", "silent", "unit*/m1", "--silent", "30m")
            users = [Repeated(f"the sensor {one.signals[0].sensor}", one.write_due, 0.2) for one in sensors]
            authority_pem = command(leader, "token", "ca")
            readers = Readers(host_of(leader), token, authority_pem, self._fast, self._start_ns).begin()
            # All of the history would take longer than the rest of the check.
            since = format_time(self._end_ns - HOUR_NS // 6)
            command(leader, "auto-forward", "on", machines.start_receiver(), "--from", since)
            keep = f"--keep={self._keep_ns // SECOND_NS}s"
            command(leader, "policy", "set", "press*/*", keep, "--rollup=1m", "--yes")
            command(leader, "policy", "set", "unit*/m0", keep, "--rollup=1h", "--yes")
            command(leader, "policy", "set", "unit*/*", keep, "--yes")
        with self._step("a node is away, and a file is imported"):
            absent.kill()
            self._import_past_the_journal(leader)
            for node in (leader, follower):
                node.checkpoint()
        with self._step("it returns, beside a backlog and a backup"):
            absent.start()
            self._slow_down(absent)
            sensors.append(late := Sensor(hosts[1:], token, self._late, self._end_ns - HOUR_NS))
            users.append(Repeated("the sensor with a backlog", late.write_due, 0.2))
            command(follower, "backup", backup := self._folder / "backup")
            backup.unlink()
            self._wait_caught_up(absent, leader)
            if (count := absent.log.rpartition("--- start")[2].count(" installed ")) != 1:
                self.failures.append(f"{absent.name} needed {count} snapshots instead of one")
        with self._step("retention and roll-ups reach all series"):
            self._wait_for_retention(leader)
        with self._step("all stop, and a checkpoint is written"):
            self._stop([*users, *readers], readers)
            for sensor in sensors:
                sensor.close()
                self._written |= dict.fromkeys(sensor.signals, range(self._start_ns, sensor.until_ns))
            self._wait_caught_up(absent, leader)
            for node in self.nodes:
                node.checkpoint()
            assert "overload" in command(leader, "alarm", "history"), "the alarm has not fired"
        with self._step("the receiver gets the rest"):
            self._wait_for_receiver(leader)

    def _wait_for_receiver(self, leader: Node) -> None:
        def status_when_done() -> dict[str, object] | None:
            time.sleep(5)
            status = json.loads(command(leader, "auto-forward", "-o", "jsonl"))
            return status if status["state"] == "up to date" else None

        if lost := wait_for("the receiver", status_when_done, timeout_s=PATIENCE_S)["lost"]:
            self.failures.append(f"{lost} readings were dropped before they were forwarded")

    def _import_past_the_journal(self, leader: Node) -> None:
        """Write the history of further machines, until the log no longer reaches back to the node that is away."""
        signals = presses("old", 5)
        length_ns = int(1.5 * machines.JOURNAL_BYTES / READING_BYTES / len(signals)) * FAST_NS
        begins_ns = range(self._start_ns, self._start_ns + length_ns, FAST_REQUEST_NS)
        write_all(leader.channel, (write_request(signals, one, one + FAST_REQUEST_NS) for one in begins_ns))
        self._written |= dict.fromkeys(signals, range(self._start_ns, begins_ns[-1] + FAST_REQUEST_NS))

    def _wait_caught_up(self, node: Node, leader: Node) -> None:
        index = leader.wait_status().commit_index
        node.wait_status("catch up", lambda status: status.applied_index >= index, timeout_s=PATIENCE_S)

    def _wait_for_retention(self, leader: Node) -> None:
        dropped_ns = self._start_ns + (self._end_ns - self._keep_ns - self._start_ns) // 2
        with Client(leader.socket, spool=None) as client:

            def is_dropped(signal: Signal) -> bool:
                time.sleep(1)
                return not list(client.query(signal.sensor, signal.metric, end=dropped_ns, limit=1))

            for signal in (self._fast[0], self._fast[-1], self._slow[-10], self._slow[-1]):
                wait_for(
                    f"a drop of {signal}", lambda signal=signal: is_dropped(signal), timeout_s=PATIENCE_S
                )

    def _stop(self, users: Sequence[Repeated], timed: Sequence[Repeated]) -> None:
        for user in users:
            user.stop()
            if user.errors:
                self.failures.append(f"{user.name}: {len(user.errors)} errors, the first: {user.errors[0]}")
        for user in timed:
            median_s, max_s = statistics.median(user.durations_s), max(user.durations_s)
            print(
                f"  {user.name}: {len(user.durations_s)} times, {median_s:.2f} s in the median, {max_s:.2f} s at most"
            )
            if max_s > user.stall_s:
                self.failures.append(f"{user.name} stalled for {max_s:.0f} s")

    def _check_readings(self, node: Node) -> None:
        """Compare every stored reading with its signal. Only those that a policy no longer keeps may be missing."""
        unseen = {(signal.sensor, signal.metric): signal for signal in self._written}
        count = 0
        for sensor, metric in (*(("*", one.metric) for one in self._fast[:4]), ("unit*", "m?")):
            for names, pieces in groupby(read_all(node.channel, sensor, metric), lambda piece: piece[0]):
                count += self._check_series(unseen.pop(names), (piece[1:] for piece in pieces))
        assert not unseen, f"{len(unseen)} series are missing, such as {next(iter(unseen))}"
        print(f"  {count:,} readings are exact")

    def _check_series(self, signal: Signal, pieces: Iterator[tuple[np.ndarray, np.ndarray]]) -> int:
        span = self._written[signal]
        has_policy = not signal.sensor.startswith("old")
        begin = end = None
        for times, values in pieces:
            if end is None:
                begin = end = int(times[0]) // signal.period_ns
            expected_times, expected_values = signal.readings(end, end + len(times))
            assert np.array_equal(times, expected_times), f"{signal} has other times from {times[0]} on"
            assert np.array_equal(values, expected_values), f"{signal} has other values from {times[0]} on"
            end += len(times)
        assert end == signal.number_at(span.stop), f"{signal} ends with reading {end}"
        kept_ns = time.time_ns() - self._keep_ns if has_policy else span.start
        assert signal.number_at(span.start) <= begin <= signal.number_at(kept_ns), (
            f"{signal} begins with {begin}"
        )
        return end - begin

    def _check_roll_ups(self, node: Node) -> None:
        """Compare the maxima of each series' whole windows with its signal, also those whose readings were dropped."""
        for sensor, width, width_ns in (("press*", "1m", SLOW_NS), ("unit*", "1h", HOUR_NS)):
            signals: Mapping[tuple[str, str], Signal] = {
                (one.sensor, f"{one.metric}@{width}.max"): one
                for one in (self._fast if width == "1m" else self._slow[::10])
            }
            # The windows that the history has whole, without the hour of the backlog.
            windows = range(-(-self._start_ns // width_ns), (self._end_ns - HOUR_NS) // width_ns)
            unseen = set(signals) if windows else set()
            for names, pieces in groupby(
                read_all(node.channel, sensor, f"*@{width}.max"), lambda piece: piece[0]
            ):
                stored = {
                    time_ns: value
                    for _, times, values in pieces
                    for time_ns, value in zip(times.tolist(), values.tolist(), strict=True)
                }
                signal = signals[names]
                _, values = signal.readings(
                    *(
                        signal.number_at(one * width_ns)
                        for one in (windows.start, max(windows.start, windows.stop))
                    )
                )
                maxima = values.reshape(-1, width_ns // signal.period_ns).max(axis=1).tolist()
                assert [stored.get(one * width_ns) for one in windows] == maxima, (
                    f"the roll-up {names} is wrong"
                )
                unseen.discard(names)
            assert not unseen, f"{len(unseen)} roll-ups are missing, such as {next(iter(unseen))}"
