"""Prepares the data directory for a serving phase: decides whether the node starts anew, and gives it the secret's CA.

Invariant: the secret never replaces the CA of a directory that stays in its cluster. Such a node starts whatever has
become of the secret, and reports it. Runs before a port opens.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator
from pathlib import Path

from appliance.config.load import Config
from appliance.daemon.founding.unused import is_unused, start_anew
from appliance.errors import ConfigurationError
from appliance.host.machine_id import MDNS_DOMAIN, advertised_host, host_name
from appliance.model import MachineId, Member
from appliance.replication.status import Problem
from appliance.security.cluster_secret import is_from_secret, load_authority
from appliance.security.keyring import Authority, Keyring
from appliance.storage.directory import DataDirectory, discard
from appliance.storage.identity import Identity, stored_identity, stored_name
from appliance.storage.lmdb_files import CheckDepth
from appliance.util.shell import shell_command

log = logging.getLogger(__name__)


def secret_authority(config: Config) -> Authority | None:
    """Return the CA of cluster.secret_file, or None if that is not set. Raises ConfigurationError."""
    file = config.cluster.secret_file
    return load_authority(Path(file), config.runtime_directory) if file else None


def give_up_if_expendable(config: Config, machine_id: MachineId) -> None:
    """Discard the directory of an unused node that is on another machine, or that its files place in another cluster.

    Raises InDoubt, DataDirectoryRefused and ConfigurationError, with nothing changed.
    """
    if not stored_name(config.data):
        return
    with DataDirectory.open_as_found(config.data, depth_min=CheckDepth.RECENT) as directory:
        identity = directory.identity
        is_moved = not identity.belongs_to(machine_id)
        if identity.cluster_id:
            if (is_moved or _awaits_founding(config, identity)) and is_unused(directory):
                secret_authority(config)  # raises before anything is given up
                start_anew(directory)
            return
    # An image of a waiting node must not bring back an id that has voted since. Only a proposed id can be a founder's.
    keeps_id = identity.members and identity.name == config.new_name
    if is_moved or (config.cluster.secret_file and not keeps_id):
        discard(config.data)


def take_secret(config: Config, identity: Identity) -> list[Problem]:
    """Give a blank node the secret's CA, and open it to the network. Return why another node does not use the secret.

    Raises ConfigurationError if a blank node cannot use it.
    """
    try:
        authority = secret_authority(config)
    except ConfigurationError as error:
        if not identity.cluster_id:
            raise
        return [
            _problem(f"{error}. This node continues with the CA that it has. Fix that file, and restart it")
        ]
    if authority is None:
        return []
    keyring = Keyring(config.data)
    if not identity.cluster_id:
        install_secret(config, keyring, authority)
    elif keyring.authority is None and len(identity.members) == 1:
        # It would make a random CA otherwise.
        keyring.set_authority(authority)
    elif keyring.authority is None or keyring.authority.pem != authority.pem:
        return [
            _problem(
                f"{config.cluster.secret_file} is not the secret of this node's cluster, which is in use, and keeps "
                "its data and its CA. To leave it so, put the right secret back, or remove secret_file and "
                "initial_members. If a cluster with this secret exists, type `sudo raftberry join HOST "
                "--discard-data` here, with one of its members: the data moves to a folder, and `status` then says "
                "how to import its readings. Only if there is none yet, make this node its first member, with "
                "`sudo raftberry backup FILE` and `sudo raftberry restore FILE --replace`, and let the others join it"
            )
        ]
    return []


def list_problems(config: Config, members: Iterable[Member]) -> Iterator[Problem]:
    """Yield how the members of a cluster from a secret differ from this node's list."""
    listed = set(config.cluster.initial_members)
    if not (config.cluster.secret_file and listed):
        return
    names = {member.name for member in members}
    if absent := ", ".join(sorted(listed - names)):
        join = shell_command("sudo raftberry join", config.node.name if config.listed_address else "HOST")
        yield Problem(
            "members_differ",
            f"listed in cluster.initial_members, but no member: {absent}. To add a device, type `{join}` on it. "
            "A member of an earlier cluster stays stopped for that, and needs --discard-data. If a device is "
            "permanently gone, take it off the list, and restart this node: until then, it can join with the secret",
        )
    if unlisted := ", ".join(sorted(names - listed)):
        yield Problem(
            "members_differ",
            f"a member, but not in cluster.initial_members: {unlisted}. List each on all devices, and restart them "
            "one by one. Otherwise the listed ones bootstrap a second cluster if their disks are wiped. If a device is "
            "permanently gone, type `sudo raftberry members remove NAME` instead: a dead voter still counts for the "
            "size of the majority",
        )


def check_configuration_read(config: Config) -> None:
    """Raise ConfigurationError if a node without a cluster lacks files that may name its cluster or its data."""
    if not config.unread:
        return
    identity = stored_identity(config.data)
    if identity is None or not identity.cluster_id:
        raise ConfigurationError(config.unread)
    log.error("configuration: %s", config.unread)


def install_secret(config: Config, keyring: Keyring, authority: Authority) -> None:
    """Store the secret's CA, and open the node to the network. Blocks if the list has no address for it."""
    keyring.set_authority(authority)
    host = config.listed_host or advertised_host()
    # A machine that has no address yet will answer to its name.
    keyring.open_to_network(host or f"{host_name()}{MDNS_DOMAIN}")


def _awaits_founding(config: Config, identity: Identity) -> bool:
    """Return whether this is a cluster of one that was founded before the secret or the other founders were named."""
    if not config.cluster.secret_file or len(identity.members) > 1:
        return False
    # Of the directories with a secret's CA, only a restored one names a founder. It is alone on purpose.
    lacks_founders = not identity.founders and set(config.founders) != {identity.name}
    return lacks_founders or not is_from_secret(Keyring(config.data).authority)


def _problem(text: str) -> Problem:
    return Problem("secret_not_used", f"secret: {text}")
