"""Connect shows each sender's last write and refusals, in the node's colours. All tests share one node and one page."""

from __future__ import annotations

import re
import shlex
import socket

import grpc
import httpx
import pytest
from google.protobuf.json_format import MessageToDict, ParseDict
from playwright.sync_api import expect

from appliance.node.status.arrival_colours import RED_NS, set_colours
from raftberry.v1 import cluster_pb2, reading_pb2, reading_pb2_grpc
from tests.process.support.mqtt import Device
from tests.process.support.nodes import Node, free_port, wait_for
from tests.system.browser.connect import mosquitto, row, shown
from tests.system.browser.tour import press
from tests.web.shared_page import call, go, write

pytestmark = pytest.mark.process

PASSWORD = "hush"


@pytest.fixture(scope="module")
def broker(tour, shared_page):
    """The address of the broker, whose user `bridge` may publish below zigbee2mqtt."""
    user = {"user": {"name": "bridge", "publish": ["zigbee2mqtt/#"]}, "password": "aHVzaA=="}
    call(shared_page, "MqttService/SetMqttUsers", users=[user])
    call(shared_page, "MqttService/SetBroker", settings={"on": True})
    wait_for("the broker", lambda: call(shared_page, "MqttService/GetBroker")["node"])
    return re.search(r"mqtt (\S+:\d+)", tour.dev.log.read_text())[1]


def connect(broker: str, client: str) -> Device:
    return Device(broker, client, login=("bridge", PASSWORD))


def sender(page, name: str):
    return page.locator(".arrival", has_text=name)


def expect_facts(found, *, good=(), bad=(), grey=()) -> None:
    """Expect one row with exactly these verdicts in each colour."""
    expect(found).to_have_count(1)
    for look, verdicts in ((".good", good), (".bad", bad), (":not(.good, .bad)", grey)):
        expect(found.locator(f".pill{look}")).to_have_text(list(verdicts))


def pass_ten_minutes(page, revoked=()) -> None:
    """Let the page get the node's record with the colours that it will have in ten minutes."""

    def later(request) -> None:
        response = ParseDict(request.fetch().json(), cluster_pb2.ListArrivalsResponse())
        for report in response.nodes:
            report.time_unix_nano += RED_NS
        set_colours(response.nodes, lambda sender: sender.name in revoked)
        request.fulfill(
            json=MessageToDict(
                response, always_print_fields_with_no_presence=True, preserving_proto_field_name=True
            )
        )

    page.route("**/ListArrivals", later)


def make_token(page, name: str) -> str:
    return call(page, "AccessService/CreateToken", name=name, rights={"write": ["*"]})["token"]


def write_by_grpc(target: str, sensor: str, token: str = "", **columns) -> bool:
    """Return whether the node takes a write."""
    request = reading_pb2.WriteRequest(
        readings=[{"sensor": sensor, "metric": "level", "value": [1], **columns}]
    )
    metadata = [("authorization", f"Bearer {token}")] if token else []
    with grpc.insecure_channel(target, [("grpc.enable_http_proxy", 0)]) as channel:
        try:
            reading_pb2_grpc.ReadingServiceStub(channel).Write(request, metadata=metadata, timeout=60)
        except grpc.RpcError:
            return False
    return True


def test_a_value_that_is_no_number_is_refused_with_its_topic(tour, page, broker):
    go(page, "#/connect")
    with connect(broker, "shed") as device:
        device.publish("zigbee2mqtt/Shed", '{"temperature":19.5}')
        device.publish("zigbee2mqtt/Shed/set", '{"state":"ON"}')
        expect_facts(sender(page, "shed ·"), good=["Arrived"], grey=["Skipped"])
        for _ in range(2):
            device.publish("zigbee2mqtt/Shed", '{"temperature":nan}')
    expect(sender(page, "shed ·")).to_contain_text(re.compile("No reading.*2 times.*zigbee2mqtt/Shed: "))
    # Neither time nor a new connection ends the refusal.
    pass_ten_minutes(page)
    with connect(broker, "shed"):
        expect(sender(page, "shed ·")).to_contain_text(re.compile(r"Last stored \d+ min"))
        expect_facts(sender(page, "shed ·"), bad=["No reading"], grey=["Arrived", "Skipped"])


def test_a_sender_that_reconnects_for_each_message_shows_both_its_topics(tour, page, broker):
    go(page, "#/connect")
    for topic in ("garden/gate", "zigbee2mqtt/gate") * 2:
        with connect(broker, "gate") as device:
            device.publish(topic, "1")
    gate = sender(page, "gate ·")
    expect(gate).to_contain_text(re.compile("Arrived.*2 times.*Not allowed.*2 times.*garden/gate"))
    expect_facts(gate, bad=["Not allowed"], grey=["Arrived"])
    expect(gate.locator("code")).to_have_text("sudo raftberry mqtt user set bridge --all-topics")


@pytest.mark.parametrize("way", ["http", "grpc"])
def test_one_wrong_value_is_grey_after_ten_minutes(tour, page, way):
    name = f"once-by-{way}"
    token = make_token(page, name)
    if way == "http":
        assert [write(tour, f"level,sensor={name} value={value}", token) for value in ("x", 1)] == [400, 204]
    else:
        assert not write_by_grpc(tour.dev.endpoints, name, token, value=[1, 2], time_unix_nano=[2**60])
        assert write_by_grpc(tour.dev.endpoints, name, token)
    go(page, "#/connect")
    expect_facts(sender(page, name), bad=["Unreadable"], grey=["Arrived"])
    pass_ten_minutes(page)
    expect_facts(sender(page, name), good=["Arrived"], grey=["Unreadable"])


def test_a_forbidden_topic_that_is_no_longer_used_is_grey_after_ten_minutes(tour, page, broker):
    go(page, "#/connect")
    with connect(broker, "pond") as device:
        device.publish("garden/pond", "1")
        device.publish("zigbee2mqtt/pond", "1")
        expect_facts(sender(page, "pond ·"), bad=["Not allowed"], grey=["Arrived"])
        pass_ten_minutes(page)
        expect_facts(sender(page, "pond ·"), good=["Arrived"], grey=["Not allowed"])
    tour.shoot(page, "connect-senders", full=True)


def test_milliseconds_by_grpc_turn_the_row_of_their_token_red(tour, page):
    token = make_token(page, "logger")
    assert write_by_grpc(tour.dev.endpoints, "logger", token)
    assert not write_by_grpc(tour.dev.endpoints, "logger", token, time_unix_nano=[1_800_000_000_000])
    go(page, "#/connect")
    refused = sender(page, "milliseconds")
    expect_facts(refused, bad=["Unreadable"], grey=["Arrived"])
    expect(refused.locator("> strong")).to_have_text("logger")


def test_the_advised_token_writes_what_the_old_one_did(tour, tmp_path):
    with Node("locked", tmp_path / "locked", settings={"RAFTBERRY_SECURITY__REQUIRE_TOKENS": "true"}) as node:
        node.serve()

        def run(*words: str) -> str:
            return node.command(*words, "-e", node.socket).stdout

        def status_of(made: str, sensor: str) -> int:
            address = f"http://{node.web_address}/write?p={re.search(r'rbt1_[-A-Za-z0-9_]+', made)[0]}"
            return httpx.post(address, content=f"open,sensor={sensor} value=1", trust_env=False).status_code

        old = run("token", "create", "porch", "--write", "porch/*")
        assert [status_of(old, sensor) for sensor in ("porch", "gate")] == [204, 403]
        secret = re.search(r"#/?login=\S+", run("login"))[0]
        with tour.page(f"http://{node.web_address}/{secret}", troubles_allowed=True) as page:
            page.locator("#logout:not([hidden])").wait_for(state="attached")
            go(page, "#/connect")
            refused = sender(page, "Not allowed")
            expect(refused).to_contain_text("this command makes one that may")
            new = run(*shlex.split(refused.locator("code").inner_text())[2:])
            run("token", "revoke", "porch")
            expect_facts(refused, bad=["Not allowed"], grey=["Arrived"])
            pass_ten_minutes(page, revoked=["porch"])
            expect_facts(refused, good=["Arrived"], grey=["Not allowed"])
        assert [status_of(new, sensor) for sensor in ("porch", "gate", "shed")] == [204, 204, 403]


def test_a_reply_in_text_leaves_its_device_green(tour, page, broker):
    user = {"user": {"name": "tasmota"}, "password": "aHVzaA=="}
    call(page, "MqttService/SetMqttUsers", users=[user])
    go(page, "#/connect")
    with Device(broker, "lamp", login=("tasmota", PASSWORD)) as device:
        device.publish("tele/lamp/SENSOR", '{"ENERGY":{"Power":5}}')
        device.publish("stat/lamp/RESULT", '{"Command":"Unknown"}')
        expect_facts(sender(page, "lamp ·"), good=["Arrived"], grey=["Skipped"])


def test_the_guide_for_grpc_shows_its_example_which_sends_no_token_without_tls(tour, page):
    go(page, "#/connect?with=grpc")
    press(page, "Make the token")
    *program, target = shown(page, "Run it").split()
    assert program == ["node", "write.js"]
    assert write_by_grpc(target, "greenhouse")
    expect_facts(sender(page, "greenhouse"), good=["Arrived"])


def test_the_corrected_port_of_a_broker_shows_only_its_connection(tour, page, tmp_path):
    go(page, "#/connect?with=mosquitto")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        page.get_by_label("Host").fill("127.0.0.1")
        page.get_by_label("Port").fill(str(closed.getsockname()[1]))
        page.get_by_label("Tasmota").check()
        press(page, "Read this broker")
        expect_facts(page.locator(".arrival"), bad=["No connection"])
    port = free_port()
    with mosquitto(tmp_path, port, "allow_anonymous true"):
        page.get_by_label("Port").fill(str(port))
        press(page, "Save")
        expect(row(page, "Connected")).to_be_visible()
        expect_facts(page.locator(".arrival"), grey=["Connected"])
    expect_facts(page.locator(".arrival"), bad=["No connection"])
    call(page, "MqttService/DeleteMqttSource")
    wait_for(
        "the end of the source", lambda: "'source'" not in str(call(page, "ClusterService/ListArrivals"))
    )


def test_a_guide_waits_for_its_own_program_on_a_node_without_tokens(tour, page):
    go(page, "#/connect?with=telegraf")
    press(page, "Make the token")
    expect(page.locator(".copyable").first).to_be_visible()
    token = re.search(r"rb\w*_[\w-]{20,}", page.locator("main").inner_text())[0]
    assert write(tour, "level,sensor=script value=1") == 204
    assert write(tour, "load,sensor=server value=2", token) == 204
    expect(page.locator(".arrival")).to_contain_text([re.compile("telegraf.*Arrived.*server")])
    expect(page.locator(".arrivals")).not_to_contain_text("script")


def test_a_line_that_does_not_parse_is_shown_with_its_text(tour, page):
    go(page, "#/connect")
    line = "level,sensor=tank value=`sudo raftberry recover` ``"
    assert write(tour, line) == 400
    expect(sender(page, line)).to_be_visible()
    expect(sender(page, line).locator("code")).to_have_count(0)
