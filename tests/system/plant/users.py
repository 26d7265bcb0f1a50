"""Those who use the plant's cluster all the time: sensors, a browser with open charts, and analysts."""

from __future__ import annotations

import ssl
import threading
import time
from collections.abc import Callable, Sequence
from itertools import cycle
from typing import Final

import httpx

from appliance.times.nanoseconds import HOUR_NS, MILLISECOND_NS, SECOND_NS
from raftberry_grpc import Client
from tests.system.plant.signals import PATIENCE_S, Signal

LONG_PAUSE_S: Final = 10.0
"""The pause between an analyst's queries. Three nodes and all users may share two cores."""

STALL_S: Final = 30.0
"""The wait for a page or a small query that counts as a stall. Writes keep the SDK's own timeout."""

LONG_STALL_S: Final = 60.0
"""The same for queries that decode millions of readings. They share the node with each other and with roll-ups."""


class Repeated:
    """Does something again and again in a thread. It keeps the durations, and the errors."""

    def __init__(
        self, name: str, step: Callable[[], object], pause_s: float, stall_s: float = STALL_S
    ) -> None:
        self.name = name
        self.stall_s = stall_s
        self.durations_s: list[float] = []
        self.errors: list[str] = []
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(step, pause_s), daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._is_over.set()
        self._thread.join()

    def _run(self, step: Callable[[], object], pause_s: float) -> None:
        while not self._is_over.is_set():
            began_s = time.monotonic()
            try:
                step()
            except Exception as error:  # noqa: BLE001 - it fails the check
                self.errors.append(f"{time.strftime('%X')} {error!r}")
            self.durations_s.append(time.monotonic() - began_s)
            self._is_over.wait(pause_s)


class Sensor:
    """A program that writes some series of one period through the SDK, from `until_ns` on."""

    def __init__(self, hosts: Sequence[str], token: str, signals: Sequence[Signal], until_ns: int) -> None:
        self.signals = signals
        self.until_ns = until_ns
        """All readings before this time are written."""

        self._client = Client(hosts, token, spool=None)

    def write_due(self) -> None:
        now_ns = time.time_ns() - MILLISECOND_NS
        begin, end = map(self.signals[0].number_at, (self.until_ns, now_ns))
        if end - begin == 1:
            for signal in self.signals:
                times, values = signal.readings(begin, end)
                self._client.write(signal.sensor, {signal.metric: values.item()}, time_ns=times.item())
        elif begin < end:
            for signal in self.signals:
                self._client.write_many(signal.sensor, signal.metric, *signal.readings(begin, end))
        self.until_ns = now_ns

    def flush(self) -> None:
        assert self._client.flush(PATIENCE_S), self._client.last_error
        assert not self._client.undelivered

    def close(self) -> None:
        self.flush()
        self._client.close()


class Readers:
    """The requests of people at one node."""

    def __init__(
        self, host: str, token: str, authority_pem: str, fast: Sequence[Signal], start_ns: int
    ) -> None:
        self._fast = fast
        self._next_fast = cycle(fast)
        self._start_ns = start_ns
        self._client = Client(host, token, spool=None)
        self._web = httpx.Client(
            base_url=f"https://{host}:7442",
            headers={"Authorization": f"Bearer {token}"},
            verify=ssl.create_default_context(cadata=authority_pem),
            trust_env=False,
            timeout=PATIENCE_S,
        )

    def _get(self, path: str, **parameters: object) -> httpx.Response:
        response = self._web.get(path, params=parameters)
        assert response.status_code == 200, f"{path}: {response.status_code} {response.text[:300]}"
        return response

    def look_at_home(self) -> None:
        self._get("/api/v1/home")
        self._get("/api/v1/curves", s=[f"{signal.sensor}\n{signal.metric}" for signal in self._fast])

    def look_at_charts(self) -> None:
        signal, now_ns = next(self._next_fast), time.time_ns()
        for start_ns in (self._start_ns, now_ns - HOUR_NS // 4):
            span = {"start": start_ns // MILLISECOND_NS, "end": now_ns // MILLISECOND_NS}
            self._get(
                "/api/v1/chart",
                sensor=signal.sensor,
                metric=signal.metric,
                points=800,
                timezone="UTC",
                **span,
            )

    def ask_small(self) -> None:
        assert len(list(self._client.query("unit0", "m0", limit=1, descending=True))) == 1

    def write_one(self) -> None:
        self._client.write("gate", {"passed": 1})
        assert self._client.flush(), f"not acknowledged in time: {self._client.last_error}"

    def ask_medians(self) -> None:
        signal = next(self._next_fast)
        assert list(self._client.query(signal.sensor, signal.metric, aggregate="median", step="10m"))

    def ask_grafana(self) -> None:
        span = f"time >= {self._start_ns // SECOND_NS}s GROUP BY time(10m)"
        for statement in (
            f"stddev(value) FROM force WHERE sensor = 'press0' AND {span}",
            f"mean(value) FROM m3 WHERE {span}",
        ):
            (result,) = self._get("/query", db="plant", epoch="ms", q=f"SELECT {statement}").json()["results"]
            assert result.get("series"), result

    def begin(self) -> list[Repeated]:
        return [
            Repeated("Home", self.look_at_home, 10),
            Repeated("two charts", self.look_at_charts, 5),
            Repeated("a small query", self.ask_small, 0.5),
            Repeated("an acknowledged write", self.write_one, 0.5),
            Repeated("medians", self.ask_medians, LONG_PAUSE_S, LONG_STALL_S),
            Repeated("more medians", self.ask_medians, LONG_PAUSE_S, LONG_STALL_S),
            Repeated("Grafana", self.ask_grafana, LONG_PAUSE_S, LONG_STALL_S),
        ]
