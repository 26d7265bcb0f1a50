"""One connection to the MQTT broker. paho runs it in threads of its own.

Invariant: a message is acknowledged only by `acknowledge`. At most WAITING_MAX messages wait here. At that limit,
the thread of paho stops reading, and the broker keeps the rest. Call the public methods in the loop thread.
"""

from __future__ import annotations

import asyncio
import ssl
import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from paho.mqtt.client import Client, MQTTMessage
from paho.mqtt.enums import CallbackAPIVersion, MQTTErrorCode, MQTTProtocolVersion

from appliance.intake.mqtt.broker import Broker
from appliance.intake.mqtt.messages import PAYLOAD_BYTES_MAX

WAITING_MAX: Final = 1_000
BATCH_MESSAGES_MAX: Final = 20
"""A batch of this many messages is returned at once. Mosquitto sends no more before it has an acknowledgement."""

BATCH_DELAY_S: Final = 1.0
KEEPALIVE_S: Final = 15
"""A broken connection is detected after twice this time."""


@dataclass(frozen=True, slots=True)
class Arrival:
    """A message as it was received.

    `topic` is empty if it is not UTF-8. `is_repeated` says that the broker may have sent the message before.
    """

    mid: int
    qos: int
    topic: str
    payload: bytes
    is_retained: bool = False
    is_repeated: bool = False


class Connection:
    """A connection that is opened when this object is made. `ended` holds the reason why it ended or failed."""

    def __init__(
        self,
        broker: Broker,
        client_id: str,
        topics: Sequence[str],
        *,
        is_remembered: bool = True,
        keepalive_s: int = KEEPALIVE_S,
    ) -> None:
        """Start to connect. With `is_remembered`, the broker keeps messages while this client id is away."""
        self._loop = asyncio.get_running_loop()
        self.connected = asyncio.Event()
        self.ended: asyncio.Future[str] = self._loop.create_future()
        self._broker = broker
        self._topics = topics
        self._keepalive_s = keepalive_s
        self._has_first = asyncio.Event()
        self._is_batch_full = asyncio.Event()
        self._waiting: list[Arrival] = []
        self._waiting_changed = threading.Condition()
        self._is_closed = False
        self._published: dict[int, Callable[[str], None]] = {}
        self._client = Client(
            CallbackAPIVersion.VERSION2,
            client_id=client_id,
            clean_session=not is_remembered,
            protocol=MQTTProtocolVersion.MQTTv311,
            reconnect_on_failure=False,
            manual_ack=True,
        )
        self._client.on_connect = self._on_connect
        self._client.on_subscribe = self._on_subscribe
        self._client.on_message = self._on_message
        self._client.on_publish = self._on_publish
        self._client.on_disconnect = self._on_disconnect
        threading.Thread(target=self._connect, name="mqtt connect", daemon=True).start()

    async def take(self) -> list[Arrival]:
        """Wait for messages and return them in batches. An empty list means that the connection has ended.

        A batch is returned when it has BATCH_MESSAGES_MAX messages, or BATCH_DELAY_S after its first one.
        """
        while True:
            await self._has_first.wait()
            with suppress(TimeoutError):
                async with asyncio.timeout(BATCH_DELAY_S):
                    await self._is_batch_full.wait()
            with self._waiting_changed:
                taken = self._waiting
                self._waiting = []
                if not self.ended.done():
                    self._has_first.clear()
                    self._is_batch_full.clear()
                self._waiting_changed.notify_all()
            if taken or self.ended.done():
                return taken

    def acknowledge(self, arrivals: Iterable[Arrival]) -> None:
        """Acknowledge messages, so that the broker deletes them. Pass them in the order in which they came."""
        if self.ended.done():
            return
        for arrival in arrivals:
            if arrival.qos:
                self._client.ack(arrival.mid, arrival.qos)

    def publish(self, topic: str, payload: bytes, done: Callable[[str], None], *, is_retained: bool) -> None:
        """Send a message to the broker, then call `done` once: with "" if the broker has it, else with the reason."""
        if not self.connected.is_set() or self.ended.done():
            done("there is no connection to the broker")
            return
        info = self._client.publish(topic, payload, qos=1, retain=is_retained)
        if info.rc == MQTTErrorCode.MQTT_ERR_SUCCESS:
            self._published[info.mid] = done
        else:
            done("the connection to the broker is cut")

    def close(self) -> None:
        """Close the connection. The broker keeps the messages that were not acknowledged."""
        with self._waiting_changed:
            self._is_closed = True
            self._waiting_changed.notify_all()
        self._client.disconnect()
        self._end("closed")

    # Threads of paho ---------------------------------------------------------------------------------

    def _connect(self) -> None:
        client = self._client
        broker = self._broker
        try:
            if broker.is_encrypted:
                client.tls_set_context(_trusting(broker.ca))
            if broker.user:
                client.username_pw_set(broker.user, broker.password)
            client.connect(broker.host, broker.port, self._keepalive_s)
        except (OSError, ValueError) as error:
            self._call_in_loop(self._end, getattr(error, "strerror", None) or str(error))
            return
        # Start the loop only now. From here on the thread of paho alone writes to the socket.
        client.loop_start()
        if self._is_closed:
            client.disconnect()

    def _on_connect(self, client: Client, _data: Any, _flags: Any, reason: Any, _properties: Any) -> None:
        if reason.is_failure:
            self._call_in_loop(self._end, f"the broker refuses: {reason}")
            return
        if self._topics:
            client.subscribe([(topic, 1) for topic in self._topics])
        else:
            self._call_in_loop(self.connected.set)

    def _on_subscribe(self, client: Client, _data: Any, _mid: int, reasons: Any, _properties: Any) -> None:
        refused = [topic for topic, reason in zip(self._topics, reasons, strict=False) if reason.is_failure]
        if refused:
            self._call_in_loop(self._end, f"the broker refuses the topics {', '.join(refused)}")
            client.disconnect()
        else:
            self._call_in_loop(self.connected.set)

    def _on_message(self, _client: Client, _data: Any, message: MQTTMessage) -> None:
        try:
            topic = message.topic
        except UnicodeDecodeError:
            topic = ""
        # One byte above the limit is enough for `read_message` to refuse the payload.
        payload = bytes(message.payload[: PAYLOAD_BYTES_MAX + 1])
        arrival = Arrival(message.mid, message.qos, topic, payload, message.retain, message.dup)
        with self._waiting_changed:
            self._waiting_changed.wait_for(lambda: len(self._waiting) < WAITING_MAX or self._is_closed)
            if self._is_closed:
                return
            self._waiting.append(arrival)
            count = len(self._waiting)
        if count == 1:
            self._call_in_loop(self._has_first.set)
        elif count == BATCH_MESSAGES_MAX:
            self._call_in_loop(self._is_batch_full.set)

    def _on_publish(self, _client: Client, _data: Any, mid: int, _reason: Any, _properties: Any) -> None:
        self._call_in_loop(self._settle, mid)

    def _on_disconnect(
        self, _client: Client, _data: Any, _flags: Any, _reason: Any, _properties: Any
    ) -> None:
        self._call_in_loop(self._end, "the broker or the network ended the connection")

    def _call_in_loop(self, call: Callable[..., object], *arguments: object) -> None:
        # The event loop may be closed already while the process ends.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(call, *arguments)

    # Loop thread -------------------------------------------------------------------------------------

    def _settle(self, mid: int) -> None:
        if done := self._published.pop(mid, None):
            done("")

    def _end(self, reason: str) -> None:
        if self.ended.done():
            return
        self.ended.set_result(reason)
        self._has_first.set()
        self._is_batch_full.set()
        unsent = self._published
        self._published = {}
        for done in unsent.values():
            done(reason)


def _trusting(ca: str) -> ssl.SSLContext:
    try:
        return ssl.create_default_context(cafile=ca or None)
    except OSError as error:
        raise ValueError(f"{ca}: {error.strerror or error}") from error
