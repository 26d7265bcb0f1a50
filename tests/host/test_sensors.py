"""The CPU's temperature among the other sensors of /sys."""

from __future__ import annotations

from pathlib import Path

import pytest

from appliance.host.sensors import read_sensors

WIRED = {"hwmon/hwmon0/name": "w1_slave_temp", "hwmon/hwmon0/temp1_input": "4000"}


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({}, None),
        ({"hwmon/hwmon1/name": "nvme", "hwmon/hwmon1/temp1_input": "30000"}, None),
        ({"hwmon/hwmon1/name": "cpu_thermal", "hwmon/hwmon1/temp1_input": "48312"}, 48.312),
        ({"hwmon/hwmon1/name": "cpu_thermal", "hwmon/hwmon1/temp1_input": ""}, None),
        ({"thermal/thermal_zone0/type": "cpu0-thermal", "thermal/thermal_zone0/temp": "-5000"}, -5.0),
        (
            {
                "hwmon/hwmon1/name": "acpitz",
                "hwmon/hwmon1/temp1_input": "27000",
                "hwmon/hwmon2/name": "coretemp",
                "hwmon/hwmon2/temp1_input": "61000",
                "hwmon/hwmon2/temp10_input": "55000",
            },
            61.0,
        ),
    ],
)
def test_only_the_sensor_of_the_cpu_is_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, files: dict[str, str], expected: float | None
) -> None:
    for name, text in (WIRED | files).items():
        file = tmp_path / "class" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{text}\n")
    opened: list[Path] = []
    open_file = Path.open
    monkeypatch.setattr(Path, "open", lambda path, *a, **k: opened.append(path) or open_file(path, *a, **k))
    assert read_sensors(sys_path=tmp_path).get("cpu_temperature_celsius") == expected
    assert [file.name for file in opened if file.parent.name == "hwmon0"] == ["name"]
