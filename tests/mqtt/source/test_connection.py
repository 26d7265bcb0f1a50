"""A connection to a real Mosquitto with TLS."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import tracemalloc
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from paho.mqtt import publish

from appliance.limits import BROKER_PACKET_BYTES_MAX
from appliance.mqtt.message import Publication
from appliance.mqtt.source.connection import SourceConnection
from appliance.util.mqtt_address import BrokerAddress
from tests.alarms.notify.certificates import make_certificate
from tests.mqtt.mosquitto import Mosquitto

pytestmark = pytest.mark.slow


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[BrokerAddress]:
    authority, certificate = make_certificate(tmp_path, "127.0.0.1")
    mosquitto = Mosquitto(tmp_path, f"certfile {certificate}\nkeyfile {certificate}\n")
    mosquitto.start()
    yield BrokerAddress("127.0.0.1", mosquitto.port, is_encrypted=True, ca=str(authority))
    mosquitto.stop()


async def test_several_batches_arrive_over_tls(broker: BrokerAddress) -> None:
    connection = SourceConnection(broker, "raftberry-test", ["home/#"])
    sent = [b"%d" % value for value in range(60)]
    received: list[bytes] = []
    async with asyncio.timeout(30):
        await connection.connected.wait()
        assert not any(
            await asyncio.gather(*(connection.publish(Publication("home/count", each)) for each in sent))
        )
        while len(received) < len(sent) and (batch := await connection.take()):
            received += [arrival.payload for arrival in batch]
            connection.acknowledge(batch)
    connection.close()
    assert received == sent


async def test_a_certificate_of_an_unknown_authority_is_refused(broker: BrokerAddress) -> None:
    connection = SourceConnection(replace(broker, ca=""), "raftberry-test", ["home/#"])
    assert "certificate verify failed" in await asyncio.wait_for(connection.ended, 30)


async def test_a_huge_packet_is_not_held_in_memory(broker: BrokerAddress) -> None:
    connection = SourceConnection(broker, "raftberry-test", ["home/#"])
    await asyncio.wait_for(connection.connected.wait(), 30)
    # Another process sends it, so that its memory does not count here.
    sender = (
        "from paho.mqtt.publish import multiple;"
        "multiple([('home/huge', bytes(20 << 20), 1), ('home/next', b'7', 1)],"
        f"hostname='127.0.0.1', port={broker.port}, tls={{'ca_certs': {broker.ca!r}}})"
    )
    tracemalloc.start()
    try:
        await asyncio.to_thread(subprocess.run, [sys.executable, "-c", sender], check=True, timeout=60)
        received = []
        while len(received) < 2 and (batch := await connection.take()):
            received += [(arrival.topic, len(arrival.payload)) for arrival in batch]
            connection.acknowledge(batch)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
        connection.close()
    assert received == [("home/huge", BROKER_PACKET_BYTES_MAX + 1), ("home/next", 1)]
    assert peak_bytes < 4 << 20


async def test_messages_that_are_under_way_arrive_after_receiving_stops(broker: BrokerAddress) -> None:
    connection = SourceConnection(broker, "raftberry-test", ["home/#"])
    await asyncio.wait_for(connection.connected.wait(), 30)
    sent = [("home/count", b"%d" % value, 0) for value in range(1_200)]
    # The acknowledgement of the last message shows that the broker has all.
    await asyncio.to_thread(
        publish.multiple, [*sent, ("end", b"", 1)], "127.0.0.1", broker.port, tls={"ca_certs": broker.ca}
    )
    connection.stop_receiving()
    received = []
    while batch := await connection.take():
        received += [(arrival.topic, arrival.payload, arrival.qos) for arrival in batch]
        connection.acknowledge(batch)
    assert received == sent
