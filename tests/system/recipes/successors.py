"""The recipes in which a cluster with a new id meets the old one's Mosquitto session, address and name.

Beside the gRPC sensor, one device publishes to a real Mosquitto throughout, and one to the shared address.
"""

from __future__ import annotations

from typing import Final

from tests.mqtt.mosquitto import CONFIGURATION, PROGRAM
from tests.system.commands import enter
from tests.system.house.devices import Device
from tests.system.house.house import program, stored
from tests.system.house.machines import Machine, wait_until
from tests.system.recipes.house import DATA, NAS
from tests.system.recipes.recipes import ALONE, WITH_REPLICA, Recipes, status

SUCCESSOR_RECIPES: Final = {
    "queue_after_new_board": ALONE,
    "clone_beside_original": ALONE,
    "trial_without_network": ALONE,
    "trial_beside_live": ALONE,
    "queue_after_restore": ALONE,
    "restore_on_replica": WITH_REPLICA,
}
SPARE: Final = "pi-4"
TRIAL: Final = "/var/tmp/trial"
PASSWORD: Final = "a-long-password"


class SuccessorRecipes(Recipes):
    _queued: Device | None = None
    """The device behind Mosquitto. Its messages reach the cluster later than their acknowledgement."""

    def check(self) -> int:
        return self._await_queued(self._first) + super().check() if self._queued else super().check()

    def queue_after_new_board(self) -> None:
        self._connect_devices()
        self._cut_while_queueing("pi-1")
        self._house.change_board("pi-1")
        self._house.switch_on("pi-1")

    def clone_beside_original(self) -> None:
        self._connect_devices()
        house = self._house
        clone = house.new_pi(SPARE)
        clone.sh("systemctl", "stop", "raftberry")
        house.take_image("pi-1")
        house.return_to_image(SPARE)
        clone.write("/etc/raftberry/conf.d/name.toml", '[node]\nname = "pi-1"\n')
        clone.sh("systemctl", "start", "raftberry")
        self._await_problem(clone, "a session of its own")
        assert "ended the connection" not in clone.journal()
        # A clone that cannot find its original competes for the session, and must lose no message of that one.
        clone.sh("ip", "route", "add", "unreachable", house.network.addresses["pi-1"])
        self._type(clone, "sudo raftberry mqtt source take")
        self._await_problem(clone, "a session of its own")
        assert "ended the connection" in clone.journal()
        assert "a session of its own" not in status(self._first)
        clone.sh("ip", "route", "delete", "unreachable", house.network.addresses["pi-1"])
        house.cut_power(SPARE)

    def trial_without_network(self) -> None:
        self._connect_devices()
        self._type(self._first, "sudo raftberry backup monday.backup")
        spare = self._house.new_pi(SPARE)
        self._type(spare, f"sudo raftberry restore monday.backup --data {TRIAL}")
        serve = f"raftberry serve --data {TRIAL} --client-address 127.0.0.1:7440"
        self._type(spare, f"sudo systemd-run --unit trial -p PrivateNetwork=yes {serve}")
        latest = f"sudo raftberry latest -e unix:{TRIAL}/raftberry.sock"
        wait_until("the trial answers", lambda: spare.status_of(latest) == 0)
        assert "house/queued" in self._type(spare, latest)
        self._reboot_beside(spare)
        assert "reading from the MQTT broker" not in spare.sh("journalctl", "-u", "trial")
        self._type(spare, f"sudo systemctl stop trial && sudo rm -r {TRIAL}")
        self._house.cut_power(SPARE)

    def trial_beside_live(self) -> None:
        self._connect_devices()
        self._type(self._first, "sudo raftberry backup monday.backup")
        spare = self._house.new_pi(SPARE)
        assert f"https://{SPARE}.local" in self._type(spare, "sudo raftberry restore monday.backup")
        self._await_problem(spare, "raftberry address take")
        assert "still answers" in self._manual.type_any(spare, "sudo raftberry address take || true")
        self._reboot_beside(spare)
        assert "the cluster's name leads here" not in spare.journal()
        # The devices must not write to the trial while it shows that the owner can take both.
        self._house.cut("devices")
        self._first.sh("systemctl", "stop", "raftberry")
        self._type(spare, "sudo raftberry address take")
        wait_until("the spare has the address", lambda: spare.has_address(self._shared))
        wait_until("the spare has the name", lambda: "the cluster's name leads here" in spare.journal())
        self._house.cut_power(SPARE)
        self._house.mend("devices")
        self._first.sh("systemctl", "start", "raftberry")

    def queue_after_restore(self) -> None:
        self._connect_devices()
        self._cut_while_queueing("pi-1")
        pi = self._house.new_pi("pi-1", reads_old_card=True)
        self._type(pi, f"sudo raftberry backup --data /mnt/sd{DATA} saved.backup")
        self._type(pi, f"sudo cp /mnt/sd{DATA}/security/authority.pem {DATA}/security/")
        assert "mqtt source take" in self._type(pi, "sudo raftberry restore saved.backup --keep-ca")
        self._type(pi, "sudo raftberry mqtt source take")
        self._house.await_devices("plug")

    def restore_on_replica(self) -> None:
        """Supersede the live Pi from its replica, and let the Pi take over again by a recovery."""
        self._connect_devices()
        pi, nas = self._first, self._pis[NAS]
        self._type(pi, "sudo raftberry backup --local saved.backup")
        said = self._type(nas, "sudo raftberry restore saved.backup --keep-ca")
        assert "will stop it: pi-1 will stand by permanently" in " ".join(said.split())
        self._await_problem(pi, "superseded")
        self._house.await_devices("plug")
        assert "a session of its own" not in status(nas)
        self._house.cut_power("pi-1")
        self._bring_back(pi, nas, "sudo raftberry invite --copy")
        self.check()
        self._cut_while_queueing(NAS)
        self._recover(pi)
        self._bring_back(nas, pi, "sudo raftberry invite --copy")

    # steps -----------------------------------------------------------------------------------------------

    def _connect_devices(self) -> None:
        """Start Mosquitto, the shared address and their two devices, unless an earlier recipe has."""
        if self._queued:
            return
        house, pi = self._house, self._first
        host = house.network.addresses["devices"]
        self._shared = f"{host.rpartition('.')[0]}.250"
        file = house.folder / "mosquitto.conf"
        file.write_text(CONFIGURATION.format(port=1883, folder=house.folder).replace("127.0.0.1", host))
        house.start("mosquitto", enter("devices", PROGRAM, "-c", file))
        pi.sh("raftberry", "mqtt", "source", "set", f"mqtt://{host}", "--topic", "house/+/count")
        pi.sh("raftberry", "address", "set", self._shared)
        pi.sh("sh", "-c", f"echo {PASSWORD} | raftberry mqtt user add device")
        pi.sh("raftberry", "mqtt", "broker", "on")
        wait_until("pi-1 has subscribed", lambda: "reading from the MQTT broker" in pi.journal())
        options = ("device", PASSWORD, "--protocol=3.1.1", "--qos=1", "--retry-s=1", "--keepalive-s=5")
        for name, broker in (("queued", host), ("plug", self._shared)):
            house.start(name, program("devices", "paho_device", name, broker, *options), "acked")
        house.await_devices("queued", "plug")
        self._queued = house.devices.pop("queued")
        self._await_queued(pi)

    def _acknowledged_by_mosquitto(self) -> set[int]:
        assert self._queued
        return self._queued.acknowledged(0)

    def _await_queued(self, pi: Machine) -> int:
        """Wait until a node has all that Mosquitto has acknowledged by now, and return how much that is."""
        self._await_sensor()
        numbers = self._acknowledged_by_mosquitto()
        wait_until(f"{pi.name} has all of Mosquitto's messages", lambda: numbers <= set(stored(pi)["queued"]))
        return len(numbers)

    def _let_queue_grow(self) -> None:
        """Wait for ten seconds' worth of messages, which is twice the time of a failover."""
        goal = len(self._acknowledged_by_mosquitto()) + 50
        wait_until("Mosquitto queues", lambda: len(self._acknowledged_by_mosquitto()) >= goal)

    def _cut_while_queueing(self, name: str) -> None:
        self._house.cut_power(name)
        self._let_queue_grow()

    def _reboot_beside(self, spare: Machine) -> None:
        """Reboot the live Pi. The spare's node restarts meanwhile, and must leave the free address alone."""
        self._house.cut_power("pi-1")
        spare.sh("systemctl", "restart", "raftberry")
        self._let_queue_grow()
        assert not spare.has_address(self._shared)
        self._house.switch_on("pi-1")
        self._house.await_devices("plug")
        assert self._first.has_address(self._shared)
