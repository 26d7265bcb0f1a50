"""The headers by which a cluster that forwards and one that receives know each other. Pure functions.

Each request names its sender in FROM_HEADER. The answer names in REACHES_HEADER the clusters that readings go on to.
The sender stores those, and so refuses their requests in turn: no reading returns to a cluster that it came from.
"""

from __future__ import annotations

from typing import Final, NamedTuple
from urllib.parse import parse_qsl, urlencode

from appliance.names.globs import literal_prefix

FROM_HEADER: Final = "x-raftberry-from"
REACHES_HEADER: Final = "x-raftberry-reaches"

INTEGERS_HEADER: Final = "x-raftberry-integers"
"""With it, the request's series hold integers at the site. A field's type does not tell: `5i` may precede `5.5`."""

REACHES_SUFFIX: Final = "/reaches"
"""The record of a position with the last REACHES_HEADER: the ids of clusters, separated by spaces."""

REACHES_CHARACTERS_MAX: Final = 64 * 17
"""The ids of 64 clusters. A proxy refuses a much longer header."""


class Site(NamedTuple):
    """A cluster that forwards, and the globs of the series that it sends."""

    cluster_id: str = ""
    sensor: str = "*"
    metric: str = "*"
    name: str = ""
    """The name by which its series are kept apart from those of other sites. Empty if they need not be."""

    @classmethod
    def of(cls, header: str) -> Site:
        fields = dict(parse_qsl(header))
        return cls(**{name: fields[name] for name in cls._fields if name in fields})

    def header(self) -> str:
        return urlencode(self._asdict())

    def may_share_series(self, sensor: str, metric: str) -> bool:
        """Return whether these globs may match one of its series. Forwarding changes only the end of a name."""
        return _may_overlap(self.sensor, sensor) and _may_overlap(self.metric, metric)


def _may_overlap(glob: str, other: str) -> bool:
    shorter, longer = sorted((literal_prefix(glob), literal_prefix(other)), key=len)
    return longer.startswith(shorter)
