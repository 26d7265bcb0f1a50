"""Checks what must hold after each fault."""

from __future__ import annotations

import json
import re
import time
from collections import defaultdict

from tests.system.address.house import LOGIN, WAIT_S, MovingHouse
from tests.system.house.house import program
from tests.system.house.machines import curl, wait_until


class Promises:
    """The promises to the devices, from the time at which they all use the cluster.

    `retained` holds the payload of each retained message below `kept/`, in hexadecimal.
    """

    def __init__(self, house: MovingHouse, retained: dict[str, str]) -> None:
        self.retained = retained
        self._house = house
        self._reading_token = house.machines["pi-1"].token("display", "--read", "*")
        options = ("--protocol", "5", "--qos", "2", "--persistent", "--away")
        self._away = house.start(
            "away", program("devices", "paho_device", "away", house.address, *LOGIN, *options)
        )
        self._away.ask("come", "subscribed")
        self._away.ask("go", "gone")
        # A message that was under way may be older than the subscription.
        house.await_devices()
        self._since_s = time.time()

    def retain_another(self) -> None:
        topic, payload = f"kept/new/{len(self.retained)}", str(len(self.retained))
        self._house.mosquitto("pub", "-t", topic, "-m", payload, "-r", "-q", "1")
        self.retained[topic] = payload.encode().hex()

    def check(self) -> None:
        for pi in self._house.pis:
            self._house.check_stored(pi, self._since_s)
        self._check_queue()
        self.check_retained()
        self.check_dashboard()

    def count_acknowledged(self) -> int:
        return sum(map(len, self._house.acknowledged(self._since_s).values()))

    def wills(self) -> list[str]:
        return [line.rest for line in self._away.said("message", self._since_s) if "/will " in line.rest]

    def wait_for_will(self) -> float:
        """Let the subscriber come until it has a will, and return when it had the first."""
        self._away.tell("come")
        wait_until("a will is sent", self.wills, 2 * WAIT_S)
        arrived_s = time.time()
        self._away.ask("go", "gone")
        return arrived_s

    def check_retained(self) -> None:
        count = str(len(self.retained))
        lines = self._house.mosquitto("sub", "-t", "kept/#", "-F", "%x %r %t", "-C", count, "-W", "30")
        assert set(lines.splitlines()) == {f"{payload} 1 {topic}" for topic, payload in self.retained.items()}

    def check_dashboard(self) -> None:
        """Check that the holder shows its pages at the address, with a certificate for it."""
        house = self._house
        login = ("--cacert", house.authority, "--header", f"Authorization: Bearer {self._reading_token}")
        url = f"https://{house.address}:7442"
        assert "<title>" in curl("devices", url, *login)
        status = json.loads(curl("devices", f"{url}/api/v1/cluster", *login))["status"]
        assert status["name"] == house.holder()

    def _check_queue(self) -> None:
        began_s, published = time.time(), self._house.acknowledged(self._since_s)
        del published["grpc"]
        assert self._away.ask("come", "connected:") == "Success, session present: True"
        # A queue is in order, so this message ends what was acknowledged before.
        self._house.mosquitto("pub", "-t", "house/end", "-m", f"end-{began_s}", "-q", "2")
        wait_until(
            "the queue is delivered",
            lambda: any(
                line.rest == f"house/end end-{began_s}" for line in self._away.said("message", began_s)
            ),
            WAIT_S,
        )
        self._away.ask("go", "gone")
        received = defaultdict(list)
        for line in self._away.said("message"):
            if found := re.fullmatch(r"house/(.+)/count (\d+)", line.rest):
                received[found[1]].append(int(found[2]))
        self._house.compare("the subscriber's messages", published, received)
