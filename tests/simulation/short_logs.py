"""The options of a node that keeps no log, so that others need its snapshots."""

from __future__ import annotations

from appliance.replication.options import NodeOptions

KEEPS_NO_LOG = NodeOptions(watch_keep_bytes=0, checkpoint_bytes_min=1 << 40)
