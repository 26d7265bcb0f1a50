"""The status of a node. It has the fields of raftberry.v1.GetStatusResponse, Peer and WiredSensor, by name."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Final

from msgspec import Struct, field
from msgspec.structs import force_setattr, replace

from appliance.model import Role
from appliance.problems import Severity, kind_of

CONFIRM: Final = "`sudo raftberry recover --moved-card`"
"""The command that confirms an SD card's move to another board, as the problems of several nodes name it."""


class Problem(Struct, frozen=True):
    """Something wrong with a node or the cluster. Logic reads every field but `text`, which is for people."""

    code: str
    """The row of appliance/problems.py, such as `no_space`."""

    text: str
    """The sentence of `raftberry status`. A problem with an empty text does not exist at present."""

    stops_writes: bool = False
    """True for an outage. Given as True, it makes one of a problem that is not always one."""

    node: str = ""
    """The member that it concerns. Left empty, it becomes the node that reports it."""

    subject: str = ""
    """The alarm, target or the like that it concerns. A further subject of one code is news to the alarm targets."""

    severity: Severity = Severity.WARNING
    """Derived from the fields above, whatever is given."""

    def __post_init__(self) -> None:
        # Decoding calls this too, so the problems of a peer that sends no severity get one.
        severity = Severity.OUTAGE if self.stops_writes else kind_of(self.code).severity
        force_setattr(self, "severity", severity)
        force_setattr(self, "stops_writes", severity is Severity.OUTAGE)


class Obstacle(StrEnum):
    """The cause that keeps a member from getting a snapshot. Nodes and programs exchange the values."""

    RESTARTS = "restarts"
    WRITE_FAILED = "write_failed"
    LOW_SPACE = "low_space"


class State(StrEnum):
    """The state of a member, as the asked node judges it. Nodes and programs exchange the values."""

    UP = "up"
    CATCHING_UP = "catching_up"
    UNREACHABLE = "unreachable"


class CatchUpStatus(Struct, frozen=True):
    """The progress of a member that is behind, with the fields of raftberry.v1.CatchUp."""

    progressing: bool = False
    snapshot_bytes: int | None = None
    percent: int | None = None
    seconds_left: int | None = None
    obstacle: str = ""
    """The reason why the member gets no snapshot, under the API's name for it: an Obstacle, or empty. It is a text, so
    that the status of a later version with a further one can be read."""


class MemberState(Struct, frozen=True):
    """The state of a member, with the fields of raftberry.v1.MemberState."""

    name: str
    state: str
    """A State, as a text like `obstacle`."""

    catch_up: CatchUpStatus | None = None


class PeerStatus(Struct, frozen=True):
    """A member as this node sees it.

    `match_index` is 0 except on the leader. `heard_ms_ago` is the time since it was last seen, and None if it never
    was, or if this node does not know. A member with neither `voter` nor `promote` is a replica.
    """

    name: str
    member_id: str
    number: int
    peer_address: str
    connected: bool
    match_index: int
    heard_ms_ago: int | None
    voter: bool
    refused: str
    differing_settings: tuple[str, ...] = ()
    promote: bool = False
    catch_up: CatchUpStatus | None = None


class SecurityStatus(Struct, frozen=True):
    """The security of a node's ports.

    `secured` means encrypted, with tokens. The times and the fingerprint are those of the certificate and the CA.
    """

    secured: bool = False
    certificate_expires_unix_nano: int = 0
    authority_fingerprint: str = ""
    problems: tuple[Problem, ...] = ()


class WiredSensorStatus(Struct, frozen=True):
    """A sensor that is wired to this node, with the result of its last read."""

    sensor: str
    kind: str
    chip: str
    values: Mapping[str, float] = field(default_factory=dict)
    problem: str = ""
    read_unix_nano: int = 0
    skipped: tuple[str, ...] = ()


class NodeStatus(Struct, frozen=True):
    name: str
    leader: str = ""
    role: Role = Role.FOLLOWER
    term: int = 0
    commit_index: int = 0
    applied_index: int = 0
    durable_index: int = 0
    peers: tuple[PeerStatus, ...] = ()
    member_states: tuple[MemberState, ...] = ()

    cluster_id: str = ""
    member_id: str = ""
    version: str = ""
    checkpoint_index: int = 0
    earliest_index: int = 0
    series_count: int = 0
    exempt_series_count: int = 0
    reading_count: int = 0
    readings_per_second: float = 0.0
    journal_size_bytes: int = 0
    store_size_bytes: int = 0
    commit_latency_us_median: int = 0
    commit_latency_us_max: int = 0
    boot_count: int = 0
    uptime_seconds: int = 0
    alarms: tuple[str, ...] = ()
    """The texts of `problems`."""

    problems: tuple[Problem, ...] = ()
    has_quorum: bool = False
    key_count: int = 0
    text_series_count: int = 0
    stores_text: bool = False
    last_index: int = 0
    written_bytes: int = 0
    written_bytes_per_day: int = 0
    written_bytes_uncertain: bool = False
    write_budget_bytes_per_day: int = 0
    card_written_bytes: int = 0
    card_counted_seconds: int = 0
    card_life_used_percent: int = 0
    disk_free_bytes: int = 0
    scrubbed_unix_nano: int = 0
    scrub_percent: int = 0
    start_check_bytes: int = 0
    store_limit_bytes: int = 0
    room_lasts_seconds: int | None = None
    secured: bool = False
    certificate_expires_unix_nano: int = 0
    authority_fingerprint: str = ""
    shared_address: str = ""
    address_holder: str = ""
    wired_sensors: tuple[WiredSensorStatus, ...] = ()
    wired_every_seconds: float = 0.0


def with_problems(status: NodeStatus, problems: Iterable[Problem]) -> NodeStatus:
    """Return the status with these problems in place of its own, leaving out those with an empty text."""
    found = tuple(replace(problem, node=problem.node or status.name) for problem in problems if problem.text)
    return replace(status, problems=found, alarms=tuple(problem.text for problem in found))
