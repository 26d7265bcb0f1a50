"""Programs write with InfluxDB's protocol to three real nodes, which are killed in turn."""

from __future__ import annotations

import threading
import time

import httpx

from tests.process.support.client import readings_of
from tests.process.support.nodes import Cluster, wait_for
from tests.process.support.writers import PAUSE_S

SERIES = 20
FIRST_TIME = 1_750_000_000_000_000_000
WRITES_BETWEEN = 10


class Program(threading.Thread):
    """Writes batches with times until stopped. It repeats each batch until a node answers 204."""

    def __init__(self, name: str, addresses: list[str]) -> None:
        super().__init__(name=name, daemon=True)
        self.addresses, self.count = addresses, 0
        self.is_stopping = False

    def run(self) -> None:
        with httpx.Client(timeout=5) as http:
            while not self.is_stopping:
                self.write(http)
                self.count += 1
                time.sleep(PAUSE_S)

    def write(self, http: httpx.Client) -> None:
        time_ns = FIRST_TIME + self.count
        body = "".join(
            f"load,host={self.name},cpu=c{each} value={self.count}i {time_ns}\n" for each in range(SERIES)
        )
        while True:
            try:
                status = http.post(f"http://{self.addresses[0]}/write?db=x", content=body).status_code
            except httpx.TransportError:
                status = 0
            if status == 204:
                return
            assert status in (0, 503), status
            self.addresses.append(self.addresses.pop(0))
            time.sleep(PAUSE_S)


def test_kills_neither_lose_nor_repeat_a_batch_that_was_answered_204(cluster: Cluster) -> None:
    addresses = [node.web_address for node in cluster]
    programs = [Program(f"p{number}", addresses[number:] + addresses[:number]) for number in range(3)]
    for program in programs:
        program.start()

    def wait_for_writes() -> None:
        goals = [program.count + WRITES_BETWEEN for program in programs]
        wait_for("writes", lambda: all(p.count >= goal for p, goal in zip(programs, goals, strict=True)))

    for node in cluster:
        wait_for_writes()
        node.kill()
        wait_for_writes()
        node.serve()
    for program in programs:
        program.is_stopping = True
        program.join(60)
        assert not program.is_alive()
    for node in cluster:
        for program in programs:
            expected = [(FIRST_TIME + number, float(number)) for number in range(program.count)]
            for each in range(SERIES):
                found = readings_of(node.channel, f"{program.name}/cpu=c{each}", "load", is_local=False)
                assert found == expected
