"""Sensors on the pins of the Pis: a made-up /sys in the place of the real one, so no option names it."""

from __future__ import annotations

import os

from tests.host.fake_sys import AFTER_RESET, BAD_CRC, I2C, ZEROS, FakeSys, w1_slave
from tests.system.house.machines import Machine

BAD_PROBES = {
    "28-0000000000a1": (BAD_CRC, "checksum (CRC) is wrong"),
    "28-0000000000a2": (ZEROS, "sends only zeros"),
    "28-0000000000a3": (AFTER_RESET, "85 °C, its value after a reset"),
}
"""The answer of each probe that gives no reading, and the words that the owner gets."""

HANGING_PROBE = "28-0000000000a4"


def with_good_sensors(machine: Machine) -> FakeSys:
    fake = _mount(machine)
    fake.probe(w1_slave(-18.5))
    fake.bme280()
    fake.iio(f"{I2C}/1-0023", "bh1750", in_illuminance_raw=300, in_illuminance_scale="0.833333")
    fake.hwmon(f"{I2C}/1-0044", "sht4x", temp1_input=19_500, humidity1_input=61_020)
    return fake


def with_bad_sensors(machine: Machine) -> None:
    fake = _mount(machine)
    for name, (text, _) in BAD_PROBES.items():
        fake.probe(text, name)
    file = fake.probe("", HANGING_PROBE)
    file.unlink()
    os.mkfifo(file)


def _mount(machine: Machine) -> FakeSys:
    """Put a made-up /sys at /sys/bus, and lead the kernel's own paths into it. All its files are thus below /sys."""
    fake = FakeSys(machine.root / "opt/pins")
    for bus in ("w1", "iio"):
        (fake.root / bus).symlink_to(f"bus/{bus}")
    (fake.root / "classes").mkdir()
    (fake.root / "classes/hwmon").symlink_to("/sys/bus/class/hwmon")
    machine.sh("mount", "--bind", "/opt/pins", "/sys/bus")
    machine.sh("mount", "--bind", "/opt/pins/classes", "/sys/class")
    return fake
