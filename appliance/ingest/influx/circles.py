"""Refuses the readings of a cluster that they would be forwarded back to. names/sites.py has the protocol."""

from __future__ import annotations

from appliance.model import hex_id
from appliance.names.sites import REACHES_CHARACTERS_MAX, REACHES_SUFFIX, Site
from appliance.node.runtime import Node


def reached_clusters(node: Node, site: Site) -> list[str]:
    """Return the ids of this cluster, and of those to which it may forward the readings of a site."""
    table = node.state.settings.forwarding
    further: set[str] = set()
    for receiver in table.receivers.values():
        record = table.record(receiver.position_id, REACHES_SUFFIX)
        if record and site.may_share_series(receiver.sensor, receiver.metric):
            further.update(record.value.decode("ascii", "ignore").split())
    return [hex_id(node.cluster_id), *sorted(further)]


def reaches_header(cluster_ids: list[str]) -> str:
    return " ".join(cluster_ids)[:REACHES_CHARACTERS_MAX]
