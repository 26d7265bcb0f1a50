"""The programs of docs/write/plant.md, against a Modbus server and an OPC UA server."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path

import asyncua
import pytest
from asyncua import ua
from pymodbus.server import ModbusTcpServer
from pymodbus.simulator import DataType, SimData, SimDevice

from tests.process.support.client import values_of
from tests.process.support.nodes import HOST, THIS_TREE, Command, Node, free_address, free_port, wait_for
from tests.process.support.sensor_programs import PROGRAMS


def settings_for(node: Node, folder: Path) -> dict[str, str]:
    return {"RAFTBERRY_ENDPOINTS": node.client_address, "STATE_DIRECTORY": str(folder)}


@contextmanager
def running(node: Node, folder: Path, name: str, *words: str) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, str(PROGRAMS / name), *words]
    environment = THIS_TREE.environment | settings_for(node, folder)
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as program:
        try:
            yield program
        finally:
            program.kill()


async def wait_values(node: Node, sensor: str, metric: str, *, count: int = 1) -> list[float]:
    def found() -> list[float] | None:
        values = list(values_of(node, sensor, metric))
        return values if len(values) >= count else None

    return await asyncio.to_thread(wait_for, f"readings of {metric}", found)


@pytest.fixture
async def meter_port() -> AsyncIterator[int]:
    port = free_port()
    values = {0: 230.0, 12: 460.0, 342: 12.5}
    registers = [
        SimData(address, values=value, datatype=DataType.FLOAT32) for address, value in values.items()
    ]
    server = ModbusTcpServer(SimDevice(1, registers), address=(HOST, port))
    await server.serve_forever(background=True)
    yield port
    await server.shutdown()


async def test_a_second_poller_goes_on_and_a_value_is_derived(
    node: Node, tmp_path: Path, meter_port: int
) -> None:
    words = ("kv", "lock", "plant/meter", "--ttl", "1h", "--", sys.executable, str(PROGRAMS / "meter.py"))
    words += (HOST, str(meter_port))
    settings = settings_for(node, tmp_path)
    with running(node, tmp_path, "derived.py"), Command(*words, settings=settings) as first:
        assert set(await wait_values(node, "meter", "active_current")) == {2.0}
        with Command(*words, settings=settings) as second:
            first.process.send_signal(signal.SIGTERM)
            await asyncio.to_thread(first.wait, status=128 + signal.SIGTERM)
            count = len(await wait_values(node, "meter", "energy"))
            assert set(await wait_values(node, "meter", "energy", count=count + 2)) == {12.5}
            second.process.send_signal(signal.SIGTERM)
            await asyncio.to_thread(second.wait, status=128 + signal.SIGTERM)


async def test_the_subscriber_writes_good_values_and_ends_with_its_plc(node: Node, tmp_path: Path) -> None:
    server, url = asyncua.Server(), f"opc.tcp://{free_address()}"
    await server.init()
    server.set_endpoint(url)
    server.set_security_policy([ua.SecurityPolicyType.NoSecurity])
    await server.register_namespace("plant")
    temperature = await server.nodes.objects.add_variable_with_id(
        ua.NodeId("Temperature", 2), ua.QualifiedName("Temperature", 2), ua.Variant.from_python(70.0)
    )
    await server.nodes.objects.add_variable_with_id(
        ua.NodeId("Running", 2), ua.QualifiedName("Running", 2), ua.Variant.from_python(True)
    )
    await server.start()
    with running(node, tmp_path, "plc.py", url) as program:
        try:
            assert await wait_values(node, "mixer", "running") == [1.0]
            doubtful = ua.StatusCode(ua.StatusCodes.UncertainSensorNotAccurate)
            await temperature.write_data_value(ua.DataValue(ua.Variant.from_python(999.0), doubtful))
            await temperature.write_value(71.5)
            assert await wait_values(node, "mixer", "temperature", count=2) == [70.0, 71.5]
        finally:
            await server.stop()
        assert await asyncio.to_thread(program.wait) == 1


def test_a_batch_is_listed_with_the_readings_between_its_marks(node: Node, tmp_path: Path) -> None:
    for words, power in ((["B-17"], "460"), ([], "900"), (["B-18"], "100")):
        with running(node, tmp_path, "batch.py", *words) as program:
            printed, _ = program.communicate()
            assert program.returncode == os.EX_OK
        node.command("write", "meter", "power", power)
    assert printed.startswith("B-17 began at ")
    assert printed.endswith(", and drew up to 460 W\n")
