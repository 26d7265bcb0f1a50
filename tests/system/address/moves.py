"""A house moves from Mosquitto to the cluster, and then meets each fault, while its devices publish all the time.

Each test leaves the machines as the next one expects them: run with -x. Run by script/check address.
"""

from __future__ import annotations

import json
import re
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Final

import pytest
from msgspec import Struct, field
from msgspec.structs import replace

from tests.process.support.nodes import ROOT
from tests.system.address.house import BUILD, LOGIN, PASSWORDS, PROGRAMS, WAIT_S, MovingHouse
from tests.system.address.promises import Promises
from tests.system.commands import enter, run
from tests.system.house.devices import Device
from tests.system.house.house import PIS, program
from tests.system.house.machines import NETWORK, wait_until
from tests.system.house.page import LEFT_OUT, Command, follow, steps_of

pytestmark = pytest.mark.timeout(900)

PAGE: Final = ROOT / "docs" / "write" / "mosquitto.md"
ADDRESS_ON_PAGE: Final = "192.168.1.50"
SECOND_UNIT: Final = "raftberry-address@*"
TAKEOVER_S_MAX: Final = 5.0
OVERLAP_S_MAX: Final = 2.0
WILL_DELAY_S: Final = 60.0
BRIDGE_FAILBACK_S: Final = 5.0
"""The time after which a bridge of Mosquitto returns to its first address, by default."""
SECOND_UNIT_BYTES_MAX: Final = 10_000_000
RETAINED: Final = {
    "kept/binary": bytes(range(256)).hex(),
    "kept/Living room/lines": b'{\n  "state": "ON"\n}\n'.hex(),
    **{f"kept/many/{number}": f"value {number}".encode().hex() for number in range(1_200)},
}
"""The retained messages of the old Mosquitto. They are more than it queues for a bridge by default."""
PUBLISH_RETAINED: Final = """
import json, sys
from paho.mqtt import publish
host, user, password = sys.argv[1:]
messages = [(topic, bytes.fromhex(text), 1, True) for topic, text in json.load(sys.stdin).items()]
publish.multiple(messages, host, auth={"username": user, "password": password})
"""
MOSQUITTO_SETTINGS: Final = "listener 1883\npassword_file /etc/mosquitto/passwd\n"
PAHO: Final = {
    "paho-3.1": ("--protocol", "3.1", "--qos", "1"),
    "paho-3.1.1": ("--protocol", "3.1.1", "--qos", "2", "--persistent"),
    "paho-5": ("--protocol", "5", "--qos", "2", "--persistent"),
}


class Report(Struct):
    """The seconds that each fault cost, by its name and by what was measured."""

    faults: dict[str, dict[str, float]] = field(default_factory=dict)

    def table(self) -> str:
        rows = dict.fromkeys(row for figures in self.faults.values() for row in figures)
        lines = [["seconds", *self.faults], ["---", *("--:" for _ in self.faults)]]
        lines += [
            [row, *(f"{one[row]:.1f}" if row in one else "" for one in self.faults.values())] for row in rows
        ]
        return "\n".join(f"| {' | '.join(line)} |" for line in lines)


@pytest.fixture(scope="module")
def house() -> Iterator[MovingHouse]:
    with MovingHouse() as house:
        house.form_cluster()
        start_mosquitto(house)
        start_devices(house)
        yield house


@pytest.fixture(scope="module")
def moved(house: MovingHouse) -> None:
    """Type the page. Each output that it shows must be so."""

    def type_all(*commands: Command) -> str:
        lines = []
        for one in commands:
            lines += follow(
                house, replace(one, expected=one.expected or (LEFT_OUT,)), f"{one.text} </dev/null"
            )
        return "\n".join(lines)

    users, broker, bridge, address = steps_of(PAGE.read_text("utf-8").replace(ADDRESS_ON_PAGE, house.address))
    first, old = house.machines["pi-1"], house.machines["old"]
    shutil.copyfile(old.root / "etc/mosquitto/passwd", first.root / "home/pi/passwd")
    # The bridge must find the serving node at the end of its list.
    house.pis[-1].take_the_lead()
    type_all(*users.commands, *broker.commands)
    (password,) = re.findall(r"^password: (\S+)$", type_all(bridge.commands[0]), re.MULTILINE)
    ((title, settings),) = bridge.programs.items()
    old.write(title.removesuffix(" on old"), settings.replace("PASSWORD", password))
    type_all(*bridge.commands[1:])
    await_copy(house)
    stop, *others = address.commands
    type_all(stop)
    old.sh("sh", "-c", f"ip -4 addr flush dev host0 && ip addr add {NETWORK}.60/24 dev host0")
    type_all(*others)
    house.await_devices()


@pytest.fixture(scope="module")
def promises(house: MovingHouse, moved: None) -> Promises:
    secured = (*PAHO["paho-5"], "--ca", house.authority)
    command = program("devices", "paho_device", "paho-tls", house.address, *LOGIN, *secured)
    house.start("paho-tls", command, "acked", "got", is_once=True)
    token = house.machines["pi-1"].token("sensor", "--write", "house/grpc/*")
    house.start(
        "grpc",
        program("devices", "grpc_device", "grpc", house.address, house.authority, token),
        "acked",
        is_once=True,
    )
    return Promises(house, dict(RETAINED))


@pytest.fixture(scope="module")
def report() -> Iterator[Report]:
    report = Report()
    yield report
    print(f"\n{report.table()}")


def start_mosquitto(house: MovingHouse) -> None:
    old = house.machines["old"]
    old.sh("install", "-o", "mosquitto", "-g", "mosquitto", "-m", "600", "/dev/null", "/etc/mosquitto/passwd")
    for user, password in PASSWORDS.items():
        old.sh("mosquitto_passwd", "-b", "/etc/mosquitto/passwd", user, password)
    old.write("/etc/mosquitto/conf.d/house.conf", MOSQUITTO_SETTINGS)
    old.sh("systemctl", "restart", "mosquitto")
    publish = enter("devices", sys.executable, "-c", PUBLISH_RETAINED, house.address, *LOGIN)
    run(*publish, typed=json.dumps(RETAINED))


def await_copy(house: MovingHouse) -> None:
    """Wait for the bridge's copy. A bridge that connects again starts over, and may never reach the end."""

    def copied() -> int:
        return house.machines["pi-1"].rows("mqtt", "broker")["retained_messages"]

    def attempts() -> int:
        log = house.machines["old"].root / "var/log/mosquitto/mosquitto.log"
        return log.read_text().count("Connecting bridge")

    wait_until("the bridge has connected", copied, WAIT_S)
    before = attempts()
    assert before
    time.sleep(2 * BRIDGE_FAILBACK_S)
    assert attempts() == before, "the bridge stays with the node that serves"
    wait_until("the bridge has copied", lambda: copied() > len(RETAINED), WAIT_S)


def start_devices(house: MovingHouse) -> None:
    """Start the devices. They know the address and a login, and are never touched again."""
    known = (house.address, *LOGIN)
    for name, options in PAHO.items():
        command = program("devices", "paho_device", name, *known, *options)
        house.start(name, command, "acked", "got", is_once="--persistent" in options)
    options = ("--protocol", "3.1.1", "--qos", "0")
    house.start("paho-qos-0", program("devices", "paho_device", "paho-qos-0", *known, *options), "got")
    node = enter("devices", "env", f"NODE_PATH={BUILD}/node_modules", "node", PROGRAMS / "device.js")
    for name, version in (("mqttjs-3.1.1", "4"), ("mqttjs-5", "5")):
        house.start(name, [*node, name, *known, version], "acked", "got")
    house.start(
        "umqtt",
        house.machines["devices"].inside("micropython", "/srv/programs/board.py", "umqtt", *known),
        "acked",
        "got",
    )
    command = house.machines["devices"].inside(
        "stdbuf", "-oL", "bash", "/srv/programs/mosquitto.sh", "mosquitto", *known
    )
    house.start("mosquitto", command, "acked", "got")
    login = (house.address, "homeassistant", PASSWORDS["homeassistant"])
    where = (BUILD / "hass/bin/hass", house.folder / "home-assistant")
    house.start(
        "home-assistant", program("devices", "home_assistant", "home-assistant", *login, *where), "got"
    )
    # Its first start takes long on a busy host. No promise is about that time.
    wait_until("Home Assistant has started", lambda: house.devices["home-assistant"].said("got"))
    house.await_devices()


def meet(
    name: str,
    house: MovingHouse,
    promises: Promises,
    report: Report,
    fault: Callable[[], object],
    repair: Callable[[], object],
) -> dict[str, float]:
    """Let the holder fail and come back, check the promises, and return the figures."""
    holder = house.holder()
    promises.retain_another()
    began_s = time.time()
    fault()
    wait_until("another node holds the address", lambda: house.holders(house.address) - {holder}, WAIT_S)
    moved_s = next((one.time_s for one in house.record.changes(began_s) if one.names - {holder}), time.time())
    house.await_devices()
    successor = house.holder()
    assert successor != holder
    promises.check_dashboard()
    repair()
    house.wait_for_nodes()
    house.await_devices()
    figures = record(name, house, report, began_s, {"another node has the address": moved_s - began_s})
    assert house.holder() == successor, "the address stays when a node comes back"
    promises.check()
    return figures


def record(
    name: str, house: MovingHouse, report: Report, began_s: float, figures: dict[str, float]
) -> dict[str, float]:
    figures["two nodes have it"] = house.record.longest_overlap_s(began_s)
    for device_name, device in house.devices.items():
        for sign in device.signs:
            figures[f"{device_name} {'sends' if sign == 'acked' else 'receives'}"] = device.gap_s(
                sign, began_s
            )
    report.faults[name] = figures
    print(
        f"\n{name}, at {began_s:.1f}:",
        ", ".join(f"{row} {seconds:.1f} s" for row, seconds in figures.items()),
    )
    for change in house.record.changes(began_s):
        print(f"  {change.time_s - began_s:5.1f} s: {' and '.join(sorted(change.names)) or 'no holder'}")
    assert figures["two nodes have it"] <= OVERLAP_S_MAX
    return figures


def test_the_page_moves_the_house_and_no_device_is_touched(promises: Promises) -> None:
    promises.check()


def test_a_user_keeps_the_filters_of_its_acl(house: MovingHouse, moved: None) -> None:
    for topic in ("wall/switch", "zigbee2mqtt/lamp/set"):
        house.mosquitto("pub", "-t", topic, "-m", "from the wall", "-r", user="wall")
    house.mosquitto("pub", "-t", "zigbee2mqtt/lamp", "-m", "on", "-r", "-q", "1")
    both = ("-t", "wall/#", "-t", "zigbee2mqtt/#", "-F", "%t")
    for user, topics in (("devices", ["wall/switch", "zigbee2mqtt/lamp"]), ("wall", ["zigbee2mqtt/lamp"])):
        found = house.mosquitto("sub", *both, "-W", "3", user=user, is_checked=False)
        assert sorted(found.split()) == topics


def test_the_second_unit_is_small(house: MovingHouse, moved: None) -> None:
    sizes = house.machines[house.holder()].memory_bytes(SECOND_UNIT)
    print(f"\n{SECOND_UNIT}: {sizes['Pss'] / 1e6:.1f} MB proportional, {sizes['Rss'] / 1e6:.1f} MB resident")
    assert sizes["Rss"] <= SECOND_UNIT_BYTES_MAX


def test_a_new_leader_moves_nothing(house: MovingHouse, promises: Promises, report: Report) -> None:
    holder, began_s = house.holder(), time.time()
    for name in (*PIS, *PIS[:1]):
        house.machines[name].take_the_lead()
        house.await_devices()
    record("new leader", house, report, began_s, {})
    assert (house.holder(), house.record.changes(began_s)) == (holder, [])
    assert not [name for name, device in house.devices.items() if device.said("disconnected:", began_s)]
    promises.check()


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_the_holder_loses_power(house: MovingHouse, promises: Promises, report: Report, role: str) -> None:
    holder = house.holder()
    house.machines[
        holder if role == "leader" else next(name for name in PIS if name != holder)
    ].take_the_lead()
    figures = meet(
        f"power cut, {role}",
        house,
        promises,
        report,
        lambda: house.cut_power(holder),
        lambda: house.switch_on(holder),
    )
    assert figures["another node has the address"] <= TAKEOVER_S_MAX


def test_the_holders_process_hangs(house: MovingHouse, promises: Promises, report: Report) -> None:
    node = house.machines[house.holder()]

    def signal(name: str) -> str:
        # The watchdog may have ended the process already.
        return node.sh("systemctl", "kill", "-s", name, "raftberry", is_checked=name == "STOP")

    meet("process hangs", house, promises, report, lambda: signal("STOP"), lambda: signal("CONT"))


def test_the_holders_machine_hangs(house: MovingHouse, promises: Promises, report: Report) -> None:
    node = house.machines[house.holder()]
    node.take_the_lead()
    meet("machine hangs", house, promises, report, node.freeze, lambda: node.freeze(False))


@pytest.mark.parametrize("keeps_link", [False, True])
def test_the_holder_is_cut_off(
    house: MovingHouse, promises: Promises, report: Report, keeps_link: bool
) -> None:
    holder = house.holder()
    name = "cut behind a switch" if keeps_link else "cable pulled"
    meet(
        name,
        house,
        promises,
        report,
        lambda: house.cut(holder, keeps_link=keeps_link),
        lambda: house.mend(holder),
    )


def test_the_holder_stops_in_order(house: MovingHouse, promises: Promises, report: Report) -> None:
    node = house.machines[house.holder()]
    meet(
        "orderly stop",
        house,
        promises,
        report,
        lambda: node.sh("systemctl", "stop", "raftberry"),
        lambda: node.sh("systemctl", "start", "raftberry"),
    )


def test_only_a_device_that_stays_away_after_a_move_has_its_will_sent(
    house: MovingHouse, promises: Promises
) -> None:
    command = program("devices", "paho_device", "mortal", house.address, *LOGIN, *PAHO["paho-3.1"])
    holder = house.holder()
    with closing(Device(command, house.results / "mortal.log", ["acked"])) as mortal:
        wait_until("the device works", lambda: mortal.works(0, 3), WAIT_S)
        house.cut_power(holder)
    died_s = time.time()
    house.switch_on(holder)
    house.wait_for_nodes()
    assert promises.wait_for_will() - died_s >= WILL_DELAY_S
    assert promises.wills() == ["house/mortal/will offline"]
    house.await_devices()
    promises.check()


def test_the_last_node_passes_messages_on_and_acknowledges_none(
    house: MovingHouse, promises: Promises, report: Report
) -> None:
    holder = house.holder()
    other, last = (name for name in PIS if name != holder)
    promises.retain_another()
    # A write needs only the two nodes that are to die. After a read, the last one has applied it too.
    house.machines[last].sh("raftberry", "latest")
    began_s = time.time()
    house.cut_power(holder, other)
    wait_until("the last node holds the address", lambda: house.holders(house.address) == {last}, WAIT_S)
    moved_s, count = time.time(), promises.count_acknowledged()
    wait_until("it passes messages on", lambda: house.devices["paho-qos-0"].works(moved_s, 3), WAIT_S)
    wait_until(
        "Home Assistant gets its own", lambda: house.devices["home-assistant"].said("got", moved_s), WAIT_S
    )
    promises.check_dashboard()
    promises.check_retained()
    assert promises.count_acknowledged() == count
    returned_s = time.time()
    house.switch_on(holder, other)
    house.wait_for_nodes()
    house.await_devices()
    figures = {"another node has the address": moved_s - began_s, "nodes are off": returned_s - began_s}
    record("two die", house, report, began_s, figures)
    promises.check()


def test_all_nodes_lose_power(house: MovingHouse, promises: Promises, report: Report) -> None:
    promises.retain_another()
    began_s = time.time()
    house.cut_power(*PIS)
    house.switch_on(*PIS)
    house.wait_for_nodes()
    house.await_devices()
    record("all die", house, report, began_s, {})
    promises.check()
    house.machines["pi-1"].sh("raftberry", "verify")
    print(
        f"{promises.count_acknowledged()} acknowledged messages: none is missing on a node or at the subscriber"
    )


def test_a_deleted_address_leaves_nothing(house: MovingHouse, moved: None) -> None:
    house.machines["pi-1"].sh("raftberry", "address", "delete")
    wait_until("no node has the address", lambda: not house.holders(house.address), WAIT_S)
    for pi in house.pis:
        assert pi.has_address(house.network.addresses[pi.name])
        is_active = f"systemctl is-active '{SECOND_UNIT}.service'"
        wait_until(f"{SECOND_UNIT} ends", lambda n=pi, c=is_active: n.status_of(c) != 0, WAIT_S)
