"""Parses a discovery message into its entities. Pure functions.

Invariant: no payload makes it fail, and a value of the wrong type counts as missing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Final

import msgspec
from msgspec import Struct

from appliance.limits import KIB
from appliance.names.topic_filters import HOME_ASSISTANT_PREFIX, TASMOTA_PREFIX

PREFIX: Final = f"{HOME_ASSISTANT_PREFIX}/"
PAYLOAD_BYTES_MAX: Final = 256 * KIB
ENTITIES_MAX: Final = 1_000
KEYS_PER_MESSAGE_MAX: Final = 5_000
TOPIC_CHARACTERS_MAX: Final = 512
TEXT_CHARACTERS_MAX: Final = 2_000
"""These limits bound the time and memory for one message, which any publisher may send."""

_CONFIG: Final = re.compile("[^/]+/(?:[^/]+/)?[^/]+/config")
_TASMOTA_CONFIG: Final = re.compile(f"{TASMOTA_PREFIX}/[^/]+/config")
_NO_STATE: Final = re.compile(r"command|cmd|\Aset_|\Aimage_|\Aurl_")
"""Parts of the keys, long and short, of topics that hold commands or pictures."""

_SHORT_KEYS: Final = {
    "action_template": "act_tpl",
    "action_topic": "act_t",
    "automation_type": "atype",
    "availability_topic": "avty_t",
    "brightness_state_topic": "bri_stat_t",
    "brightness_value_template": "bri_val_tpl",
    "components": "cmps",
    "connections": "cns",
    "current_temperature_template": "curr_temp_tpl",
    "current_temperature_topic": "curr_temp_t",
    "device": "dev",
    "device_class": "dev_cla",
    "enabled_by_default": "en",
    "entity_category": "ent_cat",
    "fan_mode_state_template": "fan_mode_stat_tpl",
    "fan_mode_state_topic": "fan_mode_stat_t",
    "identifiers": "ids",
    "mode_state_template": "mode_stat_tpl",
    "mode_state_topic": "mode_stat_t",
    "options": "ops",
    "payload_home": "pl_home",
    "payload_not_home": "pl_not_home",
    "payload_off": "pl_off",
    "payload_on": "pl_on",
    "percentage_state_topic": "pct_stat_t",
    "percentage_value_template": "pct_val_tpl",
    "platform": "p",
    "position_open": "pos_open",
    "position_template": "pos_tpl",
    "position_topic": "pos_t",
    "preset_mode_state_topic": "pr_mode_stat_t",
    "preset_mode_value_template": "pr_mode_val_tpl",
    "state_class": "stat_cla",
    "state_closed": "stat_clsd",
    "state_closing": "stat_closing",
    "state_jammed": "stat_jam",
    "state_locked": "stat_locked",
    "state_locking": "stat_locking",
    "state_off": "stat_off",
    "state_on": "stat_on",
    "state_open": "stat_open",
    "state_opening": "stat_opening",
    "state_stopped": "stat_stopped",
    "state_template": "stat_tpl",
    "state_topic": "stat_t",
    "state_unlocked": "stat_unlocked",
    "state_unlocking": "stat_unlocking",
    "state_value_template": "stat_val_tpl",
    "suggested_area": "sa",
    "target_humidity_state_template": "hum_state_tpl",
    "target_humidity_state_topic": "hum_stat_t",
    "temperature_high_state_template": "temp_hi_stat_tpl",
    "temperature_high_state_topic": "temp_hi_stat_t",
    "temperature_low_state_template": "temp_lo_stat_tpl",
    "temperature_low_state_topic": "temp_lo_stat_t",
    "temperature_state_template": "temp_stat_tpl",
    "temperature_state_topic": "temp_stat_t",
    "temperature_unit": "temp_unit",
    "unit_of_measurement": "unit_of_meas",
    "value_template": "val_tpl",
}
"""The short form of each key that is read."""


class UnreadableConfig(ValueError):
    """A discovery message cannot be parsed. The text says why."""


class ConfigObject(Struct, frozen=True):
    """A JSON object whose keys may be long or short. `outer` is the message around a component."""

    own: Mapping[str, object]
    outer: ConfigObject | None = None

    def get(self, key: str) -> object:
        """Return the value of a key, given in its long form, or that of its abbreviation, or None."""
        value = self.own.get(key)
        return self.own.get(_SHORT_KEYS.get(key, key)) if value is None else value

    def shared(self, key: str) -> object:
        """Return the value of a key in this component, or else in the device message around it."""
        value = self.get(key)
        return self.outer.get(key) if value is None and self.outer else value

    def text(self, key: str) -> str:
        value = self.get(key)
        return value[:TEXT_CHARACTERS_MAX].strip() if isinstance(value, str) else ""

    def topic(self, key: str) -> str:
        """Return the topic at a key, with `~` replaced by the base topic, or "" if there is none."""
        return self.expanded(self.shared(key))

    def expanded(self, topic: object) -> str:
        if not isinstance(topic, str):
            return ""
        base = self.shared("~")
        if isinstance(base, str) and len(base) <= TOPIC_CHARACTERS_MAX:
            if topic.startswith("~"):
                topic = base + topic[1:]
            elif topic.endswith("~"):
                topic = topic[:-1] + base
        return topic if len(topic) <= TOPIC_CHARACTERS_MAX else ""


class DiscoveryConfig:
    """A discovery message, for one entity or for a device with components. An empty one has no entity."""

    def __init__(self, payload: bytes) -> None:
        """Parse a payload. Raises UnreadableConfig."""
        if len(payload) > PAYLOAD_BYTES_MAX:
            raise UnreadableConfig(f"it has more than {PAYLOAD_BYTES_MAX} bytes")
        try:
            content = msgspec.json.decode(payload) if payload.strip() else {}
        except (msgspec.DecodeError, ValueError, RecursionError):
            raise UnreadableConfig("it is not valid JSON, or was cut") from None
        if not isinstance(content, dict):
            raise UnreadableConfig("it is no JSON object")
        self.root = ConfigObject(content)
        components = self.root.get("components")
        components = components if isinstance(components, dict) else {}
        if len(components) > ENTITIES_MAX:
            raise UnreadableConfig(f"it has more than {ENTITIES_MAX} components")
        self._components = [
            ConfigObject(each, self.root) for each in components.values() if isinstance(each, dict)
        ]
        device = self.root.get("device")
        self.device = ConfigObject(device if isinstance(device, dict) else {})

    def entities(self, topic: str) -> list[tuple[str, ConfigObject]]:
        """Return the message's entities, each as its platform, such as `sensor`, and its config.

        topic: the discovery topic of the message, under PREFIX.
        """
        platform = topic.split("/")[1]
        if platform != "device":
            return [(platform, self.root)]
        # A component with nothing but its platform was removed.
        return [(each.text("platform"), each) for each in self._components if len(each.own) > 1]

    def state_topics(self) -> Iterator[str]:
        """Yield the topics at which the message's entities publish their states. They may have wildcards."""
        members = (
            (each, key, value) for each in (self.root, *self._components) for key, value in each.own.items()
        )
        for entity, key, value in islice(members, KEYS_PER_MESSAGE_MAX):
            if isinstance(value, str) and _names_state(entity, key) and (topic := entity.expanded(value)):
                yield topic


def discovery_filters(own_prefix: str) -> list[str]:
    """Return the filters of all discovery topics. `own_prefix` is the cluster's setting, which may be empty."""
    prefixes = (PREFIX, f"{own_prefix}/") if own_prefix else (PREFIX,)
    filters = [f"{prefix}{levels}/config" for prefix in prefixes for levels in ("+/+", "+/+/+")]
    return [*filters, f"{TASMOTA_PREFIX}/+/config"]


def is_discovery(topic: str, own_prefix: str = "") -> bool:
    return topic.endswith("/config") and (is_tasmota(topic) or bool(with_usual_prefix(topic, own_prefix)))


def is_tasmota(topic: str) -> bool:
    return _TASMOTA_CONFIG.fullmatch(topic) is not None


def with_usual_prefix(topic: str, own_prefix: str) -> str:
    """Return a Home Assistant discovery topic with PREFIX instead of `own_prefix`, or "" for any other topic."""
    prefix = f"{own_prefix}/" if own_prefix and topic.startswith(f"{own_prefix}/") else PREFIX
    is_config = topic.startswith(prefix) and _CONFIG.fullmatch(topic, len(prefix))
    return PREFIX + topic.removeprefix(prefix) if is_config else ""


def _names_state(entity: ConfigObject, key: str) -> bool:
    if key in ("topic", "t"):
        # A device trigger has its actions there, but a camera its pictures.
        return entity.get("automation_type") is not None
    return key.endswith(("_topic", "_t")) and not _NO_STATE.search(key)
