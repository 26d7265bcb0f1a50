"""A running node's messages to systemd: status line, watchdog, reload, more time."""

from __future__ import annotations

import asyncio
import threading

import msgspec
import pytest
from msgspec import Struct
from msgspec.structs import replace

from appliance.config.load import Config
from appliance.config.sections import LogOptions, NodeOptions, StorageOptions
from appliance.daemon.systemd import (
    COMMIT_BOUND_NS,
    SCHEDULER_BOUND_NS,
    SLOW_COMMIT_NS,
    Reload,
    describe,
    hang_of,
    needing_restart,
    notifying_systemd,
    slow_commit_of,
)
from appliance.errors import ConfigurationError
from appliance.host.notify import Notifier
from appliance.host.start_timeout import EXTENSION_US, more_time
from appliance.model import Role
from appliance.replication.options import NodeOptions as RunningOptions
from appliance.replication.status import NodeStatus, PeerStatus
from appliance.times.nanoseconds import SECOND_NS
from appliance.util.units import Size

NOW_NS = 1_000 * SECOND_NS


class StoppedClock:
    def monotonic_ns(self) -> int:
        return NOW_NS

    def wall_ns(self) -> int:
        return 0


CLOCK = StoppedClock()


class FakeNode(Struct):
    scheduled_ns: int = NOW_NS
    busy_ns: int = 0

    def commit_busy_ns(self) -> int:
        return self.busy_ns


def peer(name: str) -> PeerStatus:
    return PeerStatus(name, "", 1, "", connected=True, match_index=0, heard_ms_ago=0, voter=True, refused="")


STATUS = NodeStatus(
    name="pi-1", leader="pi-1", role=Role.LEADER, term=4, applied_index=17, readings_per_second=1_203.4
)


def test_the_status_line_has_role_term_leader_and_rate() -> None:
    three = replace(STATUS, peers=(peer("pi-1"), peer("pi-2"), peer("pi-3")))
    assert describe(three) == "leader of 3, term 4, leader pi-1; 1,203 readings/s; index 17"
    follower = replace(three, role=Role.FOLLOWER, leader="pi-2")
    assert describe(follower) == "follower of pi-2, term 4, leader pi-2; 1,203 readings/s; index 17"
    assert "leader none" in describe(replace(follower, leader=""))


def test_the_status_line_is_one_line_with_the_alarms() -> None:
    alarmed = replace(STATUS, peers=(peer("pi-1"),), alarms=("cluster of one: no copy elsewhere", "a\nb"))
    assert describe(alarmed).endswith("index 17; cluster of one: no copy elsewhere; a b")


def test_an_idle_node_is_healthy() -> None:
    assert hang_of(FakeNode(), CLOCK) == ""


@pytest.mark.parametrize(
    ("waited_ns", "is_ill"), [(SCHEDULER_BOUND_NS, False), (SCHEDULER_BOUND_NS + 1, True)]
)
def test_consensus_that_is_not_called_is_a_watchdog_problem(waited_ns: int, is_ill: bool) -> None:
    assert (
        "the scheduler has not run" in hang_of(FakeNode(scheduled_ns=NOW_NS - waited_ns), CLOCK)
    ) == is_ill


@pytest.mark.parametrize(("busy_ns", "is_ill"), [(COMMIT_BOUND_NS, False), (COMMIT_BOUND_NS + 1, True)])
def test_a_commit_that_hangs_is_a_watchdog_problem(busy_ns: int, is_ill: bool) -> None:
    assert ("a commit has been under way" in hang_of(FakeNode(busy_ns=busy_ns), CLOCK)) == is_ill


async def beat_once(hang: str) -> list[str]:
    sent: list[str] = []
    with notifying_systemd(Notifier(sent.append), lambda: "leader", lambda: hang):
        await asyncio.sleep(0)
    return sent


async def test_the_watchdog_is_fed_while_the_node_is_healthy() -> None:
    assert await beat_once("") == ["WATCHDOG=1", "STATUS=leader"]


async def test_the_watchdog_is_not_fed_while_there_is_a_problem() -> None:
    assert await beat_once("the disk does not answer") == ["STATUS=the disk does not answer"]


@pytest.mark.parametrize(("busy_ns", "is_told"), [(SLOW_COMMIT_NS, False), (SLOW_COMMIT_NS + 1, True)])
async def test_a_slow_commit_is_told_and_the_watchdog_is_still_fed(busy_ns: int, is_told: bool) -> None:
    sent: list[str] = []
    node = FakeNode(busy_ns=busy_ns)
    with notifying_systemd(
        Notifier(sent.append), str, lambda: hang_of(node, CLOCK), lambda: slow_commit_of(node)
    ):
        await asyncio.sleep(0)
    assert "WATCHDOG=1" in sent
    assert any(notice.startswith("X_SLOW_COMMIT=a commit") for notice in sent) == is_told


def reload_with(fresh: Config | ConfigurationError) -> tuple[list[str], list[RunningOptions]]:
    sent: list[str] = []
    applied: list[RunningOptions] = []

    def read() -> Config:
        if isinstance(fresh, ConfigurationError):
            raise fresh
        return fresh

    def apply(config: Config) -> RunningOptions:
        assert needing_restart(Config(), config) == []
        applied.append(RunningOptions(store_bytes_max=config.storage.size_max_bytes))
        return applied[-1]

    Reload(Config(), read, Notifier(sent.append), CLOCK).run(apply)
    return sent, applied


def test_a_reload_applies_the_new_quota() -> None:
    sent, applied = reload_with(Config(storage=StorageOptions(data="/srv", size_max_bytes=Size(1 << 30))))
    assert applied == [RunningOptions(store_bytes_max=1 << 30)]
    assert sent == [f"RELOADING=1\nMONOTONIC_USEC={NOW_NS // 1_000}", "READY=1\nSTATUS=reloaded"]


def test_a_wrong_configuration_changes_nothing_and_is_reported() -> None:
    sent, applied = reload_with(ConfigurationError("raftberry.toml: unknown key"))
    assert applied == []
    assert sent[-1].startswith("READY=1\nSTATUS=reload refused, the old configuration stays: raftberry.toml")


def test_options_that_a_reload_cannot_change_are_named() -> None:
    fresh = msgspec.structs.replace(
        Config(),
        node=NodeOptions(name="other"),
        storage=StorageOptions(data="/srv"),
        log=LogOptions(level="debug"),
    )
    assert needing_restart(Config(), fresh) == ["[node]", "storage.data"]
    assert needing_restart(Config(), Config(log=LogOptions(level="debug"))) == []


def asked_for(worked: list[int]) -> list[str]:
    """Return the notifications sent while the body works. `worked` has the CPU time at the end of each period."""
    sent: list[str] = []
    is_done = threading.Event()
    figures = iter(worked)

    def worked_ns() -> int:
        figure = next(figures, None)
        if figure is None:
            is_done.set()
            return worked[-1]
        return figure

    with more_time(Notifier(sent.append), "recovering", period_s=0.001, progress=worked_ns):
        is_done.wait(10)
    return sent


def test_more_time_is_asked_for_while_the_process_works() -> None:
    notice = f"EXTEND_TIMEOUT_USEC={EXTENSION_US}\nSTATUS=recovering"
    assert asked_for([0, SECOND_NS, 2 * SECOND_NS]) == [notice, notice]


def test_a_process_that_hangs_gets_no_more_time() -> None:
    assert asked_for([0, 1, 2, 3]) == []
