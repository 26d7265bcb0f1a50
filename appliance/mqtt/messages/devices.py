"""Keys that say which device sent a message. Pure functions.

Invariant: the same topic and payload give the same sensor in every version.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from itertools import islice
from typing import Final

from msgspec import Struct

from appliance.mqtt.messages.key_words import KEY_END_CHARACTERS, is_identifier
from appliance.mqtt.messages.lenient_json import MEMBERS_MAX, LongInteger, Members
from appliance.util.url_logins import without_url_logins

NAME_CHARACTERS_MAX: Final = 100
"""The longest model, id or channel. A longer text is no name."""

SHELLY_EVENTS: Final = "/events/rpc"

_RTL_433: Final = re.compile(r"rtl[_-]?433", re.IGNORECASE)
_RTL_433_KEYS: Final = ("mic", "battery_ok", "temperature_C", "temperature_F")
_DOMOTICZ_KEYS: Final = ("nvalue", "svalue", "svalue1")
_THEENGS: Final = "/BTtoMQTT/"
_RTLAMR_TYPES: Final = ("SCM", "SCM+", "IDM", "NetIDM", "R900", "R900BCD")
_RTLAMR_IDS: Final = ("ID", "EndpointID", "ERTSerialNumber")
_WMBUS_ID: Final = re.compile(r"[0-9a-fA-F]{8}")

_DEVICE_KEYS: Final = frozenset((
    "addr", "address", "chipid", "deveui", "device", "deviceid", "devid", "endpointid", "ertserialnumber", "id",
    "idx", "ieeeaddr", "imei", "mac", "macaddress", "meterid", "model", "nodeid", "sensor", "sensorid", "serial",
    "serialno", "serialnr", "serialnumber", "sn",
))  # fmt: skip
"""Keys that name the sender of a message, as `_plain` spells them."""

_ASSIGNING_KEYS: Final = _DEVICE_KEYS - {"id", "idx", "model"}
"""The others also number messages, or are shared by many devices. No key is ever added, since that renames series."""

_HINTING_KEYS: Final = frozenset((
    "boardid", "clientid", "devicename", "entityid", "host", "hostname", "location", "name", "room", "sensorname",
    "slaveid",
))  # fmt: skip
"""Keys that may name a sender, or say where one device is now. They only make the status ask, and name nothing."""

_PROBE_KEY: Final = "Id"
_PROBE_ID: Final = re.compile(r"[0-9A-Fa-f]{12,16}")
"""The serial number of a probe on Tasmota's 1-Wire bus."""

_SEPARATORS: Final = re.compile(r"[\W_]+")


class Device(Struct, frozen=True):
    """A device that shares its topic with others. The payload's `keys` gave its `name`.

    `is_certain` says that the sender is known to share its topic. Any other sender may have a topic of its own.
    """

    name: str
    keys: tuple[str, ...]
    is_certain: bool


def device_of(topic: str, content: Mapping[str, object]) -> Device | None:
    """Return the device that a JSON payload identifies on a shared topic, as those of rtl_433 and Domoticz do.

    Return None if it identifies none, or if the topic names the device already.
    """
    if is_domoticz(topic, content):
        idx = name_text(content["idx"])
        return None if idx in topic.split("/") else Device(idx, ("idx",), is_certain=True)
    keys = {"model": "model", "id": "id" if "id" in content else "ERTSerialNumber", "channel": "channel"}
    parts = {part: text for part, key in keys.items() if (text := name_text(content.get(key)))}
    if _THEENGS in topic:
        return None
    if "model" not in parts:
        return _meter_of(topic, content)
    is_certain = bool(_RTL_433.search(topic)) or any(key in content for key in _RTL_433_KEYS)
    if (len(parts) == 1 and not is_certain) or _is_named(_RTL_433.sub("", topic), parts):
        return None
    return Device("/".join(parts.values()), tuple(keys[part] for part in parts), is_certain)


def _meter_of(topic: str, content: Mapping[str, object]) -> Device | None:
    """Return the meter that a message of rtlamr or wmbusmeters identifies, unless the topic names it too.

    It is never certain, because both can be set to send only one meter.
    """
    message = content.get("Message")
    if content.get("Type") in _RTLAMR_TYPES and isinstance(message, tuple):
        inner = dict(message)
        key = next((key for key in _RTLAMR_IDS if key in inner), _RTLAMR_IDS[0])
        keys = "Type", f"Message.{key}"
        model, own = name_text(content["Type"]), name_text(inner.get(key))
    else:
        keys = "meter", "id"
        model, own = name_text(content.get("meter")), name_text(content.get("id"))
        name = _plain(name_text(content.get("name")))
        if not _WMBUS_ID.fullmatch(own) or (name and name in map(_plain, topic.split("/"))):
            return None
    if not model or not own or _is_named(topic, {"model": model, "id": own}):
        return None
    return Device(f"{model}/{own}", keys, is_certain=False)


def is_gateway(topic: str) -> bool:
    """Return whether a topic is that of rtl_433 or Domoticz. All names below it are those of the gateway's devices."""
    return bool(_RTL_433.search(topic)) or topic.startswith("domoticz/")


def shelly_events(topic: str, content: Mapping[str, object]) -> list[object]:
    """Return the events in a message of a Shelly, or an empty list for any other message."""
    params = content.get("params")
    if not topic.endswith(SHELLY_EVENTS) or not isinstance(params, tuple):
        return []
    events = dict(params).get("events")
    return events if isinstance(events, list) else []


def relayed_device(event: object) -> tuple[str, Members] | None:
    """Return the address and the values of the Bluetooth sensor that a Shelly's event relays, or else None."""
    data = dict(event).get("data") if isinstance(event, tuple) else None
    if not isinstance(data, tuple) or len(data) > MEMBERS_MAX:
        return None
    values = dict(data)
    address = name_text(values.get("address")) or name_text(values.get("addr"))
    return (address, tuple(each for each in data if each[0] not in ("address", "addr"))) if address else None


def sender_of(key: str, value: object) -> str:
    """Return the value as text if its key is one that identifies a device, such as `mac` or `serial`, or else ""."""
    return name_text(value) if len(key) <= KEY_END_CHARACTERS and _plain(key) in _DEVICE_KEYS else ""


def assigning_identifier(key: str, value: object) -> str:
    """Return the value as text if it tells whose the other values of its object are, or else ""."""
    if key == _PROBE_KEY:
        return value if isinstance(value, str) and _PROBE_ID.fullmatch(value) else ""
    # A board may call its one reading `sensor`.
    is_fraction = isinstance(value, float) and not value.is_integer()
    return name_text(value) if is_assigning_key(key) and not is_fraction else ""


def possible_senders(content: Mapping[str, object]) -> list[tuple[str, str]]:
    """Return the keys and values of an object that may tell its senders apart, although they name nothing.

    A number counts only as an identifier, because `room` may be a temperature.
    """
    return [
        (key, text)
        for key, value in islice(content.items(), MEMBERS_MAX)
        if len(key) <= KEY_END_CHARACTERS and _is_hinting(key) and (text := name_text(value))
        if is_identifier(key, value) or (isinstance(value, str) and any(map(str.isalpha, text)))
    ]


@lru_cache(maxsize=4_096)
def _is_hinting(key: str) -> bool:
    return _plain(key) in _HINTING_KEYS


def is_assigning_key(key: str) -> bool:
    return len(key) <= KEY_END_CHARACTERS and _is_assigning(key)


@lru_cache(maxsize=4_096)
def _is_assigning(key: str) -> bool:
    return key == _PROBE_KEY or _plain(key) in _ASSIGNING_KEYS


def mesh_node(content: Mapping[str, object]) -> str:
    """Return the node whose message a Meshtastic gateway relays, or else ""."""
    is_relayed = "payload" in content and name_text(content.get("sender")).startswith("!")
    return name_text(content.get("from")) if is_relayed else ""


def is_domoticz(topic: str, content: Mapping[str, object]) -> bool:
    if "idx" not in content:
        return False
    is_likely = topic.startswith("domoticz/") or any(key in content for key in _DOMOTICZ_KEYS)
    return is_likely and bool(name_text(content["idx"]))


def _is_named(topic: str, parts: Mapping[str, str]) -> bool:
    """Return whether the topic names the device: by its id, or by its model and channel."""
    levels = [_plain(level) for level in topic.split("/")]
    has_model = _plain(parts["model"]) in levels
    if has_model and "channel" in parts and _plain(parts["channel"]) in levels:
        return True
    if "id" not in parts:
        return has_model and "channel" not in parts
    own = _plain(parts["id"])
    # The shorter an id is, the likelier it is in a topic by chance.
    if len(own) >= 6:
        return any(own in level for level in levels)
    if own in levels and (has_model or len(own) >= 3):
        return True
    return own in _SEPARATORS.split(topic.rpartition("/")[2].lower())


def _plain(text: str) -> str:
    """Return a text's letters and digits, in lower case. Gateways drop or replace the other characters in topics."""
    return _SEPARATORS.sub("", text).lower()


def name_text(value: object) -> str:
    """Return a JSON number or short string as text for a device's name, or "" for any other value."""
    if isinstance(value, LongInteger):
        value = value.digits
    elif isinstance(value, float):
        value = f"{value:.0f}" if value.is_integer() else str(value)
    is_name = isinstance(value, str) and len(value) <= NAME_CHARACTERS_MAX
    return without_url_logins(str(value).strip()) if is_name else ""
