"""A node catches up by a snapshot during other work (a write of its own, a checkpoint, a scrub), or cannot."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import numpy as np
import pytest
from msgspec.structs import replace

from appliance.consensus import snapshot_chunks
from appliance.errors import StorageFailed
from appliance.model import Position, ValueType
from appliance.replication.snapshots import receiver
from appliance.replication.upkeep.checkpoints import Phase
from appliance.state import StateOptions
from appliance.state.operations import encode_columns, write_readings
from appliance.storage.store import Record
from raftberry.internal.v1 import command_pb2
from tests.simulation.ablation.snapshots import SMALL
from tests.simulation.schedule import MICROSECOND_NS, MILLISECOND_NS, SECOND_NS
from tests.simulation.script import Call, Stage, process_of, stage
from tests.simulation.short_logs import KEEPS_NO_LOG
from tests.storage.memory import MemoryInstaller


def written_and_left_behind(s: Stage) -> Call:
    """Let f's write of (p, 1) be applied by the others, and disconnect f before it learns of it."""
    a, b, f = s.nodes
    s.elect(a)
    s.hold(a, f)
    s.hold(b, f)
    call = s.put(f, "k0", producer="p", sequence=1)
    s.wait(100)
    assert process_of(a).core.state.key("k0") is not None
    s.cut(f)
    return call


def catch_up(s: Stage) -> None:
    a, b, f = s.nodes
    s.propose(a, 80, size=60)
    s.wait(100)
    s.checkpoint(a)
    s.checkpoint(b)
    s.connect(f)
    s.until(lambda: process_of(f).core.events.counts["installed"] > 0, "installed")
    s.wait(1_500)


def test_a_write_in_a_snapshot_has_an_unknown_outcome_if_its_producer_is_far_ahead() -> None:
    with stage(node=KEEPS_NO_LOG) as s:
        call = written_and_left_behind(s)
        s.put(s.nodes[0], "k1", producer="p", sequence=1_100)
        catch_up(s)
        assert call.outcome == "unknown"
        s.finish()


def test_a_write_in_a_snapshot_has_an_unknown_outcome_if_its_producer_was_forgotten() -> None:
    with stage(node=KEEPS_NO_LOG, state=StateOptions(producers_max=5)) as s:
        call = written_and_left_behind(s)
        for number in range(8):
            s.put(s.nodes[0], f"x{number}", producer=f"p{number}", sequence=1)
            s.wait(20)
        catch_up(s)
        assert call.outcome == "unknown"
        s.finish()


def test_a_write_in_a_snapshot_is_acknowledged_if_its_producer_is_known() -> None:
    with stage(node=KEEPS_NO_LOG) as s:
        call = written_and_left_behind(s)
        catch_up(s)
        assert call.outcome == "ok"
        s.finish()


# other work during an install -----------------------------------------------------------------------------


def many_series(count: int = 1_500) -> command_pb2.Operation:
    time = np.array([1_000], np.int64)
    # The reference tells operations apart by their first value, and the script counts its own from 1.
    value = np.array([1e9])
    return write_readings(
        encode_columns(f"s{number}", "m", time, value, value_type=ValueType.FLOAT) for number in range(count)
    )


class Install:
    """A snapshot of many series on LMDB's files, all of whose chunks are on their way to f."""

    def __init__(self, s: Stage) -> None:
        self.stage = s
        a, _, f = s.nodes
        self.a, self.f = a, f
        s.patch.setattr(snapshot_chunks, "SNAPSHOT_CHUNK_BYTES", 256 << 10)
        s.elect(a)
        s.propose_operation(a, many_series())
        s.wait(200)
        s.cut(f)
        s.propose(a, 40, size=60)
        s.wait(200)
        s.checkpoint(a)
        s.wait(200)
        s.hold(a, f)
        s.hold(f, a)
        s.connect(a, f)
        s.wait(300)
        s.release(f, a)
        s.hold(f, a)
        self.chunks = len(s.links.chunks_under_way(a.member_id, f.member_id))
        assert self.chunks

    def deliver(self) -> None:
        self.stage.links.deliver(self.a.member_id, self.f.member_id, self.chunks, "bulk")
        assert process_of(self.f).core.snapshots.receiver.is_finishing

    def end(self) -> None:
        s = self.stage
        core = process_of(self.f).core
        s.release(self.a, self.f)
        s.release(self.f, self.a)
        s.wait(500)
        assert core.events.counts["installed"] == 1
        s.finish()


def test_a_checkpoint_captured_during_an_install_does_not_replace_the_snapshot() -> None:
    with stage(node=KEEPS_NO_LOG, is_on_lmdb=True) as s:
        install = Install(s)
        told: list[Position] = []
        process = process_of(install.f)
        process.call(lambda: process.core.checkpoint(told.append))
        s.world.run_for(60 * MICROSECOND_NS)
        run = process.core.housekeeping.checkpoints.run
        assert run is not None
        assert run.phase is Phase.CAPTURING, "a turn takes some of the series only"
        install.deliver()
        install.end()
        assert told, "who waited for the checkpoint is told which one there is"


@pytest.mark.long
def test_a_scrub_that_waits_during_an_install_reads_the_old_store() -> None:
    options = replace(KEEPS_NO_LOG, scrub_interval_ns=1, scrub_bytes_per_second=1 << 40)
    with stage(node=options, is_on_lmdb=True) as s:
        install = Install(s)
        install.deliver()
        s.release(install.a, install.f)
        s.release(install.f, install.a)
        process = process_of(install.f)
        for _ in range(20_000):
            s.world.run_for(20 * MICROSECOND_NS)
            process.call(process.core.scrub._step)
            if process.core.events.counts["installed"] and not process.core.scrub._is_reading:
                break
        install.end()


# no disk space --------------------------------------------------------------------------------------------


@pytest.mark.long
def test_a_node_without_disk_space_for_a_snapshot_stays_up_and_retries_seldom() -> None:
    with stage(node=SMALL) as s:
        a, b, f = s.nodes
        s.patch.setattr(snapshot_chunks, "SNAPSHOT_CHUNK_BYTES", 600)
        s.elect(a)
        s.cut(f)
        s.propose(a, 80, size=60)
        s.wait(100)
        s.checkpoint(a)
        s.checkpoint(b)
        s.wait(100)
        room = 3_000
        add = MemoryInstaller.add
        is_full = [True]
        attempts = [0]

        def add_some(self: MemoryInstaller, records: Iterable[Record]) -> None:
            add(self, records)
            taken = sum(len(key) + len(value) for key, value in (self._records or {}).items())
            if is_full[0] and self._disk is f.disk and taken > room:
                attempts[0] += 1
                raise StorageFailed("store install: No space left on device")

        s.patch.setattr(MemoryInstaller, "add", add_some)
        starts = f.start_count
        s.connect(f)
        s.wait(60_000)
        core = process_of(f).core
        s.expect(attempts[0] == 1 and f.start_count == starts, "stays_up")
        assert (
            "could not be written: store install: No space left on device"
            in core.snapshots.receiver.failure_reason
        )
        call = s.put(a)
        s.wait(200)
        assert call.outcome == "ok", "the others go on"
        is_full[0] = False
        s.wait(receiver.RETRY_NS // MILLISECOND_NS)
        s.until(lambda: core.events.counts["installed"] > 0, "installed", within_ms=60_000)
        assert core.snapshots.receiver.failure_reason == ""
        s.finish()


def test_a_deposed_leader_steps_down_for_the_snapshot_of_its_successor() -> None:
    with stage(node=KEEPS_NO_LOG) as s:
        old, new, _ = s.nodes
        s.elect(old)
        s.pause(old)
        s.cut(old)
        s.elect(new)
        s.propose(new, 80, size=60)
        s.wait(100)
        s.checkpoint(new)
        s.resume(old)
        s.hold(new, old)
        s.connect(old, new)
        way = new.member_id, old.member_id
        s.until(lambda: bool(s.links.chunks_under_way(*way)), "snapshot")
        core = process_of(old).core
        assert core.engine.is_leader
        s.links.deliver(*way, 1, "bulk")
        assert (core.engine.is_leader, core.engine.term) == (False, process_of(new).core.engine.term)
        s.finish()


def test_a_deposed_leader_sends_no_chunk_in_the_term_of_its_successor(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with stage(node=KEEPS_NO_LOG) as s:
        old, other, behind = s.nodes
        s.elect(old)
        s.cut(behind)
        s.propose(old, 80, size=60)
        s.wait(100)
        s.checkpoint(old)
        core = process_of(old).core
        was_read = core.snapshots.sender._was_read

        def depose_during_the_read(*arguments: Any) -> None:
            frame = process_of(other).core.new_frame()
            frame.term += 1
            frame.stale_term.SetInParent()
            core.on_frame(other.member_id, frame)
            s.hold(old, behind)
            was_read(*arguments)

        with monkeypatch.context() as patch:
            patch.setattr(core.snapshots.sender, "_was_read", depose_during_the_read)
            s.connect(old, behind)
            s.until(lambda: not core.engine.is_leader, "deposed")
        assert not s.links.chunks_under_way(old.member_id, behind.member_id)
        s.finish()


def test_a_waiting_write_goes_to_a_leader_that_only_the_last_chunk_has_named() -> None:
    """It does not wait for the install, which takes long on a slow disk."""
    with stage(node=KEEPS_NO_LOG) as s:
        leader, _, follower = s.nodes
        s.patch.setattr(snapshot_chunks, "SNAPSHOT_CHUNK_BYTES", 1 << 20)
        s.elect(leader)
        s.cut(follower)
        s.crash(follower)
        s.propose(leader, 80, size=60)
        s.wait(100)
        s.checkpoint(leader)
        s.start(follower)
        s.put(follower)
        s.hold(leader, follower)
        s.connect(leader, follower)
        way = leader.member_id, follower.member_id
        s.until(lambda: bool(s.links.chunks_under_way(*way)), "snapshot")
        s.stall(follower, 1_000)
        s.links.deliver(*way, 1, "bulk")
        s.wait(50)
        assert process_of(follower).core.snapshots.receiver.is_finishing
        assert process_of(leader).core.state.key("k0") is not None
        s.finish()


def test_the_replaced_store_is_closed_in_a_thread() -> None:
    with stage(node=KEEPS_NO_LOG) as s:
        leader, _, follower = s.nodes
        s.elect(leader)
        s.cut(follower)
        core = process_of(follower).core
        steps: list[str] = []
        read = core.workers.read

        def read_noting(work: Any, done: Any) -> None:
            def noted() -> Any:
                steps.append("begin")
                result = work()
                steps.append("end")
                return result

            read(noted, done)

        s.patch.setattr(core.workers, "read", read_noting)
        s.patch.setattr(core.store, "close", lambda: steps.append("close"))
        catch_up(s)
        assert "begin close end" in " ".join(steps)
        s.finish()


def test_a_founder_keeps_its_vote_through_a_snapshot_that_ends_before_the_founders_entry() -> None:
    with stage(node=KEEPS_NO_LOG) as s:
        leader, other, late = s.nodes
        core = process_of(leader).core
        s.cut(late)
        s.stand(leader)
        s.world.run_until(
            lambda: core.engine.has_committed_in_term,
            "elected",
            bound_ns=SECOND_NS,
            step_ns=10 * MICROSECOND_NS,
        )
        s.hold(other, leader)
        s.checkpoint(leader)
        assert not core.state.configuration.members
        s.release(other, leader)
        s.wait(100)
        s.connect(late)
        s.until(lambda: process_of(late).core.events.counts["installed"] == 1, "installed")
        s.wait(500)
        assert process_of(late).core.log.configuration.voters == core.log.configuration.voters
        s.finish()
