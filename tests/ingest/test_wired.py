"""Rounds of reads, the readings that wait for a majority, and the file that carries readings through a join."""

from __future__ import annotations

import asyncio
import io
import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec import Struct, field

from appliance.config.load import load
from appliance.errors import ConfigurationError, CorruptData, NoLeader, NotApplied
from appliance.ingest import named_rows
from appliance.ingest.left_out import REFUSED, LeftOut, Losses
from appliance.ingest.readings import Readings
from appliance.ingest.wired import carried, sampler
from appliance.ingest.wired.recorder import WiredRecorder
from appliance.ingest.wired.sampler import Sampler
from appliance.limits import WIRED_SENSORS_MAX
from appliance.node.runtime import Node
from appliance.replication.clocks.cluster_clock import TimeSource
from appliance.times.nanoseconds import SECOND_NS
from raftberry.v1 import reading_pb2
from tests.host.fake_sys import I2C, PROBE, FakeSys, w1_slave
from tests.ingest.spool.memory import memory_spool
from tests.memory_node import until
from tests.replication.harness import FakeClock

SENSOR = f"wired/{PROBE}"
RECORD = reading_pb2.Readings(
    sensor="wired/28-01", metric="temperature", time_unix_nano=[1, 2], value=[1.5, 2]
)
GOLDEN = bytes.fromhex(
    "5242574952454401330000007801e3e22ecf2c4a4dd137b2d0353014e22e49cd2d482d4a"
    "2c292d4a5512606480002628ad250061fcb0870a3800009da50a09"
)


@pytest.fixture
def fake(tmp_path: Path) -> FakeSys:
    return FakeSys(tmp_path / "sys")


def problems_of(one: Sampler) -> dict[str, str]:
    return {status.sensor: status.problem for status in one.statuses()}


async def test_a_probe_that_vanishes_is_shown_for_an_hour_and_may_return(fake: FakeSys) -> None:
    clock = FakeClock()
    one = Sampler(fake.root, clock, clock.wall_ns)
    fake.probe(w1_slave(20))
    assert await one.sample("pi-1") == [((SENSOR, "temperature"), clock.wall_ns(), 20.0)]
    link = fake.root / "bus/w1/devices" / PROBE
    link.rename(fake.root / "away")
    assert await one.sample("pi-1") == []
    assert problems_of(one) == {SENSOR: "it is gone: check its wires"}
    (fake.root / "away").rename(link)
    assert len(await one.sample("pi-1")) == 1
    assert problems_of(one) == {SENSOR: ""}
    fake.unplug()
    clock.now_ns += 3_600 * SECOND_NS
    await one.sample("pi-1")
    assert one.statuses() == ()


async def test_a_read_that_hangs_is_not_begun_again_and_the_others_go_on(fake: FakeSys) -> None:
    clock = FakeClock()
    one = Sampler(fake.root, clock, clock.wall_ns, read_s_max=0.01)
    file = fake.probe("")
    file.unlink()
    os.mkfifo(file)
    assert await one.sample("pi-1") == []
    one._read_s_max = 600
    fake.bme280()
    assert len(await one.sample("pi-1")) == 3
    assert problems_of(one) == {SENSOR: sampler.HANGS, "wired/pi-1/bme280-1-76": ""}
    await asyncio.to_thread(file.write_text, w1_slave(5))
    fake.probe(w1_slave(6))
    while not (rows := [row for row in await one.sample("pi-1") if row[0][0] == SENSOR]):
        pass
    assert [value for _, _, value in rows] == [6.0], "the late value has no known time"


async def test_values_are_shown_but_not_stored_while_the_clock_is_not_set(fake: FakeSys) -> None:
    def unset() -> int:
        raise NotApplied("not set")

    fake.probe(w1_slave(20))
    one = Sampler(fake.root, FakeClock(), unset)
    assert await one.sample("pi-1") == []
    assert [(status.values, status.problem) for status in one.statuses()] == [
        ({"temperature": 20.0}, sampler.NO_CLOCK)
    ]


async def test_sensors_beyond_the_limit_are_named_in_the_status(fake: FakeSys) -> None:
    one = WiredRecorder(fake.root, 0, lambda: "pi-1", FakeClock(), memory_spool(FakeClock()))
    for number in range(WIRED_SENSORS_MAX):
        fake.probe(w1_slave(20), f"28-{number:012x}")
    await one.sample()
    assert one.problems() == []
    fake.bme280()
    await one.sample()
    assert [problem.text for problem in one.problems()] == [
        "1 wired sensors are not read: a node reads at most 64"
    ]


class Cluster(Struct, dict=True):
    """A stand-in for the Appender. The test answers each write: with an error, or with None if it is stored."""

    stored: list[object] = field(default_factory=list)
    losses: Losses = field(default_factory=Losses)
    answers: asyncio.Queue[Exception | None] = field(default_factory=asyncio.Queue)
    asked_count: int = 0

    async def append(self, readings: Readings, _known: object) -> None:
        self.asked_count += 1
        if error := await self.answers.get():
            raise error
        self.stored += [value for _, _, value in readings.rows()]


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    made = Cluster()
    monkeypatch.setattr(named_rows, "Appender", lambda *_, **__: made)
    monkeypatch.setattr(named_rows, "RETRY_S", 0)
    return made


def node() -> Node:
    lists: dict[str, Any] = {"other_fields": [], "other_problems": []}
    clock = SimpleNamespace(wall_ns=FakeClock().wall_ns, source=TimeSource.OWN_CLOCK)
    return cast(Node, SimpleNamespace(wall_ns=clock.wall_ns, cluster_clock=clock, **lists))


async def test_readings_wait_in_the_spool_and_an_overflow_is_told(
    fake: FakeSys, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    clock = FakeClock()
    spool = memory_spool(clock, bytes_max=200)
    one = WiredRecorder(fake.root, 0, lambda: "pi-1", clock, spool)
    left_out = LeftOut()
    async with one.storing(node(), left_out, tmp_path):
        for value in (1, 2, 3, 4):
            fake.probe(w1_slave(value))
            await one.sample()
    assert [reading.number for record in spool.oldest() for reading in record.readings] == [1, 2, 3]
    assert left_out.counts == {("wired", "overflow"): 1}
    assert "wired.overflow=1" in caplog.text
    (problem,) = (each.text for each in one.problems())
    assert problem.startswith("1 wired readings were not stored: the holding file is full")
    clock.now_ns += 86_400 * SECOND_NS
    assert one.problems() == []


async def test_the_carried_file_stays_until_all_of_it_is_stored(cluster: Cluster, tmp_path: Path) -> None:
    file = carried.path_of(tmp_path, 7)
    file.write_bytes(GOLDEN + carried.encode(RECORD))
    one = WiredRecorder(tmp_path, 0, lambda: "pi-1", FakeClock(), memory_spool(FakeClock()))
    cluster.answers.put_nowait(None)
    async with one.storing(node(), LeftOut(), tmp_path):
        await until(lambda: cluster.asked_count == 2)
    assert file.exists()
    for answer in (None, NoLeader("no majority"), None):
        cluster.answers.put_nowait(answer)
    async with one.storing(node(), LeftOut(), tmp_path):
        await until(lambda: not file.exists())
    assert cluster.stored == [1.5, 2] * 3


async def test_a_carried_file_stays_if_the_cluster_refuses_some_of_it(cluster, tmp_path):
    file = carried.path_of(tmp_path, 7)
    file.write_bytes(GOLDEN)
    one = WiredRecorder(tmp_path, 0, lambda: "pi-1", FakeClock(), memory_spool(FakeClock()))
    cluster.losses.add(REFUSED, 1, "the cluster has 50000 series")
    cluster.answers.put_nowait(None)
    async with one.storing(node(), LeftOut(), tmp_path):
        await until(one.problems)
    assert [problem.text for problem in one.problems()] == [
        "only 1 wired readings from before the join were stored: the cluster has 50000 series; "
        f"{file} keeps all, and each start of this node tries again"
    ]
    assert file.exists()


async def test_a_damaged_carried_file_is_kept_and_named(cluster: Cluster, tmp_path: Path) -> None:
    file = carried.path_of(tmp_path, 7)
    file.write_bytes(GOLDEN + b"\x05")
    one = WiredRecorder(tmp_path, 0, lambda: "pi-1", FakeClock(), memory_spool(FakeClock()))
    cluster.answers.put_nowait(None)
    async with one.storing(node(), LeftOut(), tmp_path):
        await until(one.problems)
    assert one.problems()[0].text.startswith(
        f"only 2 wired readings from before the join were stored: {file}"
    )
    assert file.exists()


def test_the_carried_file_has_golden_bytes_and_a_cut_or_a_flipped_bit_is_noticed() -> None:
    assert list(carried.records(io.BytesIO(GOLDEN))) == [RECORD]
    assert list(carried.records(io.BytesIO(carried.MAGIC + carried.encode(RECORD)))) == [RECORD]
    flipped = GOLDEN[:30] + bytes([GOLDEN[30] ^ 1]) + GOLDEN[31:]
    for damaged in (flipped, *(GOLDEN[:size] for size in range(len(GOLDEN)) if size != len(carried.MAGIC))):
        with pytest.raises(CorruptData):
            list(carried.records(io.BytesIO(damaged)))


@pytest.mark.parametrize(("text", "every_ns"), [("0", 0), ('"0"', 0), ('"0s"', 0), ('"1s"', SECOND_NS)])
def test_every_may_be_zero_or_a_second(tmp_path: Path, text: str, every_ns: int) -> None:
    (tmp_path / "c.toml").write_text(f"[wired]\nevery = {text}\n")
    assert load(path=tmp_path / "c.toml", environment={}, flags={}).wired.every_ns == every_ns


@pytest.mark.parametrize(("key", "text"), [("every", "999ms"), ("every", "30"), ("sys", "sys")])
def test_a_wrong_option_is_refused(tmp_path: Path, key: str, text: str) -> None:
    with pytest.raises(ConfigurationError, match=f"wired.{key}"):
        load(path=None, environment={}, flags={f"wired.{key}": text}, directory=tmp_path)


async def test_the_status_names_the_chips_and_channels_that_are_skipped(fake: FakeSys) -> None:
    fake.iio(f"{I2C}/1-0048", "ads1015", in_voltage0_raw=5, in_voltage0_scale=2, in_voltage1_raw=5)
    fake.iio(f"{I2C}/1-0076", "bme680", in_temp_input=20_000, in_temp_raw=7, in_resistance_input=90_000)
    fake.hwmon(f"{I2C}/1-004c", "tmp421", temp1_input=19_000, temp2_input=40_000, temp2_fault=0)
    fake.probe("", "26-000001b2c3d4")
    fake.probe("", "00-800000000000")
    clock = FakeClock()
    one = Sampler(fake.root, clock, clock.wall_ns)
    assert len(await one.sample("pi-1")) == 2
    assert [(status.chip, status.skipped, status.problem) for status in one.statuses()] == [
        ("Family 26", (), sampler.NOT_READ),
        ("ADS1015", ("voltage0", "voltage1"), sampler.NOT_READ),
        ("BME680", ("resistance",), ""),
        ("TMP421", ("temp2",), ""),
    ]


async def test_a_co2_chip_gets_the_time_to_measure_each_channel(fake: FakeSys) -> None:
    fake.iio(f"{I2C}/1-0062", "scd41", in_concentration_co2_raw=812, in_temp_input=20_000)
    clock = FakeClock()
    rows = await Sampler(fake.root, clock, clock.wall_ns, read_s_max=0).sample("pi-1")
    assert {metric: value for (_, metric), _, value in rows} == {"co2": 812, "temperature": 20}
