"""A connection to a real Mosquitto with TLS."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from appliance.intake.mqtt.broker import Broker
from appliance.intake.mqtt.connection import Connection
from tests.intake.mosquitto import Mosquitto
from tests.notices.test_http_post import make_certificate

pytestmark = pytest.mark.slow


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Broker]:
    authority, certificate = make_certificate(tmp_path, "127.0.0.1")
    mosquitto = Mosquitto(tmp_path, f"certfile {certificate}\nkeyfile {certificate}\n")
    mosquitto.start()
    yield Broker("127.0.0.1", mosquitto.port, is_encrypted=True, ca=str(authority))
    mosquitto.stop()


async def test_several_batches_arrive_over_tls(broker: Broker) -> None:
    connection = Connection(broker, "raftberry-test", ["home/#"])
    sent = [b"%d" % value for value in range(60)]
    received: list[bytes] = []
    async with asyncio.timeout(30):
        await connection.connected.wait()
        for payload in sent:
            connection.publish("home/count", payload, lambda _: None, is_retained=False)
        while len(received) < len(sent) and (batch := await connection.take()):
            received += [arrival.payload for arrival in batch]
            connection.acknowledge(batch)
    connection.close()
    assert received == sent


async def test_a_certificate_of_an_unknown_authority_is_refused(broker: Broker) -> None:
    connection = Connection(replace(broker, ca=""), "raftberry-test", ["home/#"])
    assert "certificate verify failed" in await asyncio.wait_for(connection.ended, 30)
