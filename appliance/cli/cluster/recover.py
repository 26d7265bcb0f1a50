"""recover: makes a new cluster of one node when the majority is lost for good."""

from __future__ import annotations

import os

import click

from appliance.cli.common import note, output_option
from appliance.cli.main import EXIT_ERROR, EXIT_OK
from appliance.cli.output import emit_one
from appliance.config.load import load
from appliance.host.machine_id import machine_id
from appliance.model import hex_id
from appliance.node.recovery.force_new_cluster import examine
from appliance.node.recovery.force_new_cluster import force_new_cluster as found_anew
from appliance.node.recovery.restoring import opened_for_its_owner
from appliance.times.clock import system_random


@click.command()
@click.option("--force-new-cluster", is_flag=True, help="Confirm that you want a new cluster. Required.")
@click.option("--name", help="Name of this node.  [default: as configured, or the host name]")
@click.option("--data", metavar="DIR", help="Data directory.  [default: as configured]")
@click.option(
    "--peer-address", metavar="HOST:PORT", help="Address for other nodes.  [default: as configured]"
)
@click.option("--yes", is_flag=True, help="Carry out the recovery. The node leaves its old cluster for good.")
@output_option
def recover(
    force_new_cluster: bool,
    name: str | None,
    data: str | None,
    peer_address: str | None,
    yes: bool,
    output: str,
) -> int:
    """Make this node the only member of a new cluster, after a majority is lost for good. Stop the node first.

    Without --yes, the command only says what the node holds and what may be lost. Acknowledged writes that never
    reached this node are lost, so run it on the node with the highest last index.

    The cluster gets a new id. An old member that meets this node stops serving, until you let it join again with
    `raftberry join ... --discard-data`.

    \b
    Example: raftberry recover --force-new-cluster --data /var/lib/raftberry
    """
    if not force_new_cluster:
        raise click.UsageError("say --force-new-cluster; with a majority alive nothing has to be recovered")
    flags = {"node.name": name, "storage.data": data, "peer.address": peer_address}
    config = load(path=None, environment=os.environ, flags=flags)
    rng = system_random()
    with opened_for_its_owner(config.data, name=config.node.name) as directory:
        holding = examine(directory)
        row = {
            "data": str(directory.path),
            "last_index": holding.last.index,
            "last_term": holding.last.term,
            "known_committed_index": holding.committed_index,
            "members": ", ".join(sorted(member.name for member in holding.configuration.members)),
        }
        if not yes:
            emit_one(row, output)
            note(
                f"Everything up to index {holding.last.index} is kept, acknowledged or not. What was acknowledged "
                "behind it, by nodes that are lost now, is lost. If another node of the old cluster still runs or "
                "holds a higher index, stop here and use that one. Nothing was changed; add --yes to go on."
            )
            return EXIT_ERROR
        found_anew(
            directory,
            draw_cluster_id=lambda: rng.getrandbits(64) or 1,
            peer_address=config.advertised_peer_address,
            machine_id=machine_id(),
        )
        emit_one(row | {"cluster_id": hex_id(directory.identity.cluster_id)}, output)
    note(
        "start the node now; the other machines join again: `sudo raftberry invite` here, and there the line that it "
        "prints with --discard-data"
    )
    return EXIT_OK
