"""Writes a configuration as text, for a support bundle."""

from __future__ import annotations

import msgspec

from appliance.config.load import SECTIONS, Config
from appliance.util.mqtt_address import without_login


def configuration_text(config: Config) -> str:
    """Dump the effective configuration by section and key, without the MQTT broker's credentials."""
    if config.mqtt.url:
        mqtt = msgspec.structs.replace(config.mqtt, url=without_login(config.mqtt.url))
        config = msgspec.structs.replace(config, mqtt=mqtt)
    lines: list[str] = []
    for section in SECTIONS:
        options = getattr(config, section)
        lines.append(f"[{section}]")
        lines += [
            f"{field.encode_name} = {getattr(options, field.name)!r}"
            for field in msgspec.structs.fields(options)
        ]
    return "\n".join([*lines, ""])
