"""The metrics, read with the parser of Prometheus."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import psutil
import pytest
from prometheus_client.parser import text_string_to_metric_families

from appliance.model import Role
from appliance.node.status.figures import Figures
from appliance.web.views.process_metrics import ProcessMetrics
from tests.web.fakes import LEADER, FakeBroker, FakeMqtt, FakeNode, FakeProcessInfo, FakeState, client

Samples = dict[tuple[str, frozenset[tuple[str, str]]], float]


async def scrape(node: FakeNode, process_info: FakeProcessInfo | None = None) -> Samples:
    async with client(node, process_info=process_info) as http:
        answer = await http.get("/metrics")
    assert answer.status_code == 200
    return {
        (sample.name, frozenset(sample.labels.items())): sample.value
        for family in text_string_to_metric_families(answer.text)
        for sample in family.samples
    }


def of(samples: Samples, name: str, **labels: str) -> float:
    return samples[name, frozenset(labels.items())]


async def test_the_role_metric_is_one_only_for_the_nodes_role() -> None:
    samples = await scrape(FakeNode())
    found = {role: of(samples, "raftberry_role", role=role.value) for role in Role}
    assert found == {role: float(role is Role.LEADER) for role in Role}


async def test_the_leader_reports_the_lag_of_every_other_member() -> None:
    samples = await scrape(FakeNode())
    assert of(samples, "raftberry_peer_lag_entries", peer="node-2") == 10
    assert of(samples, "raftberry_peer_connected", peer="node-3") == 0
    assert ("raftberry_peer_lag_entries", frozenset({("peer", "node-1")})) not in samples


async def test_a_follower_reports_no_lag() -> None:
    samples = await scrape(FakeNode(now=replace(LEADER, role=Role.FOLLOWER, leader="node-2")))
    assert not [name for name, _ in samples if name == "raftberry_peer_lag_entries"]


async def test_commit_latency_is_a_cumulative_histogram_in_seconds() -> None:
    samples = await scrape(FakeNode())
    name = "raftberry_commit_duration_seconds"
    assert of(samples, f"{name}_bucket", le="0.001") == 1
    assert of(samples, f"{name}_bucket", le="0.004") == 2
    assert of(samples, f"{name}_bucket", le="10.0") == 2
    assert of(samples, f"{name}_bucket", le="+Inf") == 3
    assert of(samples, f"{name}_sum") == 20.004


async def test_calls_are_counted_by_method_and_code() -> None:
    samples = await scrape(FakeNode())
    assert of(samples, "raftberry_requests_total", method="ReadingService/Write", code="OK") == 5
    assert of(samples, "raftberry_requests_total", method="ReadingService/Write", code="UNAVAILABLE") == 1


async def test_elections_drops_and_bytes_written_are_counters() -> None:
    samples = await scrape(FakeNode())
    assert of(samples, "raftberry_elections_total", outcome="started") == 2
    assert of(samples, "raftberry_elections_total", outcome="won") == 1
    assert of(samples, "raftberry_guard_dropped_frames_total", reason="older_term") == 4
    assert of(samples, "raftberry_written_bytes_total") == 1 << 20


async def test_a_refusal_of_writes_shows_although_there_is_a_quorum() -> None:
    samples = await scrape(FakeNode(write_refusal="store is 87% full"))
    assert of(samples, "raftberry_has_quorum") == 1
    assert of(samples, "raftberry_writable") == 0


async def test_alarms_on_readings_are_counted_by_state_and_their_messages_by_outcome() -> None:
    class Alarmed(FakeNode):
        def figures(self) -> Figures:
            return replace(
                super().figures(),
                reading_alarm_counts={"running": 3, "ringing": 2, "quiet": 9},
                notification_counts={"sent": 5, "given_up": 1},
                open_notification_count=4,
            )

    samples = await scrape(Alarmed())
    states = {
        state: of(samples, "raftberry_reading_alarms", state=state)
        for state in ("running", "ringing", "muted")
    }
    assert states == {"running": 3, "ringing": 2, "muted": 0}
    outcomes = {
        one: of(samples, "raftberry_notices_total", outcome=one) for one in ("sent", "failed", "given_up")
    }
    assert outcomes == {"sent": 5, "failed": 0, "given_up": 1}
    assert of(samples, "raftberry_notices_open") == 4


async def test_the_end_of_each_certificate_is_reported() -> None:
    samples = await scrape(FakeNode(), FakeProcessInfo(ends={"peer": 2e9}))
    assert of(samples, "raftberry_certificate_expiry_timestamp_seconds", certificate="peer") == 2e9


async def test_the_number_of_metrics_does_not_depend_on_the_series() -> None:
    few = await scrape(FakeNode(state=FakeState([("kitchen", "temperature")])))
    many = await scrape(FakeNode(state=FakeState((f"s{number}", "value") for number in range(5_000))))
    assert few.keys() == many.keys()


async def test_every_metric_of_ours_has_a_help_text_and_units_that_prometheus_names() -> None:
    async with client() as http:
        text = (await http.get("/metrics")).text
    for family in text_string_to_metric_families(text):
        assert family.documentation, family.name
        assert not family.name.endswith(("_ms", "_us", "_ns", "_mb", "_percent")), family.name


async def test_a_client_that_asks_for_openmetrics_gets_it() -> None:
    async with client() as http:
        answer = await http.get("/metrics", headers={"accept": "application/openmetrics-text; version=1.0.0"})
    assert answer.headers["content-type"].startswith("application/openmetrics-text")
    assert answer.text.endswith("# EOF\n")


def test_the_figures_of_the_process_need_only_its_own_folder_in_proc(tmp_path: Path) -> None:
    """The shipped unit hides /proc/stat."""
    assert {metric.name: len(metric.samples) for metric in ProcessMetrics().collect()} == {
        "process_cpu_seconds": 1,
        "process_virtual_memory_bytes": 1,
        "process_resident_memory_bytes": 1,
        "process_start_time_seconds": 1,
        "process_open_fds": 1,
        "process_max_fds": 1,
    }
    assert list(ProcessMetrics(tmp_path).collect()) == []


def test_the_start_time_of_the_process_is_right_and_stands_still() -> None:
    metrics = ProcessMetrics()
    expected = psutil.Process().create_time()
    found = {
        sample.value
        for _ in range(50)
        for one in metrics.collect()
        for sample in one.samples
        if "start" in one.name
    }
    assert len(found) == 1
    assert found.pop() == pytest.approx(expected, abs=1.5)


async def test_the_broker_has_metrics_while_it_is_on() -> None:
    samples = await scrape(FakeNode(), FakeProcessInfo(broker=FakeBroker()))
    assert of(samples, "raftberry_broker_serving") == 1
    assert of(samples, "raftberry_broker_connections") == 3
    assert of(samples, "raftberry_broker_messages_received_total") == 9
    assert of(samples, "raftberry_broker_refusals_total", reason="login") == 2
    off = await scrape(FakeNode(), FakeProcessInfo(broker=FakeBroker(is_on=False)))
    assert not [name for name, _ in off if "broker" in name]


async def test_mqtt_has_metrics_if_a_broker_is_configured() -> None:
    samples = await scrape(FakeNode(), FakeProcessInfo(mqtt=FakeMqtt()))
    assert of(samples, "raftberry_mqtt_connected") == 1
    assert of(samples, "raftberry_mqtt_messages_total") == 7
    assert not [name for name, _ in await scrape(FakeNode()) if "mqtt" in name]
