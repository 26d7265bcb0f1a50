"""The time zone of a container's host, for the commands that its owner types through packaging/container/raftberry."""

from __future__ import annotations

import os
import sys
import time
from typing import Final

from appliance.times.unknown_zone import is_unknown_zone

HOST_ZONE_VARIABLE: Final = "_RAFTBERRY_HOST_TZ"
"""A value for TZ. Without the underscore, earlier images would take it for an unknown option."""


def adopt_host_zone() -> None:
    """Make the host's zone this process's own, unless the owner has given the container a TZ.

    Warn if the resulting zone is unknown.
    """
    if (zone := os.environ.get(HOST_ZONE_VARIABLE)) and not os.environ.get("TZ"):
        os.environ["TZ"] = zone
        time.tzset()
    zone = os.environ.get("TZ", "")
    if not (time.timezone or time.daylight) and is_unknown_zone(zone):
        print(
            f"raftberry: warning: this machine does not know the time zone {zone!r}, so local times are in UTC, "
            "whatever their label says. Set TZ to a name such as Europe/Rome",
            file=sys.stderr,
        )
