"""The record of which tokens were used at this node, and of the sensors that may know no other node.

Invariant: it is in memory only, so that reads write nothing. Unlike the arrivals, it never forgets a token that exists:
the owner revokes those that it does not list. Times are monotonic, because a Pi's clock jumps after a boot.
Loop thread.
"""

from __future__ import annotations

import re
from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable
from typing import Final

from msgspec import Struct

from appliance.limits import TOKENS_MAX
from appliance.model import MemberId
from appliance.node.access.tokens import hash_bearer
from appliance.node.status.arrivals import DETAIL_CHARACTERS_MAX, shown
from appliance.state.access import AccessTable
from appliance.times.clock import Clock
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.usage_pb2 import NodeUsage

SENSORS_MAX: Final = 2_000
"""As many as a port has connections. Beyond it, the one that was seen longest ago is forgotten."""

SENSORS_NAMED_MAX: Final = 10
SENSOR_GONE_NS: Final = 8 * 86_400 * SECOND_NS
"""A job that runs once a week still counts as a sensor."""

AGENT_CHARACTERS_MAX: Final = 80

_OWN_AGENT: Final = re.compile(r"raftberry-\S+ \(nodes=(\d+)(; keeps-members)?\)")
"""`user_agent` of clients/python/raftberry_client.py makes it."""


class _TokenUse(Struct):
    last_ns: int = 0
    address: str = ""
    agent: str = ""
    refusal_ns: int = 0
    refusal: str = ""


class _Sensor(Struct, frozen=True):
    token: str
    address: str
    agent: str


class _SensorUse(Struct):
    last_ns: int = 0
    members_told: int = 0


class Usage:
    def __init__(self, table: Callable[[], AccessTable], clock: Clock) -> None:
        self._table = table
        self._clock = clock
        self._since_ns = clock.monotonic_ns()
        self._members: frozenset[MemberId] = frozenset()
        self._tokens: dict[bytes, _TokenUse] = {}
        self._sensors: OrderedDict[_Sensor, _SensorUse] = OrderedDict()
        self._recent: set[Hashable] = set()
        self._recent_s = 0
        self.before_report: set[Callable[[], object]] = set()
        """Functions that note the requests that are still open, such as a watch that began months ago."""

    def is_repeated(self, caller: Hashable) -> bool:
        """Return whether this was asked for the same caller before, in this second."""
        second = self._clock.monotonic_ns() // SECOND_NS
        if second != self._recent_s or len(self._recent) >= SENSORS_MAX:
            self._recent_s = second
            self._recent.clear()
        if caller in self._recent:
            return True
        self._recent.add(caller)
        return False

    def note_token(self, authorization: str | None, address: str, agent: str) -> str:
        """Record a request with `Bearer TOKEN`, also a refused one. Return the token's name, or "" if it is unknown."""
        if not authorization:
            return ""
        known = self._table().by_hash
        digest = _digest(authorization)
        if (record := known.get(digest)) is None:
            return ""
        if (use := self._tokens.get(digest)) is None:
            if len(self._tokens) >= 2 * TOKENS_MAX:
                self._tokens = {key: kept for key, kept in self._tokens.items() if key in known}
            use = self._tokens[digest] = _TokenUse()
        use.last_ns = self._clock.monotonic_ns()
        use.address = address
        use.agent = agent[:AGENT_CHARACTERS_MAX]
        return record.name

    def name_of(self, authorization: str | None) -> str:
        """Return the name of the token in `Bearer TOKEN`, or "". It tells senders apart where none needs a token."""
        record = self._table().by_hash.get(_digest(authorization)) if authorization else None
        return record.name if record else ""

    def note_refusal(self, name: str, detail: str) -> None:
        """Record why a request with the token of this name was refused. `detail` must quote no password."""
        if (record := self._table().tokens.get(name)) is not None:
            now_ns = self._clock.monotonic_ns()
            use = self._tokens.setdefault(record.hash, _TokenUse(now_ns))
            use.refusal_ns = now_ns
            use.refusal = shown(detail, DETAIL_CHARACTERS_MAX)

    def note_sensor(self, token: str, address: str, agent: str, *, members_told: int = 0) -> None:
        """Record an admitted request for readings or keys, or one that was told the addresses of so many members."""
        sensor = _Sensor(token, address, agent[:AGENT_CHARACTERS_MAX])
        if (use := self._sensors.get(sensor)) is None:
            if len(self._sensors) >= SENSORS_MAX:
                self._sensors.popitem(last=False)
            use = self._sensors[sensor] = _SensorUse()
        self._sensors.move_to_end(sensor)
        use.last_ns = self._clock.monotonic_ns()
        use.members_told = members_told or use.members_told

    def note_members(self, members: Iterable[MemberId]) -> None:
        """Record the present members. One that leaves takes its uses along, so only later ones are all known."""
        present = frozenset(members)
        if self._members - present:
            self._since_ns = self._clock.monotonic_ns()
        self._members = present

    def report(self) -> NodeUsage:
        for note_open in self.before_report:
            note_open()
        now_ns = self._clock.monotonic_ns()
        offset_ns = self._clock.wall_ns() - now_ns
        report = NodeUsage(since_unix_nano=self._since_ns + offset_ns)
        known = self._table().by_hash
        for digest, use in self._tokens.items():
            if digest in known:
                report.tokens.add(
                    hash=digest,
                    last_unix_nano=use.last_ns + offset_ns,
                    address=_shown_address(use.address),
                    client=shown(use.agent.partition(" ")[0]),
                    refusal_unix_nano=use.refusal_ns + offset_ns if use.refusal else 0,
                    refusal=use.refusal,
                )
        bound = {
            (sensor.token, sensor.address): None
            for sensor, use in reversed(self._sensors.items())
            if now_ns - use.last_ns < SENSOR_GONE_NS and not _knows_others(sensor, use)
        }
        report.bound_sensor_count = len(bound)
        for token, address in list(bound)[:SENSORS_NAMED_MAX]:
            report.bound_sensors.append(f"{token or 'a program'} at {_shown_address(address)}")
        return report


def _digest(authorization: str) -> bytes:
    return hash_bearer(authorization.partition(" ")[2].strip())


def _knows_others(sensor: _Sensor, use: _SensorUse) -> bool:
    """Return whether a sensor surely knows another node, also after its next start."""
    found = _OWN_AGENT.match(sensor.agent)
    return found is not None and (int(found[1]) > 1 or (bool(found[2]) and use.members_told > 1))


def _shown_address(address: str) -> str:
    return shown(address.removeprefix("::ffff:"))
