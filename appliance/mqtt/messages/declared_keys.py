"""Finds the name and the time of an object by the keys that the owner has declared for its topic. Pure functions."""

from __future__ import annotations

from typing import NamedTuple

from appliance.limits import MQTT_KEY_CHARACTERS_MAX
from appliance.mqtt.messages.devices import NAME_CHARACTERS_MAX, name_text
from appliance.mqtt.messages.leaves import name_part
from appliance.mqtt.messages.lenient_json import Members
from appliance.mqtt.messages.payload_times import OwnTime, own_time
from appliance.names.from_tags import shortened
from appliance.state.settings.topic_keys import TopicKeys, plain_key
from appliance.times.time_slice import ITEMS_PER_STEP, Steps
from appliance.util.url_logins import without_url_logins


class DeclaredObject(NamedTuple):
    """The parts of an object's name, its time, and its other members. `time` is None if no key is declared for it."""

    parts: list[str]
    time: OwnTime | None
    members: Members


def declared_object(members: Members, keys: TopicKeys, now_ns: int) -> Steps[DeclaredObject]:
    """Take the declared keys out of an object and the objects in it. Those in its lists are items of their own."""
    parts: dict[str, list[str]] = {plain_key(key): [] for key in keys.names}
    times: dict[str, object] = {}

    def take(path: str, value: object) -> bool:
        ending = f".{plain_key(path)}"
        if keys.time and not times and ending.endswith(f".{plain_key(keys.time)}"):
            times[path] = value
            return own_time(times, now_ns, [path]).time_ns is not None
        key = next((key for key in parts if ending.endswith(f".{key}")), None)
        if key is None or not (text := value.strip() if isinstance(value, str) else name_text(value)):
            return False
        parts[key].append(name_part(key, shortened(without_url_logins(text), NAME_CHARACTERS_MAX)))
        return True

    def others(members: Members, prefix: str) -> Steps[Members]:
        kept: list[tuple[str, object]] = []
        for count, (key, value) in enumerate(members, start=1):
            if isinstance(value, tuple):
                # Only the end of a path can match, and the whole would make the cost quadratic.
                inner = yield from others(value, f"{prefix}{key}."[-2 * MQTT_KEY_CHARACTERS_MAX :])
                kept.append((key, inner))
            elif not take(prefix + key, value):
                kept.append((key, value))
            if count % ITEMS_PER_STEP == 0 or isinstance(value, tuple):
                yield
        return tuple(kept)

    members = yield from others(members, "")
    time = own_time(times, now_ns, list(times)) if keys.time else None
    return DeclaredObject([part for texts in parts.values() for part in texts], time, members)
