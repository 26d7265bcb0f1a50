"""The sections of the configuration, with their defaults. Values only; load.py fills and checks them."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from appliance import limits
from appliance.util.units import Duration, Size

AUTO: Final = "auto"
"""The address value that means loopback until `raftberry invite` opens the cluster, and all interfaces afterwards."""

_MS: Final = 1_000_000


class Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A table of the TOML file. Fields have their unit in their name; keys of the file (`name=`) do not."""


class NodeOptions(Section, frozen=True):
    """The section [node]."""

    name: str = ""
    """Unique in the cluster. If empty, load() takes the name in the data directory, or the host name for a new
    directory."""

    shared_name: str = "raftberry-cluster"
    """The cluster's name: one node answers mDNS queries for NAME.local. The same on every node; empty for no
    name."""


class ClusterOptions(Section, frozen=True):
    """The section [cluster]."""

    initial_members: dict[str, str] = {}
    """Each founder's name and peer address. If empty, this node founds a cluster of one."""

    secret_file: str = ""
    """The file of the cluster's secret, which gives the CA. If empty, a node that founds alone makes a random CA."""

    rebuild_after_ns: Duration = msgspec.field(default=Duration(30_000 * _MS), name="rebuild_after")
    """How long a quarantined node waits before it is rebuilt from its peers. 0: it waits for an operator."""

    heartbeat_ns: Duration = msgspec.field(default=Duration(150 * _MS), name="heartbeat")
    election_timeout_min_ns: Duration = msgspec.field(
        default=Duration(500 * _MS), name="election_timeout_min"
    )
    election_timeout_max_ns: Duration = msgspec.field(
        default=Duration(1_000 * _MS), name="election_timeout_max"
    )


class StorageOptions(Section, frozen=True):
    """The section [storage]."""

    data: str = "/var/lib/raftberry"
    size_max_bytes: Size = msgspec.field(default=Size(0), name="size_max")
    """Quota for journal and store. 0: half of the disk, see replication/space/quota.py."""

    when_full: Literal["refuse", "drop_oldest"] = "refuse"
    """The action when the quota or the disk is nearly full: `refuse` new writes, or `drop_oldest` readings."""

    disk_free_min_bytes: Size = msgspec.field(default=Size(256 * limits.MIB), name="disk_free_min")
    """Free space of file system and store below which writes are refused, whatever uses the space."""

    write_budget_per_day_bytes: Size = msgspec.field(default=Size(0), name="write_budget_per_day")
    """The number of bytes that this node should write per day at most. Near this limit, frequent senders share
    commits too. 0: no budget."""

    share_commits: bool = True
    """Whether senders that are not in a hurry wait for each other while the cluster commits often."""

    scrub_interval_ns: Duration = msgspec.field(default=Duration(604_800_000 * _MS), name="scrub_interval")
    """How often all data is read and checked. 0s: never."""

    scrub_bytes_per_second: Size = msgspec.field(default=Size(limits.MIB), name="scrub_rate")
    checkpoint_bytes: Size = Size(limits.DEFAULT_CHECKPOINT_BYTES)
    """The growth of the log after which a checkpoint is due."""


class JournalOptions(Section, frozen=True):
    """The section [journal]."""

    size_max_bytes: Size = msgspec.field(default=Size(0), name="size_max")

    @property
    def base_bytes(self) -> int:
        """The configured limit of the log, or else the one from which it grows with the store."""
        return self.size_max_bytes or 256 * limits.MIB


class WatchOptions(Section, frozen=True):
    """The section [watch]."""

    keep_bytes: Size = Size(64 * limits.MIB)
    """The amount of log that is kept from before the checkpoint, so that watches can resume."""


class ClientOptions(Section, frozen=True):
    """The section [client]."""

    address: str = AUTO

    socket: str = ""
    """The local socket, whose users need no token. If empty, it is in systemd's runtime directory, else in
    storage.data."""


class PeerOptions(Section, frozen=True):
    """The section [peer]."""

    address: str = AUTO

    advertise: str = ""
    """The address at which other nodes reach this one. If empty: `address`, or HOSTNAME.local if that is all
    interfaces."""


class WebOptions(Section, frozen=True):
    """The section [web]."""

    address: str = AUTO

    url: str = ""
    """The dashboard's public address, for links. With it, the web port always asks for a login or a token."""

    allow_origins: tuple[str, ...] = ()
    """The origins, as browsers send them, whose pages may read readings with a token."""

    certificate_file: str = ""
    """The owner's certificate with its chain, for the hosts that the cluster's own certificate does not name."""

    key_file: str = ""
    """The key of that certificate. If empty, it is in the same file."""


class DevicesOptions(Section, frozen=True):
    """The section [devices]."""

    address: str = ""
    """The unencrypted port for boards without TLS 1.3. Closed if empty."""


class MqttOptions(Section, frozen=True):
    """The section [mqtt]."""

    url: str = ""
    """The broker's URL, a secret because it contains user and password. The same on every node, since the leader
    reads from the broker. Empty for no broker."""

    ca: str = ""
    """The file of certificates that are trusted for mqtts://. If empty, the system's."""

    topics: tuple[str, ...] = ()


class BrokerOptions(Section, frozen=True):
    """The section [broker]. Its ports are open only while the cluster's MQTT broker is on."""

    address: str = AUTO
    """The port without TLS. `auto` is port 1883 on the host of client.address. Closed if empty."""

    tls_address: str = AUTO
    """The port with TLS. `auto` is port 8883 on the host of client.address. Closed if empty."""


class WiredOptions(Section, frozen=True):
    """The section [wired]."""

    every_ns: Duration = msgspec.field(default=Duration(30_000 * _MS), name="every")
    """How often the sensors that are wired to this machine are read. 0: never."""

    sys: str = "/sys"
    """The folder in which the kernel offers them."""


class BackupOptions(Section, frozen=True):
    """The section [backup]."""

    folder: str = ""
    """The folder for backups, on another disk than the data. If empty, this node makes no backups by itself."""

    every_ns: Duration = msgspec.field(default=Duration(86_400_000 * _MS), name="every")
    keep: int = 7
    """The number of backups to keep. Older ones are deleted."""


class SecurityOptions(Section, frozen=True):
    """The section [security]."""

    insecure: bool = False
    """Listen beyond loopback without TLS."""

    require_tokens: bool = False
    """Require a token even without TLS. With TLS, one is always required."""

    trust_loopback: bool = False
    """Let every account of this machine manage a node that asks for no token, as in `raftberry dev`."""


class LogOptions(Section, frozen=True):
    """The section [log]."""

    level: str = "info"
