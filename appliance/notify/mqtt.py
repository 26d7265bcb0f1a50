"""Messages about alarms at an MQTT broker: one topic for each alarm, which says whether it rings.

The broker keeps the last message of each alarm, for clients that connect later. Loop thread only.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, replace
from typing import Any, Final, Protocol

from appliance.node.alarms.interfaces import Delivery, Message, Verdict
from appliance.notify.requests import is_ringing, plain_json
from appliance.state.alarms.rules import Target
from appliance.state.alarms.urls import MQTT_PREFIX

log = logging.getLogger(__name__)

TIMEOUT_S: Final = 10.0
_FORBIDDEN: Final = str.maketrans({"%": "%25", "+": "%2B", "#": "%23"})
"""The characters that MQTT forbids in a message's topic: + and #. Names of alarms may contain them."""

_TASKS: Final[set[asyncio.Task[None]]] = set()
"""The running requests. The loop holds its tasks only weakly, and a sender may be made for one request."""


class Connection(Protocol):
    """A connection to the broker that begins when it is made. ended: why it ended, or why there was none."""

    connected: asyncio.Event
    ended: asyncio.Future[str]

    def publish(
        self, topic: str, payload: bytes, done: Callable[[str], None], *, is_retained: bool
    ) -> None: ...

    def close(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Publication:
    topic: str
    payload: bytes
    is_retained: bool


class MqttSender:
    """Publishes alarms at the broker.

    `connect` makes a connection for one request. `ringing` gives the names of the ringing alarms that were
    announced.
    """

    def __init__(
        self,
        connect: Callable[[], Connection],
        ringing: Callable[[], Collection[str]],
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        self._connect = connect
        self._ringing = ringing
        self._timeout_s = timeout_s

    def send(self, message: Message, may_send: Callable[[], bool], done: Callable[[Delivery], None]) -> None:
        task = asyncio.get_running_loop().create_task(self._send(message, may_send, done))
        _TASKS.add(task)
        task.add_done_callback(_TASKS.discard)

    async def _send(
        self, message: Message, may_send: Callable[[], bool], done: Callable[[Delivery], None]
    ) -> None:
        try:
            async with asyncio.timeout(self._timeout_s):
                delivery = await self._deliver(message, may_send)
        except TimeoutError:
            delivery = Delivery(Verdict.FAILED, f"the broker does not answer within {self._timeout_s:g} s")
        except Exception as error:
            log.exception("message to %s", message.target.name)
            delivery = Delivery(Verdict.FAILED, f"internal error: {type(error).__name__}")
        done(delivery)

    async def _deliver(self, message: Message, may_send: Callable[[], bool]) -> Delivery:
        connection = self._connect()
        try:
            if failure := await _failure_to_connect(connection):
                return Delivery(Verdict.FAILED, failure)
            if not may_send():
                return Delivery(Verdict.WITHHELD)
            for publication in publications_of(message, self._ringing()):
                if failure := await _failure_to_publish(connection, publication):
                    return Delivery(Verdict.FAILED, failure)
            return Delivery(Verdict.SENT)
        finally:
            connection.close()


def publications_of(message: Message, ringing: Collection[str]) -> Iterator[Publication]:
    """Yield the messages to publish: a note at the target's topic, and each alarm with its events at a subtopic.

    An alarm of several series rings until the last of them is over, so its events alone do not show its state.
    """
    topic = topic_of(message.target)
    if not message.events:
        yield Publication(topic, plain_json(message, is_ringing(message)).content, is_retained=False)
    pairs = list(zip(message.events, message.ages_ns, strict=True))
    for name in dict.fromkeys(event.rule.name for event in message.events):
        events, ages_ns = zip(*(pair for pair in pairs if pair[0].rule.name == name), strict=True)
        own = replace(message, events=events, ages_ns=ages_ns)
        payload = plain_json(own, name in ringing).content
        yield Publication(f"{topic}/{name.translate(_FORBIDDEN)}", payload, is_retained=True)


def topic_of(target: Target) -> str:
    return target.url.removeprefix(MQTT_PREFIX)


async def _failure_to_connect(connection: Connection) -> str:
    connected = asyncio.ensure_future(connection.connected.wait())
    either: tuple[asyncio.Future[Any], ...] = (connected, connection.ended)
    try:
        await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
    finally:
        connected.cancel()
    return connection.ended.result() if connection.ended.done() else ""


async def _failure_to_publish(connection: Connection, publication: Publication) -> str:
    answered: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    def done(failure: str) -> None:
        if not answered.done():
            answered.set_result(failure)

    connection.publish(publication.topic, publication.payload, done, is_retained=publication.is_retained)
    return await answered
