"""The subscriber with a broker that sends its whole queue at once: the messages that count twice after a failure."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator

import pytest

from appliance.mqtt.source.inbox import WAITING_MAX
from tests.memory_node import until
from tests.mqtt.mosquitto import Mosquitto
from tests.mqtt.source.test_subscriber import Leader, counts, has, last_count
from tests.system.cluster.proxy import Proxy

pytestmark = pytest.mark.slow

LINK = ("node", "broker")


@pytest.fixture
def link(broker: Mosquitto) -> Iterator[tuple[Proxy, int]]:
    """Yield a proxy, and the port at which it stands for the broker."""
    proxy = Proxy("127.0.0.1", random.Random(1), lambda _: LINK[0])
    yield proxy, int(proxy.listen(LINK[1], ("127.0.0.1", broker.port)).rpartition(":")[2])
    proxy.close()


async def queue_messages(broker: Mosquitto, node, count: int) -> None:
    leader = Leader(broker, node)
    await leader.connected()
    await leader.stop()
    await asyncio.to_thread(broker.publish_all, [("home/hall/count", str(value)) for value in range(count)])


async def test_at_most_20_messages_count_twice_when_the_leader_dies(
    start_node, broker: Mosquitto, link: tuple[Proxy, int]
) -> None:
    network, port = link

    first, second = await start_node(), await start_node()
    write, written = first.write, []

    def write_and_die(operation, **options):
        """Store the 100th reading and never answer. Acknowledgements that are under way get lost."""
        answer = write(operation, **options)
        written.append(operation.write_batch.count)
        if sum(written) < 100:
            return answer
        network.path(*LINK).is_blocked = True
        return asyncio.Future()

    first.write = write_and_die

    await queue_messages(broker, second, 400)
    network.path(*LINK).delay_s = 0.05
    leader = Leader(broker, first, port=port, keepalive_s=60)
    await until(lambda: network.path(*LINK).is_blocked)
    await leader.stop()
    successor = Leader(broker, second, keepalive_s=60)
    await until(lambda: last_count(second) == 399 and first.state.reading_count == sum(written))
    await successor.stop()
    stored = await counts(first) + await counts(second)
    assert set(stored) == set(range(400))
    assert 1 <= len(stored) - 400 <= 20


@pytest.mark.parametrize("count", [WAITING_MAX + 100, pytest.param(3_000, marks=pytest.mark.long)])
async def test_a_long_queue_counts_once_when_its_acknowledgements_are_lost(
    node, count, broker: Mosquitto, link: tuple[Proxy, int]
) -> None:
    network, port = link

    write = node.write

    def cut_off_and_write(operation, **options):
        network.path(*LINK).is_blocked = True
        node.write = write
        return write(operation, **options)

    node.write = cut_off_and_write

    await queue_messages(broker, node, count)
    leader = Leader(broker, node, port=port, keepalive_s=60)
    # Without a confirmation, the node goes on only while its inbox is full.
    await until(lambda: leader.subscriber.message_count >= count - WAITING_MAX)
    assert network.cut([LINK])
    network.mend()
    await asyncio.to_thread(broker.publish, "home/hall/end", "1")
    await until(lambda: has(node, "home/hall", "end"))
    await leader.stop()
    assert leader.subscriber.message_count > 2 * count - WAITING_MAX, "the broker has sent them again"
    assert await counts(node) == list(range(count))
