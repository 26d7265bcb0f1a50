"""The problems of members that hang or catch up, with their progress in words."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from appliance.model import MemberId
from appliance.replication.core import NodeCore
from appliance.replication.status import CatchUpStatus, Obstacle, Problem
from appliance.times.nanoseconds import SECOND_NS
from appliance.util.units import duration_text, format_mib

_OBSTACLES: Final[Mapping[str, str]] = {
    Obstacle.RESTARTS: (
        "and gets no further, because the snapshot has restarted three times or more, as each election and restart "
        "makes it do: use a cable, or longer election timeouts"
    ),
    Obstacle.WRITE_FAILED: "and gets no further, because its disk did not take the snapshot: make room there",
    Obstacle.LOW_SPACE: "but the rest is larger than the free space of its disk: make room there",
}

_NONE_MAY_STOP: Final = "; no other node may stop until it is"


def catch_up_status(core: NodeCore, member: MemberId) -> CatchUpStatus | None:
    """Return the progress of a member that is behind, as the status shows it."""
    status = core.membership.catch_up.status_of(member)
    if status is None:
        return None
    return replace(status, seconds_left=_seconds_left(core, member, status))


def _seconds_left(core: NodeCore, member: MemberId, status: CatchUpStatus) -> int | None:
    """Add to a snapshot's time that of the log after it, at the snapshot's rate."""
    transfer = core.snapshots.sender.progress_of(member)
    if transfer is None or status.snapshot_bytes is None or status.seconds_left is None:
        return status.seconds_left
    snapshot_left_bytes = transfer.total_bytes - status.snapshot_bytes
    if status.seconds_left == 0 or snapshot_left_bytes <= 0:
        return None  # Too little is left to derive the rate from.
    sizes = core.housekeeping.sizes
    log_bytes = sizes.offset_of(core.engine.commit_index) - sizes.offset_of(transfer.position.index)
    return status.seconds_left * (snapshot_left_bytes + log_bytes) // snapshot_left_bytes


def catch_up_problems(core: NodeCore) -> Iterator[Problem]:
    """Yield a problem for each connected member that hangs or is behind this leader, or for this follower itself."""
    catch_up, replicas = core.membership.catch_up, core.membership.replicas
    for member in sorted(core.members.values(), key=lambda member: member.name):
        if core.engine.is_connected(member.member_id) and not catch_up.answers(member.member_id):
            text = f"{member.name} is connected but does not answer: check its power, its load and its log"
            if member.is_voter and not catch_up.can_spare_a_voter():
                text += f"{_NONE_MAY_STOP} back"
            yield Problem("not_answering", text, node=member.name)
        status = catch_up_status(core, member.member_id)
        if status is None:
            continue
        progress = progress_text(status)
        if limit := catch_up.outrun_limit_of(member.member_id):
            progress += (
                f"; it cannot catch up at this rate, because the {limit} of {core.me.name} has no room for the log "
                "that is written during a snapshot: make room there, use a faster link, or write less for a while"
            )
        if member.member_id not in core.log.configuration.copies:
            if member.member_id == core.me.member_id:
                text = f"this node is catching up: {progress}; requests through it wait"
            else:
                text = f"{member.name} is catching up: {progress}"
            if not catch_up.can_spare_a_voter():
                text += f"{_NONE_MAY_STOP} done"
            yield Problem("catching_up", text, node=member.name)
        elif replicas.is_behind(member.member_id):
            text = (
                f"the replica {member.name} is more than a minute behind: {replicas.consequence()} until it has "
                f"caught up; {progress}"
            )
            yield Problem("copy_behind", text, node=member.name)


def progress_text(status: CatchUpStatus) -> str:
    """Return a clause such as `it has 34% of a snapshot, about 1 h 20 min left`."""
    if status.percent is None and status.snapshot_bytes is None:
        done = "it has a part of the log that it missed"
    elif status.percent is None:
        done = f"it has {format_mib(status.snapshot_bytes or 0)} of a snapshot"
    elif status.snapshot_bytes is None:
        done = f"it has {status.percent}% of the log that it missed"
    else:
        done = f"it has {status.percent}% of a snapshot"
    if status.obstacle in _OBSTACLES:
        return f"{done}, {_OBSTACLES[status.obstacle]}"
    if not status.progressing:
        return f"{done}, and gets no further: check its disk and its network"
    if status.seconds_left is not None:
        minutes = max(round(status.seconds_left / 60), 1)
        return f"{done}, about {duration_text(minutes * 60 * SECOND_NS)} left"
    return done if status.percent is None else f"{done}, time left not known"
