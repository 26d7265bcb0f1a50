from contextlib import AsyncExitStack

import pytest

from tests.mqtt.mosquitto import Mosquitto
from tests.mqtt.recording import House, ticking_node


@pytest.fixture
async def start_node():
    """Yield a function that starts a node for this test, with the options of `memory_node`."""
    async with AsyncExitStack() as stack:
        yield lambda **options: stack.enter_async_context(ticking_node(**options))


@pytest.fixture
async def node(start_node):
    return await start_node()


@pytest.fixture
async def house(node):
    return House(node)


@pytest.fixture
def broker(tmp_path):
    mosquitto = Mosquitto(tmp_path)
    mosquitto.start()
    yield mosquitto
    mosquitto.stop()
