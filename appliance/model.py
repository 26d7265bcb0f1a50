"""Types that every floor uses: identities, log entries, hard state, outcomes of operations.

They are values only: nothing here does I/O, reads a clock or guards state.
"""

from __future__ import annotations

import re
from enum import Enum, IntEnum, StrEnum
from typing import Final, NewType

from msgspec import Struct

MemberId = NewType("MemberId", int)
"""A random 64-bit number, never 0, drawn when a data directory is first used. As text: 16 hex digits."""

ClusterId = NewType("ClusterId", int)
"""A 64-bit number derived from the founders' member ids. 0: no cluster yet."""

Entry = tuple[bytes, int, int]
"""(command, index, term), the order PySyncObj uses. The first byte of command is PySyncObj's type."""

REGULAR = b"\0"
"""The first byte of an entry that holds a Command. The encoded message follows."""

DEFLATED = b"\4"
"""The first byte of an entry that holds a compressed Command (state/entry.py)."""

NO_OP = b"\1"
"""The first byte of a leader's first entry in its term, and of the placeholder at the start of a log."""

CONFIGURATION = b"\2"
"""The first byte of an entry that holds only a Configuration. The encoded message follows."""

IMPORT_PRODUCER_PREFIX: Final = "import-"
"""With 32 hex digits, the producer id of `raftberry import`. Nodes tell imported readings by it."""

IMPORT_PRODUCER: Final = re.compile(f"{IMPORT_PRODUCER_PREFIX}[0-9a-f]{{32}}")

COUNTER_PRODUCER_PREFIX: Final = "write-counter-"
"""The start of the producer id by which `raftberry write` vouches for the unit of a time in 1970."""

NODE_HOST = "raftberry.internal"
"""A host name in every node's certificate. Clients check it and the CA, because a node's address may change."""


def member_uri(cluster_id: ClusterId, member_id: MemberId) -> str:
    """Return the URI by which a certificate names its member."""
    return f"raftberry://{hex_id(cluster_id)}/member/{hex_id(member_id)}"


def member_host(cluster_id: ClusterId, member_id: MemberId) -> str:
    """Return the host name in a member's certificate, which peers verify whatever address they dial."""
    return f"{hex_id(member_id)}.member.{hex_id(cluster_id)}.{NODE_HOST}"


class MachineId(Struct, frozen=True):
    """The hashes that tie a data directory to a machine (host/machine_id.py). Each may be empty."""

    system: str
    """The hash of the installed system together with its board, or of a container's volume."""

    board: str = ""
    """The hash of the board's serial number alone, which a new root file system does not change."""


class TlsMaterial(Struct, frozen=True):
    """The key, the certificates and the trusted CA of one end of TLS, as PEM. Its repr reveals nothing."""

    authority_pem: bytes
    chain_pem: bytes
    key_pem: bytes

    def __repr__(self) -> str:
        return "TlsMaterial()"


def hex_id(number: int) -> str:
    """Return a MemberId, ClusterId or boot nonce as 16 hex digits."""
    return f"{number:016x}"


class ValueType(Enum):
    """The type of the values of a series. Its first reading decides."""

    FLOAT = "float"
    INTEGER = "integer"
    TEXT = "text"

    @property
    def plural(self) -> str:
        """The values of this type, as messages call them."""
        return f"{self.value}s"


FLOAT_TYPE: Final = ValueType.FLOAT
INTEGER_TYPE: Final = ValueType.INTEGER
TEXT_TYPE: Final = ValueType.TEXT
"""The members for code that runs for each series or chunk. Python 3.11 is slow to look one up in its class."""


class MeterKind(StrEnum):
    """How the readings of a meter translate into the amount that it counted."""

    METER = "meter"
    """A total whose kind is not declared. It only rises, or restarts at 0."""

    LIFETIME = "lifetime"
    """A total that never restarts by itself, such as a utility's meter."""

    RESTARTING = "restarting"
    """A counter that returns to 0, such as today's energy."""

    NET = "net"
    """A total that may fall, and whose falls are subtracted."""

    AMOUNT = "amount"
    """The quantity of one interval in each reading. The total is their sum."""


class Position(Struct, frozen=True):
    """The position of a log or a state: index and term of its last (or first) entry."""

    index: int
    term: int


class HardState(Struct, frozen=True):
    """The values besides the entries that must survive a crash (Raft paper, figure 2).

    commit_index is a hint: it may be lower than the real commit index.

    high_index is the highest index that was ever durable here. Acknowledgements never exceed it.
    """

    term: int = 0
    vote: MemberId | None = None
    commit_index: int = 1
    high_index: int = 1


class ReturnedMember(Struct, frozen=True):
    """A member from before a recovery that came back with log entries which the recovered cluster lacks.

    last_number: the highest number that a member of the new cluster had got by then.
    """

    name: str
    met_unix_nano: int
    last_number: int


class Ownership(IntEnum):
    """Whether a cluster may use its shared address and its name. The numbers are stored."""

    OWN = 0
    PROVISIONAL = 1
    """It was restored, and uses them unless it sees another holder."""

    YIELDED = 2
    """It has seen another holder, and leaves them alone until the owner takes them."""


class Inheritance(Struct, frozen=True, kw_only=True):
    """What a cluster may use of the one from whose data it was made (replication/serving/inheritance.py).

    A session at the user's MQTT broker goes by the id of the cluster that began it.
    """

    version: int = 0
    """Rises with each change. 0: the cluster has inherited nothing."""

    session: int = 0
    """The inherited session that the cluster reads, or 0 if it has its own."""

    yielded_session: int = 0
    """The session that the cluster leaves alone until the owner takes it, or 0."""

    ownership: Ownership = Ownership.OWN
    yielded_address: str = ""
    """The shared address at the time of yielding. Another one that the owner sets is the cluster's own."""


class PeerMemory(Struct, frozen=True):
    """The highest boot count and durable log index that this node has seen of a peer.

    A peer that returns with lower values has lost data, and must not vote. The `shown_` fields are the reverse: the
    highest values that the peer can have seen of this node.
    """

    boot_count: int = 0
    high_index: int = 0
    shown_boot_count: int = 0
    shown_high_index: int = 0


class Member(Struct, frozen=True):
    """A member in the replicated state. `number` is its number in the api.v1 calls.

    is_promotable: the leader makes this learner a voter once it has caught up.
    """

    member_id: MemberId
    name: str
    number: int
    peer_address: str
    is_voter: bool = True
    is_promotable: bool = False


class Configuration(Struct, frozen=True):
    """The members of the cluster (Ongaro's thesis, chapter 4), from the latest membership entry or the founding.

    `members` holds them by id. `removed` lists a limited number of former members, oldest first; they never return.
    `last_number` is the highest member number ever given. `index` is that of the entry, or 0 for the founders.
    Version 0 means that the members are not known.
    """

    version: int = 0
    members: tuple[Member, ...] = ()
    removed: tuple[MemberId, ...] = ()
    last_number: int = 0
    index: int = 0

    def member(self, member_id: MemberId) -> Member | None:
        return next((member for member in self.members if member.member_id == member_id), None)

    @property
    def voters(self) -> tuple[MemberId, ...]:
        """The ids of members whose votes and acknowledgements make a majority, ascending."""
        return tuple(member.member_id for member in self.members if member.is_voter)

    @property
    def learners(self) -> tuple[MemberId, ...]:
        """The ids of members that receive the log but do not count for a majority, ascending."""
        return tuple(member.member_id for member in self.members if not member.is_voter)

    @property
    def copies(self) -> tuple[MemberId, ...]:
        """The ids of the permanent replicas (*copies* in commands): learners that are never promoted."""
        return tuple(
            member.member_id for member in self.members if not (member.is_voter or member.is_promotable)
        )


class Role(Enum):
    """The role of a node in the cluster at this moment."""

    FOUNDING = "founding"
    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"
    LEARNER = "learner"
    QUARANTINED = "quarantined"
    JOINING = "joining"
    REMOVED = "removed"
    STARTING = "starting"


class Verdict(Enum):
    """The outcome of one operation when its entry was applied."""

    APPLIED = "applied"
    DUPLICATE = "duplicate"
    REFUSED = "refused"


class Resources(Struct, frozen=True):
    """The resources of a node's process and machine at one moment. A value that cannot be read is None."""

    memory_bytes: int | None
    written_bytes: int | None
    """The bytes that the process has sent to disks since it started."""

    disk_free_bytes: int | None
    disk_size_bytes: int | None
    cpu_seconds: float
    load_1m: float | None
    clock_synchronized: bool | None
