"""Key-values, cluster, maintenance, api.v1, health and reflection as a client sees them."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import Mock, patch

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from grpc import StatusCode, aio
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2
from msgspec.structs import fields, replace

from api.v1 import raft_pb2, raft_pb2_grpc
from appliance.api.calls import RESPONSE_NS, UNARY_DEADLINE_DEFAULT_NS
from appliance.api.server import ClientServer
from appliance.api.services.key_value import key_messages
from appliance.api.watching import KeyFilter
from appliance.errors import ConfigurationError, NoLeader, OutcomeUnknown
from appliance.model import MemberId, Position, Role
from appliance.node.hash_comparison import Comparison
from appliance.node.reads.watches import AppliedEffects
from appliance.node.standby import StandbyNode
from appliance.node.status.events import QUEUE_EVENTS_MAX
from appliance.replication.integrity.verification import HashProgress
from appliance.replication.status import WiredSensorStatus
from appliance.rpc.methods import (
    ADD_MEMBER,
    BACKUP,
    CHECKPOINT,
    CREATE_TOKEN,
    DELETE_SERIES,
    GET,
    GET_PRODUCER,
    GET_STATUS,
    LIST,
    LIST_MEMBERS,
    LIST_POLICIES,
    LIST_TOKENS,
    PROMOTE_MEMBER,
    PUT,
    REMOVE_MEMBER,
    SET_POLICY,
    SET_SAMPLE,
    TRANSFER_LEADERSHIP,
    UPDATE_MEMBER,
    VERIFY,
    WATCH_EVENTS,
    WATCH_KEYS,
)
from appliance.state.membership import AddLearner, PromoteMember, RemoveMember, UpdateMember
from raftberry.v1 import cluster_pb2, key_value_pb2, maintenance_pb2, reading_pb2
from tests.api.harness import Api, serving
from tests.memory_node import MemoryNode, memory_cluster, until


@pytest.fixture
async def pair() -> AsyncIterator[Api]:
    """The API of the leader of two nodes."""
    async with memory_cluster(2) as (leader, _), serving(leader) as api:
        yield api


async def test_a_change_answers_with_its_place_in_the_log_and_a_read_with_the_place_that_it_saw(
    api: Api,
) -> None:
    for change, request, read, question in (
        (PUT, {"key": "k"}, GET, {"key": "k"}),
        (SET_POLICY, {"policy": {"sensor": "*", "metric": "*", "keep_nano": 10**18}}, LIST_POLICIES, {}),
        (CREATE_TOKEN, {"name": "anna", "rights": {"operator": True}}, LIST_TOKENS, {}),
        (
            DELETE_SERIES,
            {"sensor": "*", "metric": "*", "producer_id": "p", "sequence": 1},
            GET_PRODUCER,
            {"producer_id": "p"},
        ),
    ):
        changed, seen = await api.call(change, **request), await api.call(read, **question)
        assert (changed.index, changed.term, seen.index) == (
            api.node.state.position.index,
            1,
            changed.index,
        ), change.name


async def test_list_comes_in_messages_of_bounded_size(api: Api) -> None:
    keys = [f"k{n}" for n in range(10)]
    for key in keys:
        await api.call(PUT, key=key, value=bytes(200_000))
    responses = await api.call(LIST, prefix="k")
    assert len(responses) == 2
    assert [record.key for response in responses for record in response.key_values] == keys
    (empty,) = await api.call(LIST, prefix="x")
    assert empty.index == api.node.state.position.index


async def test_status_has_every_field(api: Api) -> None:
    await api.call(ADD_MEMBER, name="unheard", member_id="1" * 16, peer_address="h:1")
    real = api.node.status()
    filled = {one.name: 1 for one in fields(real) if getattr(real, one.name) in (0, None)}
    filled |= {one.name: "x" for one in fields(real) if getattr(real, one.name) == ""}
    wired = (WiredSensorStatus("wired/28-01", "1-wire", "DS18B20", {"temperature": 21.5}, read_unix_nano=1),)
    with patch.object(api.node, "status", return_value=replace(real, wired_sensors=wired, **filled)):
        status = await api.call(GET_STATUS)
    unset = set(status.DESCRIPTOR.fields_by_name) - {field.name for field, _ in status.ListFields()}
    assert unset == {"peer_statuses", "silent_peers", "has_unreadable_wired_sensors"}, (
        "these depend on the call"
    )
    assert status.role == cluster_pb2.ROLE_LEADER
    assert [peer.HasField("heard_ms_ago") for peer in status.peers] == [True, False]


async def test_members_are_listed_with_this_nodes_view_of_them(pair: Api) -> None:
    written = await pair.call(PUT, key="k")
    with patch.object(pair.node.core.membership.shared_settings, "differing", return_value=("mqtt.topics",)):
        own, other = (await pair.call(LIST_MEMBERS)).members
    assert (own.name, own.number, own.connected, own.member_id) == ("node-1", 1, True, "0000000000000001")
    assert (other.name, other.match_index, other.voter) == ("node-2", written.index, True)
    assert other.differing_settings == ["mqtt.topics"]


@pytest.mark.parametrize("target", ["node-2", "2", "0000000000000002", ""])
async def test_leadership_is_handed_over_to_a_named_member(pair: Api, target: str) -> None:
    response = await pair.call(TRANSFER_LEADERSHIP, target=target)
    assert (response.leader, response.term) == ("node-2", 2)


async def test_a_node_that_stands_by_says_why_it_knows_no_members(node: MemoryNode) -> None:
    async with serving(StandbyNode(replace(node.status(), role=Role.FOUNDING))) as api:
        error = await api.refusal(TRANSFER_LEADERSHIP, target="node-2")
    assert error.code() is StatusCode.UNAVAILABLE
    assert "knows no members of a cluster: nothing was changed; cluster of one" in error.details()


async def test_a_transfer_and_a_change_of_members_are_given_up_before_the_caller_gives_up(pair: Api) -> None:
    """Otherwise the caller would see its own timeout, and not the reason."""
    begun_ns = time.monotonic_ns()
    with patch.object(pair.node, "_deadline", wraps=pair.node._deadline) as deadline:
        await pair.call(UPDATE_MEMBER, member="node-2", peer_address="h:1")
        await pair.call(TRANSFER_LEADERSHIP)
    assert deadline.call_count == 2
    for call in deadline.call_args_list:
        assert begun_ns <= call.args[0] - UNARY_DEADLINE_DEFAULT_NS + RESPONSE_NS <= time.monotonic_ns()


async def test_events_come_at_once_and_with_the_number_of_missed_ones(api: Api, monkeypatch) -> None:
    events = api.node.core.events
    # The node's own events, such as a checkpoint's, come at any time.
    record = events.record
    monkeypatch.setattr(events, "record", Mock())
    listener_count = len(events.listeners)
    call = api.stream(WATCH_EVENTS)
    await call.initial_metadata()
    record("won_pre_vote", 1, 1, votes=2)
    assert [event.attributes["votes"] for event in (await call.read()).events] == ["2"]
    for _ in range(QUEUE_EVENTS_MAX + 3):
        record("won_pre_vote", 1, 1)
    response = await call.read()
    assert (len(response.events), response.missed_count) == (512, 3)
    call.cancel()
    await until(lambda: len(events.listeners) == listener_count)


async def test_checkpoint_and_verify_answer_with_their_position(api: Api) -> None:
    checkpoint = await api.call(CHECKPOINT)
    verify = await api.call(VERIFY, local=True)
    position, digest = await api.node.state_hash()
    assert (
        (checkpoint.index, checkpoint.term) == (verify.index, verify.term) == (position.index, position.term)
    )
    assert verify.hash == digest


async def test_verify_names_the_hash_of_every_member(pair: Api) -> None:
    verify = await pair.call(VERIFY)
    assert [(one.name, one.hash) for one in verify.members] == [
        ("node-1", verify.hash),
        ("node-2", verify.hash),
    ]
    assert (verify.index, verify.equal) == (pair.node.state.position.index, True)


async def test_verify_reports_each_members_progress_on_request(api: Api) -> None:
    hashes = (("node-1", b"1"), ("node-2", b""))
    running = Comparison(
        Position(7, 2), b"1", hashes, is_running=True, progress={"node-2": HashProgress(3, 12)}
    )
    with patch.object(api.node, "verify", return_value=running) as compare:
        assert not (await api.call(VERIFY)).is_running
        verify = await api.call(VERIFY, reports_progress=True, index=7)
    assert compare.call_args.kwargs.items() >= {"index": 7, "reports_progress": True}.items()
    assert (verify.is_running, verify.equal) == (True, False)
    assert [(one.readings_hashed, one.readings_total) for one in verify.members] == [(0, 0), (3, 12)]


async def test_a_backup_is_given_piece_by_piece_and_closed(api: Api) -> None:
    with api.node.without_majority():
        responses = await api.call(BACKUP, consistency=reading_pb2.CONSISTENCY_LOCAL)
    again = await api.node.backup(reading_pb2.CONSISTENCY_LOCAL, deadline_ns=None)
    assert [one.data for one in responses] == [piece async for pieces in again for piece in pieces]
    await again.aclose()


async def test_the_samples_set_says_not_ok_only_when_nothing_happened(api: Api) -> None:
    api.node.write_errors += [NoLeader("no leader is known"), OutcomeUnknown("late")]
    refused = await api.call(SET_SAMPLE)
    assert (refused.ok, refused.message) == (False, "no leader is known")
    await api.refusal(SET_SAMPLE)


@pytest.mark.parametrize(
    ("method", "number", "words"),
    [
        ("Add", 9, "run `raftberry invite`"),
        ("Add", 2, "is node-2 and already a member"),
        ("Remove", 9, "no member has number 9; `raftberry members`"),
    ],
)
async def test_the_samples_membership_calls_say_what_to_run(
    pair: Api, method: str, number: int, words: str
) -> None:
    answer = await getattr(raft_pb2_grpc.RaftServiceStub(pair.channel), method)(
        raft_pb2.NodeRequest(id=number)
    )
    assert not answer.ok
    assert words in answer.message


async def test_the_samples_remove_works_by_number(pair: Api) -> None:
    remove = raft_pb2_grpc.RaftServiceStub(pair.channel).Remove
    answer = await remove(raft_pb2.NodeRequest(id=2))
    assert (answer.ok, answer.message) == (True, "removed node-2; 1 members remain")
    answer = await remove(raft_pb2.NodeRequest(id=1))
    assert not answer.ok
    assert "node-1 is the last voter" in answer.message


async def test_members_are_added_promoted_moved_and_removed(pair: Api) -> None:
    with patch.object(pair.node, "change_members", wraps=pair.node.change_members) as change:
        added = await pair.call(
            ADD_MEMBER, name="pi-9", member_id="00000000000000Ff", peer_address="pi-9.local:7441"
        )
        await pair.call(PROMOTE_MEMBER, member="0000000000000002")
        await pair.call(UPDATE_MEMBER, member="pi-9", peer_address="10.0.0.9:7441")
        await pair.call(REMOVE_MEMBER, member=str(added.member.number), force=True)
    assert (added.member.name, added.member.voter, added.member.promote) == ("pi-9", False, True)
    assert (added.cluster_id, added.configuration_version) == ("00000000000000ff", 2)
    assert [call.args[0] for call in change.call_args_list] == [
        AddLearner(MemberId(0xFF), "pi-9", "pi-9.local:7441", promote=True),
        PromoteMember(MemberId(2)),
        UpdateMember(MemberId(0xFF), "10.0.0.9:7441"),
        RemoveMember(MemberId(0xFF), force=True),
    ]


async def test_without_a_majority_the_node_that_is_asked_dials_a_new_address(pair: Api) -> None:
    with pair.node.without_majority():
        pair.node.core.on_down(MemberId(2))
        as_released = await pair.refusal(UPDATE_MEMBER, member="node-2", peer_address="10.0.0.9:7441")
        alarms = pair.node.status().alarms
        updated = await pair.call(
            UPDATE_MEMBER, member="node-2", peer_address="10.0.0.9:7441", allow_pending=True
        )
        own = await pair.refusal(
            UPDATE_MEMBER, member="node-1", peer_address="10.0.0.8:7441", allow_pending=True
        )
    assert as_released.code() is own.code() is StatusCode.UNAVAILABLE
    assert "node-1 is this node" in own.details()
    assert (updated.pending, updated.configuration_version) == (True, 1)
    assert (
        "node-2 is not connected; tried node-2:7441 and 10.0.0.9:7441; if it has a new address, type on node-1: "
        "`sudo raftberry members update node-2 --peer-address NEW_ADDRESS:7441`"
    ) in alarms


async def health_of(api: Api, service: str) -> int:
    request = health_pb2.HealthCheckRequest(service=service)
    return (await health_pb2_grpc.HealthStub(api.channel).Check(request)).status


async def test_health_of_the_readings_follows_the_node_and_that_of_the_process_does_not(api: Api) -> None:
    assert await health_of(api, "raftberry.v1.ReadingService") == health_pb2.HealthCheckResponse.SERVING
    with api.node.without_majority():
        assert (
            await health_of(api, "raftberry.v1.ReadingService") == health_pb2.HealthCheckResponse.NOT_SERVING
        )
        assert (
            await health_of(api, "raftberry.v1.KeyValueService") == health_pb2.HealthCheckResponse.NOT_SERVING
        )
        assert await health_of(api, "") == health_pb2.HealthCheckResponse.SERVING
    assert await health_of(api, "raftberry.v1.ReadingService") == health_pb2.HealthCheckResponse.SERVING


async def test_a_health_check_tells_a_missing_majority_after_one_election_timeout(api: Api) -> None:
    core = api.node.core
    confirmed_ns = core.clock.monotonic_ns() - core.consensus_options.election_timeout_max_ns - 1
    with patch.object(core.engine, "confirmed_ns", lambda: confirmed_ns):
        assert (
            await health_of(api, "raftberry.v1.ReadingService") == health_pb2.HealthCheckResponse.NOT_SERVING
        )
        assert await health_of(api, "") == health_pb2.HealthCheckResponse.SERVING


async def reflect(api: Api, version: str, **request: str) -> reflection_pb2.ServerReflectionResponse:
    call = api.channel.stream_stream(
        f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo",
        reflection_pb2.ServerReflectionRequest.SerializeToString,
        reflection_pb2.ServerReflectionResponse.FromString,
    )(iter([reflection_pb2.ServerReflectionRequest(**request)]))  # type: ignore[arg-type]
    response: reflection_pb2.ServerReflectionResponse = await call.read()
    call.cancel()
    return response


@pytest.mark.parametrize("version", ["v1", "v1alpha"])
async def test_reflection_lists_and_describes_every_service(api: Api, version: str) -> None:
    listed = await reflect(api, version, list_services="")
    names = {service.name for service in listed.list_services_response.service}
    assert names == {
        "raftberry.v1.ReadingService",
        "raftberry.v1.KeyValueService",
        "raftberry.v1.ForwardMarkService",
        "raftberry.v1.ForwardReportService",
        "raftberry.v1.ClusterService",
        "raftberry.v1.DeviceChangeService",
        "raftberry.v1.DeviceService",
        "raftberry.v1.PolicyService",
        "raftberry.v1.CorrectionService",
        "raftberry.v1.DatabaseService",
        "raftberry.v1.WarningService",
        "raftberry.v1.ViewService",
        "raftberry.v1.PriceService",
        "raftberry.v1.AlarmService",
        "raftberry.v1.MqttService",
        "raftberry.v1.MqttIgnoreService",
        "raftberry.v1.MaintenanceService",
        "raftberry.v1.AccessService",
        "api.v1.KeyValueService",
        "api.v1.RaftService",
        "grpc.health.v1.Health",
        "grpc.reflection.v1.ServerReflection",
        "grpc.reflection.v1alpha.ServerReflection",
    }
    for name in names:
        described = await reflect(api, version, file_containing_symbol=name)
        (raw,) = described.file_descriptor_response.file_descriptor_proto[:1]
        service = FileDescriptorProto.FromString(raw).service
        assert name.rpartition(".")[2] in [each.name for each in service]


@pytest.mark.parametrize("file", [reading_pb2, key_value_pb2, cluster_pb2, maintenance_pb2])
async def test_every_method_is_served_and_refuses_bytes_that_do_not_parse(api: Api, file) -> None:
    (service,) = file.DESCRIPTOR.services_by_name.values()
    for method in service.methods:
        call = api.channel.stream_stream(f"/{service.full_name}/{method.name}")(iter([b"\xff"]))
        if method.name == "StreamWrite":
            assert len([answer async for answer in call]) == 1
        else:
            assert await call.code() is StatusCode.INVALID_ARGUMENT, method.name
            assert "not a raftberry.v1." in await call.details(), method.name


async def test_a_port_in_use_is_an_error_that_names_the_address(node: MemoryNode) -> None:
    """SO_REUSEPORT is grpc's default: the second server would take half of the first one's connections."""
    first = ClientServer(node, "127.0.0.1:0")
    await first.start()
    try:
        with pytest.raises(
            ConfigurationError, match=f"127.0.0.1:{first.port} cannot be opened.*--client-address"
        ):
            await ClientServer(node, f"127.0.0.1:{first.port}").start()
    finally:
        await first.stop(0)
    assert node.on_quorum_change == []


async def test_stopping_closes_the_socket_and_forgets_the_node(node: MemoryNode, tmp_path: Path) -> None:
    server = ClientServer(node, f"unix:{tmp_path}/s.sock")
    await server.start()
    await server.stop(0)
    await server.stop(0)
    assert node.on_quorum_change == []
    assert [task for task in asyncio.all_tasks() if task.get_name() == "api-health"] == []


async def test_key_watchers_with_equal_filters_get_the_same_bytes(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    made: list[int] = []

    def counted(
        applied: AppliedEffects, is_wanted: KeyFilter
    ) -> list[key_value_pb2.KeyValueServiceWatchResponse]:
        made.append(applied.index)
        return key_messages(applied, is_wanted)

    monkeypatch.setattr("appliance.api.services.key_value.key_messages", counted)
    index = (await api.call(PUT, key="a/1")).index
    for key, is_prefix in (("a/", True), ("a/", True), ("a/1", False), ("", True)):
        call = api.stream(WATCH_KEYS, key=key, is_prefix=is_prefix, after_index=index - 1)
        response = await call.read()
        assert (response.index, [event.key_value.key for event in response.events]) == (index, ["a/1"])
        call.cancel()
    assert made == [index] * 3


async def test_an_unknown_health_method_is_unimplemented_and_not_logged(
    api: Api, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(aio.AioRpcError) as refused:
        await api.send_bytes("/grpc.health.v1.Health/List", b"")
    assert refused.value.code() is StatusCode.UNIMPLEMENTED
    assert caplog.records == []
