"""One Pi with a container as its copy: the container is off for a while, is made anew, and at last takes over.

Each test leaves the machines as the next one expects them: run with -x. Run by script/check container.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator
from typing import Any, Final

import pytest

from tests.system.commands import run
from tests.system.container.podman import AS_IN_COMPOSE, Container
from tests.system.house.house import House, numbers_in, program
from tests.system.house.machines import NETWORK, curl, token_in, wait_until

pytestmark = pytest.mark.timeout(1_800)

SHARED_ADDRESS: Final = f"{NETWORK}.50"


class Story(House):
    def __init__(self) -> None:
        super().__init__("container/story", ["pi-1", "nas", "twin", "meter"])
        self.pi = self.add("pi-1", layers=[self.installed_layer("pi-1")])
        self.switch_on("pi-1")
        self.nas = Container(self, "nas")
        self.meter = self.start("meter", program("meter", "http_device", "meter"), "acked")
        self.join_line = self.member_id = ""
        self._reported_s = 0.0

    def on_pi(self, line: str) -> str:
        print(f"  pi-1$ {line}")
        return "\n".join(self.pi.type(line))

    def report(self, event: str) -> None:
        self.await_devices()
        print(f"{event}: {self.meter.gap_s('acked', self._reported_s):.1f} s without storing", flush=True)
        self._reported_s = time.time()

    def member(self, name: str) -> dict[str, Any]:
        return next(one for one in self.pi.rows("members") if one["name"] == name)

    def numbers_in_container(self) -> set[int]:
        query = ("query", "house/meter", "count", "--last", "1h", "--consistency", "local", "-o", "json")
        return set(numbers_in(json.loads(self.nas.sh("raftberry", *query)))["meter"])

    def await_copy(self) -> int:
        """Wait until the container has each reading that is acknowledged by now, and return their number."""
        numbers = self.meter.acknowledged(0)
        wait_until("the copy has all", lambda: self.numbers_in_container() >= numbers)
        return len(numbers)


@pytest.fixture(scope="module")
def house() -> Iterator[Story]:
    with Story() as house:
        yield house


def test_one_pi_stores_the_readings_of_a_meter(house: Story) -> None:
    print()
    house.on_pi("sudo raftberry login --yes")
    house.on_pi(f"sudo raftberry address set {SHARED_ADDRESS}")
    token = token_in(house.on_pi("sudo raftberry token create meter --write 'house/*'"))
    house.meter.tell(json.dumps([SHARED_ADDRESS, token, house.pi.authority_pem()]))
    house.report("one Pi")


def test_the_container_joins_as_a_copy_by_the_name_of_the_pi(house: Story) -> None:
    print()
    house.join_line = (
        house.on_pi("sudo raftberry invite --copy 2>/dev/null").removeprefix("sudo raftberry join ").strip()
    )
    assert house.join_line.startswith("pi-1.local ")
    print("  nas$ echo 'RAFTBERRY_JOIN=pi-1.local rbj1_...' >> .env && docker compose up -d")
    house.nas.create(RAFTBERRY_JOIN=house.join_line)
    assert "nas is a copy of cluster" in house.nas.await_log()
    house.member_id = house.member("nas")["member_id"]
    house.await_copy()
    assert house.nas.is_healthy()
    house.report("the container joins")


def test_the_pi_goes_on_while_the_container_is_off(house: Story) -> None:
    print()
    assert house.nas.stop() == 0
    house.await_devices(count=150)
    house.nas.start()
    house.nas.await_log(count=2)
    house.await_copy()
    house.report("the container is off for 150 readings")


def test_a_new_container_is_the_same_node_although_its_invite_is_used_up(house: Story) -> None:
    print("\n  nas$ docker compose up -d --build")
    (house.folder / "machine-id").write_text(f"{os.urandom(16).hex()}\n")
    other = ("--hostname", "3f9c2a71be04", "--volume", f"{house.folder / 'machine-id'}:/etc/machine-id:ro")
    house.nas.create([*AS_IN_COMPOSE, *other], RAFTBERRY_JOIN=house.join_line)
    log = house.nas.await_log()
    assert f"member={house.member_id}" in log
    assert "joining" not in log
    house.await_copy()
    house.report("the container is made anew")


def test_a_copied_volume_stays_out_while_its_original_runs(house: Story) -> None:
    print()
    twin = Container(house, "twin")
    house.nas.stop()
    run("cp", "-a", f"{house.nas.volume}/.", str(twin.volume))
    house.nas.start()
    house.nas.await_log(count=2)
    twin.create(RAFTBERRY_JOIN=house.join_line)
    twin.await_log("quarantined")
    # For longer than a node in doubt waits before it asks for its rebuild.
    house.await_devices(count=450)
    assert "quarantined" in twin.sh("raftberry", "status", is_checked=False)
    assert "serving name=" not in twin.log()
    twin.stop()
    assert house.member("nas")["member_id"] == house.member_id
    house.report("a copy of the volume runs elsewhere")


def test_the_container_takes_over_when_the_pi_dies(house: Story) -> None:
    print()
    copied = house.await_copy()
    house.cut_power("pi-1")
    readiness = ("nas", "https://127.0.0.1:7442/readyz", "--insecure", "--no-fail")
    wait_until("the copy misses the Pi", lambda: "no majority" in curl(*readiness))
    at_death = len(house.meter.acknowledged(0))
    print("  nas$ docker exec -it raftberry raftberry recover")
    assert "the node runs again" in house.nas.at_terminal("raftberry", "recover")
    house.report("the Pi dies, and the container takes over")
    house.nas.create(RAFTBERRY_JOIN=house.join_line)
    house.nas.await_log()
    house.report("the container is made anew once more")
    acknowledged = house.meter.acknowledged(0)
    missing = acknowledged - house.numbers_in_container()
    print(f"{len(acknowledged)} readings were acknowledged, {len(missing)} of them are missing")
    # A copy follows closely. It is not promised the readings of the Pi's last moment.
    assert missing <= set(range(max(copied, at_death - 10) + 1, at_death + 1))
