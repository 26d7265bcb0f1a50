"""The identity record: which node this data directory belongs to, and to which cluster.

Layout: records.py's envelope (key "identity") around JSON with sorted keys, ids as 16 hex digits; `format` is the
format of the whole directory. Commands read it for the node's name, so this module does without LMDB.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from appliance.errors import CorruptData, DataDirectoryRefused, WrittenByNewer
from appliance.model import (
    ClusterId,
    Inheritance,
    MachineId,
    Member,
    MemberId,
    Ownership,
    ReturnedMember,
    hex_id,
)
from appliance.storage.records import REBUILD_HINT, decode_record, encode_record
from appliance.storage.replacement import pending_replacement

IDENTITY_FILE: Final = "identity"
CREATING_FILE: Final = "CREATING"

FIRST_FORMAT: Final = 1
"""The format of a new directory, which every release opens."""

RING_FORMAT: Final = 2
"""The format of a directory whose journal may have a ring."""

DIRECTORY_FORMAT: Final = RING_FORMAT
"""The highest format that this version knows."""

_KEY: Final = b"identity"
_WHERE: Final = "identity"


class Identity(Struct, frozen=True):
    """A node's identity. Until it has a cluster, cluster_id is 0, and members are none or the proposed founders.

    `members` are the latest known ones, to dial at the next start; `members_version` is that of their configuration,
    1 for the founders. The members that count for votes and majorities are in the log and the store. `superseded` are
    the node's clusters before a recovery or a restore, oldest first. `outlived` are clusters made from one
    member of this cluster while the others had a majority. `recovered_index` and `recovered_term` are the end of the
    log at the last recovery, and `returned` are the old members that have shown more since.
    """

    member_id: MemberId
    name: str
    machine: str
    cluster_id: ClusterId
    founders: tuple[str, ...]
    members: tuple[Member, ...]
    members_version: int = 1
    superseded: tuple[ClusterId, ...] = ()
    outlived: tuple[ClusterId, ...] = ()
    format: int = FIRST_FORMAT
    recovered_index: int = 0
    recovered_term: int = 0
    returned: tuple[ReturnedMember, ...] = ()
    reached: tuple[tuple[MemberId, str], ...] = ()
    """The addresses at which peers answered when they did not at their own."""

    has_changed_board: bool = False
    """Whether the SD card, as a cluster of one, went on in another board. It may be a clone."""

    moved_from: int = 0
    """The cluster's id before the last such change, which an original still has. 0 if it is not known."""

    restored_from: int = 0
    """The id of the cluster from whose backup the directory was made, or 0."""

    jumped_to: int = 0
    """The log index at which the last restore or recovery in this directory went on, or 0."""

    is_jump_pending: bool = False
    """Whether a recovery has begun, and its log has not jumped ahead yet."""

    location: str = ""
    """The location of this directory's original (node/recovery/own_member.py)."""

    former_ids: tuple[tuple[ClusterId, MemberId], ...] = ()
    """The node's member id in each superseded cluster, if a restore has changed it since."""

    inheritance: Inheritance = Inheritance()

    board: str = ""
    """MachineId.board, as `machine` is MachineId.system. A release that does not know it drops it at its next write."""

    def belongs_to(self, machine_id: MachineId) -> bool:
        """Return whether this is the node's machine: the same system, or the same board under another one."""
        return self.machine == machine_id.system or (self.board != "" and self.board == machine_id.board)

    def bound_to(self, machine_id: MachineId) -> Identity:
        return replace(self, machine=machine_id.system, board=machine_id.board)

    def inheritance_for_successor(self) -> Inheritance:
        """Return the inheritance of a cluster that takes this one's place under a new id."""
        own = self.inheritance
        return replace(own, version=own.version + 1, session=own.session or self.cluster_id)

    def member_id_in(self, cluster_id: ClusterId) -> MemberId:
        return dict(self.former_ids).get(cluster_id, self.member_id)


def encode_identity(identity: Identity) -> bytes:
    document: dict[str, Any] = {
        "format": identity.format,
        "member_id": hex_id(identity.member_id),
        "name": identity.name,
        "machine": identity.machine,
        "cluster_id": hex_id(identity.cluster_id),
        "founders": list(identity.founders),
        "members": [
            {
                "member_id": hex_id(member.member_id),
                "name": member.name,
                "number": member.number,
                "peer_address": member.peer_address,
                "is_voter": member.is_voter,
            }
            for member in identity.members
        ],
    }
    if identity.board:
        document["board"] = identity.board
    if identity.members_version != 1:
        document["members_version"] = identity.members_version
    for name, clusters in (("superseded", identity.superseded), ("outlived", identity.outlived)):
        if clusters:
            document[name] = list(map(hex_id, clusters))
    if identity.recovered_index:
        document["recovered_index"] = identity.recovered_index
        document["recovered_term"] = identity.recovered_term
        document["returned"] = [
            {"name": member.name, "met_unix_nano": member.met_unix_nano, "last_number": member.last_number}
            for member in identity.returned
        ]
    if identity.has_changed_board:
        document["changed_board"] = True
    if identity.moved_from:
        document["moved_from"] = hex_id(identity.moved_from)
    if identity.restored_from:
        document["restored_from"] = hex_id(identity.restored_from)
    if identity.jumped_to:
        document["jumped_to"] = identity.jumped_to
    if identity.is_jump_pending:
        document["jump_pending"] = True
    if identity.reached:
        document["reached"] = {hex_id(member_id): address for member_id, address in identity.reached}
    if identity.location:
        document["location"] = identity.location
    if identity.former_ids:
        document["former_ids"] = {hex_id(cluster): hex_id(member) for cluster, member in identity.former_ids}
    if identity.inheritance.version:
        document["inheritance"] = _inheritance_fields(identity.inheritance)
    payload = json.dumps(document, sort_keys=True, ensure_ascii=False, separators=(",", ":"))
    return encode_record(_KEY, payload.encode()) + b"\n"


def decode_identity(content: bytes) -> Identity:
    """Decode the content of the file `identity`. Raises CorruptData or WrittenByNewer."""
    payload = decode_record(_KEY, content.removesuffix(b"\n"), where=_WHERE)
    try:
        document: dict[str, Any] = json.loads(bytes(payload))
        directory_format = int(document["format"])
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise CorruptData(_WHERE, f"unreadable: {error}; {REBUILD_HINT}") from error
    if directory_format > DIRECTORY_FORMAT:
        raise WrittenByNewer(
            f"data directory has format {directory_format}, this version knows up to "
            f"{DIRECTORY_FORMAT}; start the version that wrote it, or a later one"
        )
    try:
        return Identity(
            member_id=MemberId(int(document["member_id"], 16)),
            name=document["name"],
            machine=document["machine"],
            board=document.get("board", ""),
            cluster_id=ClusterId(int(document["cluster_id"], 16)),
            founders=tuple(document["founders"]),
            members=tuple(_member(fields) for fields in document["members"]),
            members_version=document.get("members_version", 1),
            superseded=_clusters(document.get("superseded", ())),
            outlived=_clusters(document.get("outlived", ())),
            format=directory_format,
            inheritance=_inheritance(document.get("inheritance")),
            location=document.get("location", ""),
            former_ids=tuple(
                (ClusterId(int(cluster, 16)), MemberId(int(member, 16)))
                for cluster, member in dict(document.get("former_ids", ())).items()
            ),
            reached=tuple(
                (MemberId(int(digits, 16)), at) for digits, at in dict(document.get("reached", ())).items()
            ),
            moved_from=int(document.get("moved_from", "0"), 16),
            restored_from=int(document.get("restored_from", "0"), 16),
            jumped_to=int(document.get("jumped_to", 0)),
            is_jump_pending=bool(document.get("jump_pending")),
            has_changed_board=bool(document.get("changed_board")),
            recovered_index=document.get("recovered_index", 0),
            recovered_term=document.get("recovered_term", 0),
            returned=tuple(ReturnedMember(**fields) for fields in document.get("returned", ())),
        )
    except (ValueError, KeyError, TypeError) as error:
        raise CorruptData(_WHERE, f"unreadable: {error!r}; {REBUILD_HINT}") from error


def _inheritance_fields(inheritance: Inheritance) -> dict[str, Any]:
    return {
        "version": inheritance.version,
        "session": hex_id(inheritance.session),
        "yielded_session": hex_id(inheritance.yielded_session),
        "ownership": int(inheritance.ownership),
        "yielded_address": inheritance.yielded_address,
    }


def _inheritance(fields: dict[str, Any] | None) -> Inheritance:
    if fields is None:
        return Inheritance()
    return Inheritance(
        version=int(fields["version"]),
        session=int(fields["session"], 16),
        yielded_session=int(fields["yielded_session"], 16),
        ownership=Ownership(fields["ownership"]),
        yielded_address=fields["yielded_address"],
    )


def _clusters(ids: Iterable[str]) -> tuple[ClusterId, ...]:
    return tuple(ClusterId(int(digits, 16)) for digits in ids)


def _member(fields: dict[str, Any]) -> Member:
    return Member(
        member_id=MemberId(int(fields["member_id"], 16)),
        name=fields["name"],
        number=fields["number"],
        peer_address=fields["peer_address"],
        is_voter=fields["is_voter"],
    )


def stored_identity(path: Path) -> Identity | None:
    """Return a data directory's identity, or None if it has none, was discarded, or cannot be read."""
    try:
        if (restored := pending_replacement(path)) and (restored / IDENTITY_FILE).exists():
            path = restored
        if (path / CREATING_FILE).exists():
            return None
        return decode_identity((path / IDENTITY_FILE).read_bytes())
    except (OSError, CorruptData, DataDirectoryRefused):
        # `DataDirectory.open` says what is wrong with it.
        return None


def stored_name(path: Path) -> str:
    """Return the node name of `stored_identity`, or ""."""
    return identity.name if (identity := stored_identity(path)) else ""
