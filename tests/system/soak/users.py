"""The steady load: what the programs and people of a house do at one node, all by TLS."""

from __future__ import annotations

import random
import socket
import ssl
import struct
import time
from collections.abc import Callable
from contextlib import ExitStack
from itertools import count
from secrets import token_hex
from typing import Final

import httpx
import pytest

from appliance.limits import PRODUCERS_MAX
from appliance.util.addresses import read_address
from raftberry.v1.reading_pb2 import Readings, WriteRequest
from raftberry.v1.reading_pb2_grpc import ReadingServiceStub
from raftberry_grpc import Client, ConditionFailed
from tests.process.support.mqtt import Device
from tests.process.support.nodes import READY_TIMEOUT_S, Node, wait_for
from tests.process.support.webhooks import Receiver
from tests.public_ca import PublicCa

ROOM_COUNT: Final = 20
KEEP: Final = "2m"
WRITES_IN_FLIGHT: Final = 50


class Users:
    """Starts a new node and sets it up. Each of `steps` is what one user does, in a thread of its own."""

    def __init__(self, node: Node, stack: ExitStack) -> None:
        self._node = node
        # On loopback, the web port speaks TLS only with a certificate of the owner's.
        public_ca = PublicCa()
        files = public_ca.issue(node.data.parent, "localhost")
        node.settings["RAFTBERRY_WEB__CERTIFICATE_FILE"] = str(files / "fullchain.pem")
        node.settings["RAFTBERRY_WEB__KEY_FILE"] = str(files / "privkey.pem")
        node.settings["RAFTBERRY_STORAGE__CHECKPOINT_BYTES"] = "1MiB"
        node.settings["RAFTBERRY_WATCH__KEEP_BYTES"] = "1MiB"
        node.serve()
        # The first invite makes the cluster's CA, and opens the node to its clients.
        node.invite()
        self.receiver = stack.enter_context(Receiver())
        node.command("policy", "set", "*", "--keep", KEEP, "--yes")
        node.command("alarm", "target", "set", "hook", self.receiver.url, "--as", "json")
        node.command("alarm", "set", "warm", "freezer/temperature", "--above", "-10")
        node.command("mqtt", "broker", "on")
        self._login = "plug", node.row("mqtt", "user", "add", "plug")["password"]
        rights = ("--write", "--read", "--key-write", "--key-read")
        self._token = node.token("house", *(word for right in rights for word in (right, "*")))
        self._tls = ssl.create_default_context(
            cadata=node.keyring.authority.pem.decode() + public_ca.root_pem
        )
        self._client = stack.enter_context(self._new_client())
        self._web = stack.enter_context(self._new_browser())
        wait_for("the broker", lambda: node.row("mqtt", "broker")["node"])
        self._device = stack.enter_context(self._new_device("gateway"))
        self._numbers = count()

    @property
    def steps(self) -> dict[str, tuple[Callable[[], object], float]]:
        """Each step by its name, with the seconds between two of them."""
        return {
            "sdk": (self._write_by_sdk, 0.2),
            "lines": (self._write_lines, 0.2),
            "mqtt": (self._publish, 0.2),
            "mqtt-visits": (self._visit_broker, 1),
            "grpc-visits": (self._visit_by_grpc, 1),
            "web-visits": (self._visit_dashboard, 2),
            "locks": (self._hold_lock, 1),
            "influxql": (self._ask_influxql, 1),
            "dashboard": (self._poll_dashboard, 2),
            "alarm": (self._swing_freezer, 2),
            "mistakes": (self._make_mistakes, 2),
        }

    def fill_producers(self) -> None:
        """Bring the table of past writers to its bound, which the steps do in hours. It is replicated state."""
        readings = [Readings(sensor="gate", metric="passed", time_unix_nano=[0], value=[1])]
        login = [("authorization", f"Bearer {self._token}")]
        with self._node.remote() as channel:
            write = ReadingServiceStub(channel).Write
            for _ in range(PRODUCERS_MAX // WRITES_IN_FLIGHT):
                readings[0].time_unix_nano[0] = time.time_ns()
                requests = [
                    WriteRequest(readings=readings, producer_id=f"python-{token_hex(8)}", sequence=1)
                    for _ in range(WRITES_IN_FLIGHT)
                ]
                for call in [write.future(request, READY_TIMEOUT_S, login) for request in requests]:
                    call.result()

    def _new_client(self) -> Client:
        return Client(self._node.client_address, self._token, spool=None, timeout_s=READY_TIMEOUT_S)

    def _new_browser(self) -> httpx.Client:
        return httpx.Client(
            base_url=f"https://localhost:{read_address(self._node.web_address)[1]}",
            headers={"Authorization": f"Bearer {self._token}"},
            verify=self._tls,
            trust_env=False,
            timeout=READY_TIMEOUT_S,
        )

    def _new_device(self, client_id: str) -> Device:
        return Device(self._node.broker_tls_address, client_id, login=self._login, tls=self._tls)

    def _write_by_sdk(self) -> None:
        for room in range(ROOM_COUNT):
            self._client.write(f"pump{room}", {"bar": _noise(3), "state": random.choice(("on", "off"))})
        assert self._client.flush(READY_TIMEOUT_S), self._client.last_error

    def _write_lines(self) -> None:
        lines = (
            f"climate,room=r{n} temperature={_noise(21)},humidity={_noise(50)}" for n in range(ROOM_COUNT)
        )
        self._web.post("/write?db=house", content="\n".join(lines)).raise_for_status()

    def _publish(self) -> None:
        topic = f"zigbee2mqtt/plug{random.randrange(ROOM_COUNT)}"
        self._device.publish(topic, f'{{"power": {_noise(60)}, "state": "ON"}}', retain=True)

    def _visit_broker(self) -> None:
        with self._new_device(f"visitor{next(self._numbers)}") as device:
            assert device.subscribe("door/#")
            device.publish("door/front", f'{{"battery": {_noise(80)}}}')
            device.receive()

    def _visit_by_grpc(self) -> None:
        with self._new_client() as client, client.watch("gate") as watch:
            client.write("gate", {"passed": 1})
            assert client.flush(READY_TIMEOUT_S), client.last_error
            next(iter(watch))
            assert client.latest("gate")
            list(client.query("pump1*", "bar", start="-1m", aggregate="mean", step="10s"))

    def _visit_dashboard(self) -> None:
        with self._new_browser() as browser:
            for path in ("/", "/metrics"):
                browser.get(path).raise_for_status()
            with browser.stream("GET", "/api/v1/live") as events:
                next(events.raise_for_status().iter_lines())

    def _hold_lock(self) -> None:
        with self._client.lock("pump/controller", ttl_s=30) as lock:
            self._client.put("pump/valve", str(_noise(1)), lock=lock)

    def _ask_influxql(self) -> None:
        span = f"time >= {time.time_ns() // 1_000_000 - 60_000}ms"
        statements = (
            f"SELECT mean(temperature) FROM climate WHERE {span} GROUP BY time(5s), room",
            f"SELECT last(*) FROM climate WHERE room = 'r{random.randrange(ROOM_COUNT)}' AND {span}",
            "SHOW TAG VALUES FROM climate WITH KEY = room",
        )
        answer = self._web.get("/query", params={"db": "house", "epoch": "ms", "q": ";".join(statements)})
        assert '"error"' not in answer.raise_for_status().text, answer.text

    def _poll_dashboard(self) -> None:
        now_ms = time.time_ns() // 1_000_000
        sensor = f"pump{random.randrange(ROOM_COUNT)}"
        chart = {"sensor": sensor, "metric": "bar", "start": now_ms - 60_000, "end": now_ms, "points": 600}
        for path, parameters in (
            ("home", {}),
            ("curves", {"s": f"{sensor}\nbar"}),
            ("chart", chart | {"timezone": "Europe/Rome"}),
            ("series", {"q": sensor}),
            ("alarms", {}),
            ("cluster", {}),
        ):
            self._web.get(f"/api/v1/{path}", params=parameters).raise_for_status()

    def _swing_freezer(self) -> None:
        # The end of an alarm is sent only after a quiet minute.
        is_warm = time.monotonic() % 90 < 10
        self._client.write("freezer", {"temperature": 0 if is_warm else -20})

    def _make_mistakes(self) -> None:
        assert self._web.post("/write", content="climate temperature=").status_code == 400
        assert self._web.get("/query", params={"q": "SELECT FROM"}).status_code == 400
        assert self._web.get("/api/v1/chart", params={"sensor": "nobody"}).is_client_error
        assert self._web.get("/api/v1/home", headers={"Authorization": "Bearer old"}).status_code == 401
        with pytest.raises(ConditionFailed):
            self._client.put("pump/limit", "5", if_revision=1)
        self._device.publish("zigbee2mqtt/broken", '{"power": ')
        for address in (self._node.client_address, self._node.web_address, self._node.broker_tls_address):
            # A client that does not know the CA, and one that loses power after its first byte.
            with socket.create_connection(read_address(address)) as plain, pytest.raises(ssl.SSLError):
                ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_socket(plain, server_hostname="localhost")
            with (
                socket.create_connection(read_address(address)) as plain,
                self._tls.wrap_socket(plain, server_hostname="localhost") as secured,
            ):
                secured.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                secured.sendall(b"G")


def _noise(mean: float) -> float:
    return round(random.gauss(mean, 1), 2)
