"""Checks that every alert of docs/prometheus fires in a real Prometheus when real nodes have its problem.

Run by script/check web. Durations and some limits are scaled down (SCALED): a test cannot wait for 20 GB in a day.
"""

from __future__ import annotations

import os
import random
import re
import shutil
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from raftberry.v1 import cluster_pb2, cluster_pb2_grpc, reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import Cluster, Node, Program
from tests.system.browser.prometheus import DOCS, Prometheus
from tests.system.house.machines import wait_until

SCALED: Final = (
    ("raftberry_peer_lag_entries > 1000", "raftberry_peer_lag_entries > 100"),
    ("raftberry_storage_limit_bytes > 0.75", "raftberry_storage_limit_bytes > 0.02"),
    ("[1d]) > 20e9", "[1d]) > 2e6"),
    ("< 14 * 86400", "< 200 * 365 * 86400"),
)
"""Replacements in the rules, as (shipped text, tested text). Each duration of `for` becomes one second."""

UNSET_CLOCK: Final = """
import sys
from appliance.cli.main import run
from appliance.host import kernel
def adjtimex(answer):
    answer._obj.maxerror = 16_000_000
    return 5
kernel._LIBC.adjtimex = adjtimex
sys.exit(run(sys.argv[1:]))
"""
"""A node whose kernel reports that no time service has set the clock yet."""

SMALL_DISK: Final = 'mount -t tmpfs -o size=96m tmpfs "$0" && exec "$@"'
JOBS: Final = """
  - job_name: small-disk
    static_configs: [{targets: ["%s"]}]
  - job_name: slow-card
    authorization: {credentials: "%s"}
    static_configs: [{targets: ["%s"]}]
"""


class Watch:
    """The alerts that fired so far."""

    def __init__(self, prometheus: Prometheus) -> None:
        self._prometheus = prometheus
        self.fired: set[str] = set()

    def expect(self, name: str, *instances: str) -> None:
        """Wait until the alert fires, for one of the nodes `instances` if any are given."""
        nodes = " or ".join(instances)

        def fires() -> bool:
            alerts = self._prometheus.alerts()
            return any(alerts.get((name, instance)) == "firing" for instance in instances or ("",))

        seconds = wait_until(f"{name} {nodes}", fires)
        print(f"  {name} fires {'for ' + nodes if nodes else ''} after {seconds:.0f} s", flush=True)
        self.fired.add(name)


def scaled_rules() -> str:
    rules = (DOCS / "raftberry.rules.yml").read_text()
    for shipped, tried in SCALED:
        assert rules.count(shipped) == 1, f"the rules do not say {shipped!r} once"
        rules = rules.replace(shipped, tried)
    return re.sub(r"for: \d+[smh]", "for: 1s", rules)


def write(node: Node, *, request_count: int, reading_count: int = 1) -> None:
    stub = reading_pb2_grpc.ReadingServiceStub(node.channel)
    for _ in range(request_count):
        now_ns = time.time_ns()
        readings = reading_pb2.Readings(
            sensor="kitchen",
            metric="power",
            time_unix_nano=range(now_ns, now_ns + reading_count),
            value=[random.random() for _ in range(reading_count)],
        )
        stub.Write(reading_pb2.WriteRequest(readings=[readings]), timeout=60)


def lead_in_turn(cluster: Cluster, watch: Watch) -> None:
    print("leadership moves six times", flush=True)
    for _ in range(6):
        leader, target = cluster.leader(), cluster.followers()[0]
        stub = cluster_pb2_grpc.ClusterServiceStub(leader.channel)
        stub.TransferLeadership(cluster_pb2.TransferLeadershipRequest(target=target.name), timeout=60)
        # Prometheus has to see each count, once a second.
        time.sleep(1.5)
    watch.expect("RaftberryElectionsOften")


def lose_nodes(cluster: Cluster, watch: Watch, folder: Path) -> None:
    lost = cluster.followers()[0]
    lost.terminate()
    shutil.copytree(lost.data, folder / "image")
    lost.serve()
    write(cluster.leader(), request_count=50)
    cluster.wait_following(lost)
    print(f"{lost.name} is killed, and the others write on", flush=True)
    lost.kill()
    leader = cluster.leader()
    write(leader, request_count=150)
    watch.expect("RaftberryNodeLost", lost.web_address)
    watch.expect("RaftberryPeerNotConnected", leader.web_address)
    watch.expect("RaftberryFollowerBehind", leader.web_address)
    print(f"{lost.name} comes back with an older image of its card", flush=True)
    shutil.rmtree(lost.data)
    shutil.copytree(folder / "image", lost.data)
    lost.start()
    watch.expect("RaftberryQuarantined", lost.web_address)
    # Only the node that it meets first refuses it. From then on it is in quarantine.
    watch.expect("RaftberryPeerRefused", *(node.web_address for node in cluster if node is not lost))
    print("the leader is killed too", flush=True)
    leader.kill()
    watch.expect("RaftberryNoQuorum")
    watch.expect("RaftberryNoLeader")


def fill_disk(node: Node, watch: Watch) -> None:
    print("a disk of 96 MB fills up; its node's clock was never set", flush=True)
    ballast = Path(f"/proc/{node.pid}/root{node.data.parent}/ballast")
    with ballast.open("wb") as file:
        while (room := os.statvfs(ballast)).f_bavail > room.f_blocks * 0.08:
            file.write(bytes(1 << 20))
            file.flush()
    for name in ("RaftberryDiskAlmostFull", "RaftberryWritesRefused", "RaftberryClockNotSynchronized"):
        watch.expect(name, node.web_address)


def wear_card(node: Node, stall: Path, watch: Watch) -> None:
    print("a card takes much, and then 1.5 s for each commit", flush=True)
    watch.expect("RaftberryCertificateExpires", node.web_address)
    write(node, request_count=30, reading_count=10_000)
    watch.expect("RaftberryStorageNearLimit", node.web_address)
    watch.expect("RaftberryCardWear", node.web_address)
    stall.write_text("1.5")
    write(node, request_count=5)
    watch.expect("RaftberrySlowCommits", node.web_address)


def main(build: Path) -> None:
    folder = build.resolve() / f"alerts-{time.time_ns()}"
    disk, stall = folder / "disk", folder / "stall"
    disk.mkdir(parents=True)
    small = Node(
        name="small",
        data=disk / "data",
        prefix=("unshare", "--mount", "sh", "-c", SMALL_DISK, str(disk)),
        program=Program(command=(sys.executable, "-c", UNSET_CLOCK)),
    )
    slow = Node(
        name="slow", data=folder / "slow", secured=True, settings={"RAFTBERRY_STORAGE__SIZE_MAX": "64MiB"}
    )
    with Cluster(folder) as cluster, ExitStack() as ends:
        ends.callback(small.kill)
        ends.callback(slow.kill)
        small.start()
        slow.start(failpoint=f"journal.before_commit:stall:{stall}")
        cluster.start()
        slow.wait_serving()
        slow.invite()
        jobs = JOBS % (small.web_address, slow.token("prometheus", "--read", "*"), slow.web_address)
        targets = [node.web_address for node in cluster]
        prometheus = Prometheus(folder / "prometheus", targets, rules=scaled_rules(), jobs=jobs)
        ends.callback(prometheus.close)
        prometheus.wait_for_targets(5)
        watch = Watch(prometheus)
        fill_disk(small, watch)
        wear_card(slow, stall, watch)
        lead_in_turn(cluster, watch)
        lose_nodes(cluster, watch, folder)
    shipped = set(re.findall(r"alert: (\w+)", scaled_rules()))
    assert watch.fired == shipped, f"never seen firing: {sorted(shipped - watch.fired)}"
    print(f"all {len(shipped)} alerts fired")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
