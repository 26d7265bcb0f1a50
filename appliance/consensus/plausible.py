"""Checks for frames that parse, but that no correct node sends and that would break the code behind.

Invariant: in a frame that passes, terms and indexes can be incremented and stored, entries are in Raft's order, and
every node can read what is to be proposed. Raft assumes that members do not lie. These checks stop broken ones (a
flipped bit in memory, a version with a bug) before their messages reach a log. Pure functions; any thread.
"""

from __future__ import annotations

from typing import Final

from google.protobuf.message import DecodeError

from appliance.consensus.link_probe import PING_BYTES_MAX
from appliance.consensus.slow_link import GOAL_BYTES_MAX
from appliance.errors import Fatal
from appliance.limits import ENTRY_BYTES_MAX, KIB, SNAPSHOT_CHUNK_BYTES
from appliance.model import CONFIGURATION, DEFLATED, NO_OP, REGULAR
from appliance.state.configuration import decode_configuration
from appliance.state.write_operations import GATHERED_MAX, request_count
from raftberry.internal.v1 import command_pb2, peer_pb2

NUMBER_MAX: Final = 1 << 62
"""The limit of terms, indexes and rounds: far above any real value, and low enough to be incremented in 64 bits."""

TERM_JUMP_MAX: Final = 1 << 32
"""The most elections that a node may have missed: 68 years with two per second."""

FORWARDED_BYTES_MAX: Final = ENTRY_BYTES_MAX - KIB
"""The largest forwarded operation that still fits into an entry with its envelope."""

_COMMAND_TYPES: Final = (REGULAR, NO_OP, CONFIGURATION, DEFLATED)


def implausible(frame: peer_pb2.Frame, own_term: int) -> str:
    """Return a short reason if no correct node could have sent this frame, else "". It labels the dropped frames."""
    if (
        frame.term > own_term + TERM_JUMP_MAX
        or max(frame.term, frame.boot_count, frame.high_index) >= NUMBER_MAX
    ):
        return "impossible_number"
    match frame.WhichOneof("kind"):
        case "append_entries":
            return _of_entries(frame.term, frame.append_entries)
        case "append_entries_reply":
            is_countable = 0 < frame.append_entries_reply.next_index < NUMBER_MAX
            return "" if is_countable else "impossible_number"
        case "pre_vote":
            return "" if frame.pre_vote.next_term == frame.term + 1 else "impossible_term"
        case "forward":
            return _of_forward(frame.from_member, frame.forward)
        case "link_trial":
            return "" if frame.link_trial.goal_bytes <= GOAL_BYTES_MAX else "impossible_number"
        case "link_probe":
            return "" if len(frame.link_probe.padding) <= PING_BYTES_MAX else "impossible_number"
        case "snapshot_chunk":
            return _of_chunk(frame.term, frame.snapshot_chunk)
    return ""


def _of_entries(term: int, body: peer_pb2.AppendEntries) -> str:
    """Return why an AppendEntries is impossible (huge numbers, terms out of order, an unknown entry), or ""."""
    if max(body.prev_log_index, body.commit_index, body.round) >= NUMBER_MAX:
        return "impossible_number"
    highest = body.prev_log_term
    # A slice, because iterating over the field itself ends with an IndexError, which takes longer than the rest.
    for entry in body.entries[:]:
        if entry.term < highest or not entry.term:
            return "impossible_term"
        highest = entry.term
        command = entry.command
        if command[:1] not in _COMMAND_TYPES or len(command) > ENTRY_BYTES_MAX:
            return "impossible_entry"
        if command[:1] == CONFIGURATION and not _is_configuration(command):
            return "impossible_entry"
    return "" if highest <= term else "impossible_term"


def _is_configuration(command: bytes) -> bool:
    """Return whether a configuration entry can be decoded. Every node adopts it as soon as it holds the entry."""
    try:
        decode_configuration(0, command)
    except Fatal:
        return False
    return True


def _of_forward(sender: int, forward: peer_pb2.Forward) -> str:
    """Return why forwarded operations are impossible (undecodable, too large, not the sender's own), or "".

    The leader proposes them unread, and an entry that cannot be decoded ends every node that applies it.
    """
    if len(forward.requests) != len(forward.operations) or any(r >= NUMBER_MAX for r in forward.requests):
        return "impossible_forward"
    counts = forward.request_counts[:] or [1] * len(forward.requests)
    if len(counts) != len(forward.requests):
        return "impossible_forward"
    for encoded, count in zip(forward.operations, counts, strict=True):
        try:
            operation = command_pb2.Operation.FromString(encoded)
        except DecodeError:
            return "unreadable_operation"
        if operation.origin_member != sender or len(encoded) > FORWARDED_BYTES_MAX:
            return "impossible_forward"
        if count != request_count(operation) or count > GATHERED_MAX:
            return "impossible_forward"
    return ""


def _of_chunk(term: int, chunk: peer_pb2.SnapshotChunk) -> str:
    """Return why a snapshot chunk is impossible (huge numbers, or a term after the frame's), or ""."""
    if max(chunk.snapshot_index, chunk.offset) >= NUMBER_MAX or len(chunk.data) > SNAPSHOT_CHUNK_BYTES:
        return "impossible_number"
    return "" if chunk.snapshot_term <= term else "impossible_term"
