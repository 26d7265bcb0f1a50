"""A cluster that fills its quota warns its owner in time, and the advice keeps it taking writes."""

from __future__ import annotations

import re
import shlex
import time
from pathlib import Path

import grpc
import numpy as np
import pytest

from appliance.limits import MIB
from appliance.times.nanoseconds import DAY_NS
from raftberry.v1 import policy_pb2, policy_pb2_grpc, reading_pb2_grpc
from tests.process.support.alarm_steps import set_target
from tests.process.support.client import values_of, write, write_request
from tests.process.support.nodes import READY_TIMEOUT_S, Cluster, wait_for
from tests.process.support.webhooks import Receiver

SETTINGS = {"RAFTBERRY_STORAGE__SIZE_MAX": "64MiB", "RAFTBERRY_STORAGE__CHECKPOINT_BYTES": "1MiB"}
DAY_READINGS = 100_000
DAY_COUNT = 90
"""These days take more than the quota allows."""


def write_day(cluster: Cluster, begin_ns: int) -> None:
    """Write a day of noise. Only an election is a reason to repeat it."""
    times = range(begin_ns, begin_ns + DAY_NS, DAY_NS // DAY_READINGS)
    values = np.random.default_rng(1).normal(size=DAY_READINGS).tolist()
    request = write_request("pump", "vibration", times, values, producer_id=str(begin_ns), sequence=1)

    def is_written() -> bool:
        try:
            reading_pb2_grpc.ReadingServiceStub(cluster.leader().channel).Write(
                request, timeout=READY_TIMEOUT_S
            )
        except grpc.RpcError as error:
            if error.code() is not grpc.StatusCode.UNAVAILABLE:
                raise
            return False
        return True

    wait_for("a leader to take the write", is_written)
    # A real day leaves time for checkpoints.
    for node in cluster:
        node.checkpoint()


def store_sizes(cluster: Cluster) -> list[int]:
    return [wait_for("a status", node.status).store_size_bytes for node in cluster]


@pytest.mark.long
def test_the_owner_is_warned_types_the_advice_and_no_write_is_refused(tmp_path: Path) -> None:
    with Receiver() as phone, Cluster(tmp_path, settings=SETTINGS) as cluster:
        cluster.start()
        set_target(cluster.leader(), phone.url)
        begin_ns = time.time_ns() - DAY_COUNT * DAY_NS
        write(cluster, "hall", "temperature", [20.0], [begin_ns])
        days = [begin_ns + day * DAY_NS for day in range(DAY_COUNT)]
        while min(store_sizes(cluster)) < 37 * MIB:
            write_day(cluster, days.pop(0))

        text = wait_for(
            "the warning", lambda: "".join(one["text"] for one in phone.messages if "space" in one["text"])
        )
        assert "Largest: pump/vibration" in text
        assert "runs out of space" in cluster.command("status", status=0).stderr
        advice = re.findall(r"`sudo raftberry ([^`]*)`", text)[0]
        assert "--yes" not in advice
        assert "will be deleted" in cluster.command(*shlex.split(advice), "--yes").stderr
        wait_for("space on all nodes", lambda: max(store_sizes(cluster)) < 32 * MIB)
        wait_for("the warning to end", lambda: not any("out of space" in node.problems() for node in cluster))
        for day in days:
            write_day(cluster, day)

        assert not any("refusing writes" in node.log for node in cluster)
        assert values_of(cluster.leader(), "hall", "temperature") == [20.0]

        stub = policy_pb2_grpc.PolicyServiceStub(cluster.leader().channel)
        request = policy_pb2.ListPoliciesRequest(include_usage=True)
        assert stub.ListPolicies(request).usage.largest[0].metric == "vibration"
        held_count = wait_for("a count", lambda: stub.ListPolicies(request).usage.reading_count)
        kept_days = int(re.findall(r"--keep (\d+)d", advice)[0])
        # Readings go in steps of less than a day, and the roll-ups count too.
        assert kept_days - 1 < held_count / DAY_READINGS < kept_days + 2
        assert wait_for("a status", cluster.leader().status).reading_count > DAY_COUNT * DAY_READINGS
