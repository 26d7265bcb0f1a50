"""Evaluates silence alarms by device. The state has an instance for each sensor, and a device may have many sensors.

A Tasmota plug sends `SENSOR` all day and `INFO1` once. So only the sensor that was seen last fires for its device,
and a reading of any other one resolves the alarm. The owner's grouping does not count: two devices on one tile still
die one by one. A sensor that only announces `online` neither fires nor resolves an alarm: a gateway says that of
dead devices too.

Invariant: devices come from descriptions, which `apply` must not read. So the leader decides, and the log has only
the transitions. The table of devices is a cache, built in slices when a silence alarm is due or firing. Loop thread
only.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from typing import Final

from appliance.devices.descriptions import SLICE_SERIES, Descriptions
from appliance.names.relayed import RELAYED
from appliance.state import StateMachine
from appliance.state.alarms.availability import asks_for_availability
from appliance.state.alarms.instances import AlarmInstance
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.series.row import Series

PAUSE_NS: Final = SECOND_NS
PAUSE_PER_SENSOR_NS: Final = 10 * MILLISECOND_NS
"""The least time between two searches for changed descriptions. Each new series counts as such a change."""


class SilentDevices:
    """Maps sensors to devices, and picks the silence alarms that fire or resolve for each device.

    It serves one term of a leader, so no snapshot replaces the state that it searches.
    """

    def __init__(self) -> None:
        self._device_of: dict[Names, str] = {}
        self._sensors_of: dict[str, list[Names]] = {}
        self._search: Iterator[bool] | None = None
        self._links_version = -1
        self._descriptions_version: Hashable = None
        self._paused_until_ns = 0

    def search_some(self, state: StateMachine) -> bool:
        """Map the next slice of sensors to their devices. Return whether the search is unfinished."""
        if self._search is not None and not next(self._search, False):
            self._search = None
        return self._search is not None

    def ensure_devices(self, state: StateMachine, silences: Sequence[AlarmInstance], elapsed_ns: int) -> bool:
        """Return whether the table of devices is current for these instances. Start its rebuild if it is stale."""
        if self._search is not None:
            return False
        version = Descriptions(state).version
        if (
            self._links_version != state.alarms.links_version
            or (self._descriptions_version != version and elapsed_ns >= self._paused_until_ns)
            or any(one.key[1:] not in self._device_of for one in silences)
        ):
            self._links_version = state.alarms.links_version
            self._descriptions_version = version
            self._paused_until_ns = elapsed_ns + PAUSE_NS + PAUSE_PER_SENSOR_NS * len(state.alarms.instances)
            self._search = self._map_devices(state)
        return not self.search_some(state)

    def last_seen_by_device(
        self, state: StateMachine, due: Sequence[AlarmInstance], wall_ns: int
    ) -> set[AlarmInstance]:
        """Return for each device with a due silence alarm the instance to fire: that of its last seen sensor.

        A device that is firing already has none. One that only announces its availability fires when it has been
        offline for the whole time.
        """
        found: set[AlarmInstance] = set()
        for group, _ in self._by_device(state, due):
            measuring = [one for one in group if not _announcement_of(state, one)]
            candidates = measuring or [one for one in group if not _is_announced_online(state, one)]
            if candidates and not any(one.is_firing for one in group):
                last = max(candidates, key=_recency)
                if not _is_newly_offline(state, last, wall_ns):
                    found.add(last)
        return found

    def revived(
        self, state: StateMachine, firing: Sequence[AlarmInstance], elapsed_ns: int
    ) -> list[AlarmInstance]:
        """Return the firing instances whose device has since sent under another sensor, and is not silent again.

        An announcement that says `online` is among them, since its device is back.
        """
        found: list[AlarmInstance] = []
        for group, own in self._by_device(state, firing):
            sending = (
                one for one in group if not (one.is_bad or one.silent_before_ns or _may_be_will(state, one))
            )
            last_seen_ns = max(
                (one.since_ns for one in sending if not _announcement_of(state, one)), default=0
            )
            found += [
                one
                for one in own
                if max(one.since_ns, elapsed_ns - one.rule.for_ns) < last_seen_ns
                or _is_announced_online(state, one)
            ]
        return found

    def _by_device(
        self, state: StateMachine, silences: Sequence[AlarmInstance]
    ) -> Iterator[tuple[list[AlarmInstance], list[AlarmInstance]]]:
        """Group `silences` by alarm and device. Yield all instances of each group, and those that are in `silences`."""
        given: dict[tuple[str, str], list[AlarmInstance]] = {}
        for instance in silences:
            given.setdefault((instance.key[0], self._device_of[instance.key[1:]]), []).append(instance)
        for (alarm, device), own in given.items():
            keys = ((alarm, *sensor) for sensor in self._sensors_of[device])
            yield list(filter(None, map(state.alarms.instances.get, keys))), own

    def _map_devices(self, state: StateMachine) -> Iterator[bool]:
        """Build the table between sensors and devices, yielding after each slice. Publish it at the end."""
        descriptions = Descriptions(state)
        device_of: dict[Names, str] = {}
        sensors_of: dict[str, list[Names]] = {}
        for instance in list(state.alarms.instances.values()):
            sensor = instance.key[1:]
            if not instance.rule.is_silence or sensor in device_of:
                continue
            # After a start, the links have yet to find a metric of the sensor.
            while not instance.named_by and not state.alarms.is_linked:
                state.alarms.search_some()
                yield True
            device = descriptions.describe(sensor[0], instance.named_by, without_owner=True).device
            device_of[sensor] = "/".join(sensor) if sensor[1] else device.partition(f"/{RELAYED}.")[0]
            sensors_of.setdefault(device_of[sensor], []).append(sensor)
            if not len(device_of) % SLICE_SERIES:
                yield True
        self._device_of = device_of
        self._sensors_of = sensors_of


def _announcement_of(state: StateMachine, instance: AlarmInstance) -> Series | None:
    """Return the series of a sensor that only announces its availability, unless the rule asks for just that."""
    rule = instance.rule
    series = state.alarms.naming_series_of(instance)
    if series is None or not state.alarms.availability.is_announcement(series, rule.for_ns):
        return None
    return None if rule.names_one_sensor or asks_for_availability(rule) else series


def _is_announced_online(state: StateMachine, instance: AlarmInstance) -> bool:
    series = _announcement_of(state, instance)
    return series is not None and series.last_value == 1


def _may_be_will(state: StateMachine, instance: AlarmInstance) -> bool:
    """Return whether the sensor's last reading may be an MQTT will: it has only availability, and that is 0.

    `apply` takes a 0 of a `status` for a sign of life, so the leader must discount it.
    """
    series = state.alarms.naming_series_of(instance)
    return (
        series is not None
        and state.alarms.availability.may_be_availability(series)
        and series.last_value == 0
    )


def _is_newly_offline(state: StateMachine, instance: AlarmInstance, wall_ns: int) -> bool:
    """Return whether a sensor that only has availability said `offline` within the rule's time. `apply` ignores
    that.

    So a script that keeps reporting a lost connection is not silent.
    """
    series = state.alarms.naming_series_of(instance)
    if series is None or not state.alarms.availability.is_offline_at_zero(series) or series.last_value != 0:
        return False
    return abs(wall_ns - series.last_time) < instance.rule.for_ns


def _recency(instance: AlarmInstance) -> tuple[int, str]:
    return instance.since_ns - instance.silent_before_ns, instance.key[1]
