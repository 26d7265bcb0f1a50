"""The kinds of content that feature level 19 has added to those of stored_content.py."""

from __future__ import annotations

from itertools import product
from typing import Final

import grpc

from appliance.model import IMPORT_PRODUCER_PREFIX
from appliance.names.sites import FROM_HEADER, Site
from raftberry.v1 import (
    access_pb2,
    access_pb2_grpc,
    alarm_pb2,
    alarm_pb2_grpc,
    forward_marks_pb2,
    forward_marks_pb2_grpc,
    key_value_pb2,
    key_value_pb2_grpc,
    mqtt_pb2,
    mqtt_pb2_grpc,
    policy_pb2,
    policy_pb2_grpc,
    reading_pb2,
    reading_pb2_grpc,
)
from tests.process.support.client import all_readings, readings_of, write_request
from tests.process.support.logins import fetch
from tests.process.support.nodes import Node, wait_for
from tests.process.support.stored_content import SECOND_NS, YEAR_S, encoded
from tests.process.support.writers import FIRST_TIME

DAY_NS: Final = 86_400 * SECOND_NS
YEAR_NS: Final = YEAR_S * SECOND_NS
PREFIX: Final = "19-"
"""The beginning of all names here."""


def write_content_19(node: Node, part: str) -> None:
    name = PREFIX + part
    _write_transactions(node.channel, name)
    _write_hole(node.channel, name)
    _write_imported_roll_ups(node.channel, name)
    _write_alarms(node.channel, name)
    _write_twins(node, name)
    _write_marks(node.channel, name)
    settings = mqtt_pb2.BrokerSettings(topics=["a/#"], added_topics=[f"{name}/#"])
    mqtt_pb2_grpc.MqttServiceStub(node.channel).SetBroker(mqtt_pb2.SetBrokerRequest(settings=settings))


def describe_19(channel: grpc.Channel) -> dict[str, list[str]]:
    """Return what the lists of stored_content.py do not show."""
    readings = reading_pb2_grpc.ReadingServiceStub(channel)
    series = [one for answer in readings.ListSeries(reading_pb2.ListSeriesRequest()) for one in answer.series]
    broker = mqtt_pb2_grpc.MqttServiceStub(channel).GetBroker(mqtt_pb2.GetBrokerRequest())
    sensors = sorted({one.sensor for one in series if one.sensor.startswith(PREFIX)})
    marks = [
        listed_marks(channel, sensor.removesuffix("/marked"))
        for sensor in sensors
        if sensor.endswith("/marked")
    ]
    return {
        "without readings": [
            f"{one.sensor} {one.metric} {one.unit}" for one in series if not one.reading_count
        ],
        "broker": encoded([broker.settings]),
        "marks": encoded(mark for listing in marks for answer in listing for mark in answer.marks),
        "confirmed": encoded(listing[0].confirmed for listing in marks),
        "from roll-ups": [
            line
            for one in sensors
            if one.endswith(("/hole", "/imported", "/filled"))
            for line in _maxima(channel, one)
        ],
    }


def check_holders(node: Node, part: str) -> None:
    """Write on from several databases. The stored holders and handovers decide which series each one gets."""
    name = PREFIX + part
    send_lines(
        node, ("third", f"{name} held=7 1"), ("first", f"{name} passed=7 9"), ("second", f"{name} held=8 9")
    )
    found = all_readings(node.channel, f"{name}@db:*", "*")
    assert {series: list(readings.values()) for series, readings in found.items()} == {
        f"{name}@db:second/held": ["2.0", "8.0"],
        f"{name}@db:second/moved": ["2.0"],
        f"{name}@db:third/held": ["7.0"],
        # The first database has returned, so its successor takes its own reading away.
        f"{name}@db:second/passed": ["2.0"],
    }, found


def _write_transactions(channel: grpc.Channel, name: str) -> None:
    stub = key_value_pb2_grpc.KeyValueServiceStub(channel)
    lock = f"{name}/lock"
    taken = key_value_pb2.TransactRequest(
        conditions=[{"key": lock, "create_revision": 0}],
        puts=[{"key": lock, "value": b"holder", "ttl_seconds": YEAR_S}, {"key": f"{name}/deleted"}],
        producer_id=name,
        sequence=1,
    )
    fenced = key_value_pb2.TransactRequest(
        conditions=[{"key": lock, "create_revision": stub.Transact(taken).mod_revisions[0]}],
        puts=[{"key": f"{name}/guarded", "value": b"1"}],
        deletes=[f"{name}/deleted"],
    )
    assert stub.Transact(fenced).deleted_count == 1


def _write_hole(channel: grpc.Channel, name: str) -> None:
    """Let retention drop one reading under a policy with a roll-up, and a later one under a policy without."""
    sensor, readings = f"{name}/hole", reading_pb2_grpc.ReadingServiceStub(channel)
    readings.SetSeries(reading_pb2.SetSeriesRequest(sensor=sensor, metric="m", unit="W"))
    for years, roll_ups in ((70, [{"width_nano": DAY_NS}]), (65, [])):
        policy = policy_pb2.Policy(sensor=sensor, metric="m", keep_nano=100 * YEAR_NS, roll_ups=roll_ups)
        policy_pb2_grpc.PolicyServiceStub(channel).SetPolicy(policy_pb2.SetPolicyRequest(policy=policy))
        readings.Write(write_request(sensor, "m", [-years * YEAR_NS], [years]))
        wait_for("the drop", lambda: not readings_of(channel, sensor, "m"))


def _write_imported_roll_ups(channel: grpc.Channel, name: str) -> None:
    """Import the windows of two days: for a series without readings, and into the gap of another."""
    stub = reading_pb2_grpc.ReadingServiceStub(channel)
    stub.Write(
        write_request(f"{name}/filled", "m", [FIRST_TIME - back * DAY_NS for back in (5, 1)], [1.0, 3.0])
    )
    times = [(FIRST_TIME // DAY_NS - back) * DAY_NS for back in (3, 2)]
    figures = {"count": {"int_value": [2, 2]}} | {
        figure: {"value": [1.5, 2.5]} for figure in ("min", "mean", "max")
    }
    request = reading_pb2.WriteRequest(
        producer_id=IMPORT_PRODUCER_PREFIX + name.encode().hex().zfill(32), sequence=1
    )
    for sensor, (figure, values) in product(("imported", "filled"), figures.items()):
        request.readings.add(
            sensor=f"{name}/{sensor}", metric=f"m@1d.{figure}", time_unix_nano=times, **values
        )
    stub.Write(request)


def _maxima(channel: grpc.Channel, sensor: str) -> list[str]:
    """Return the daily maxima of a series, and the spans that the answer lacks."""
    request = reading_pb2.QueryRequest(
        sensor=sensor,
        metric="m",
        start_time_unix_nano=-71 * YEAR_NS,
        end_time_unix_nano=FIRST_TIME,
        aggregations=[reading_pb2.AGGREGATION_MAX],
        step_nano=DAY_NS,
    )
    found: list[str] = []
    for answer in reading_pb2_grpc.ReadingServiceStub(channel).Query(request):
        found += encoded(answer.readings)
        found += (
            f"{one.reason}: {one.start_time_unix_nano} to {one.end_time_unix_nano}" for one in answer.caveats
        )
    return found


def _write_alarms(channel: grpc.Channel, name: str) -> None:
    """Set an alarm on a roll-up and rename it, and one on a state that no series has sent."""
    stub = alarm_pb2_grpc.AlarmServiceStub(channel)
    sensor = f"{name.removeprefix(PREFIX)}/rolled"
    alarm = alarm_pb2.Alarm(name=f"{name}-first", sensor=sensor, metric="cut@1d.max", above=100)
    stored = stub.SetAlarm(alarm_pb2.SetAlarmRequest(alarm=alarm, if_new=True)).alarm
    alarm.name = f"{name}-renamed"
    stub.SetAlarm(alarm_pb2.SetAlarmRequest(alarm=alarm, replaces=stored))
    alarm = alarm_pb2.Alarm(name=f"{name}-state", sensor=f"{name}/unseen", metric="state", is_text="on")
    stub.SetAlarm(alarm_pb2.SetAlarmRequest(alarm=alarm))


def _write_twins(node: Node, name: str) -> None:
    """Let a second database overlap one series and append to two, of which it leaves one. Two sites write another."""
    send_lines(
        node,
        ("first", f"{name} held=1,passed=1,moved=1 1"),
        ("second", f"{name} held=2 1"),
        ("second", f"{name} passed=2,moved=2 2"),
        ("first", f"{name} moved=3 3"),
    )
    for site in ("north", "south"):
        send_lines(node, ("", f"{name} forwarded=1 1"), **{FROM_HEADER: Site(name=site).header()})


def send_lines(node: Node, *lines: tuple[str, str], **headers: str) -> None:
    """Write lines, each to its database. Their times are days after FIRST_TIME."""
    access = access_pb2_grpc.AccessServiceStub(node.channel)
    created = access.CreateToken(access_pb2.CreateTokenRequest(name="lines", rights={"write": ["*"]}))
    for database, line in lines:
        fields, _, days = line.rpartition(" ")
        body = f"{fields} {FIRST_TIME + int(days) * DAY_NS}"
        answer = fetch(node, f"/write?db={database}", body, authorization=f"Token {created.token}", **headers)
        assert answer.status_code == 204, answer.text
    access.RevokeToken(access_pb2.RevokeTokenRequest(name="lines"))


MARKED_GLOB = "{name}/marked"


def marked_position(name: str) -> forward_marks_pb2.ForwardPosition:
    return forward_marks_pb2.ForwardPosition(name=name, sensor=MARKED_GLOB.format(name=name))


def listed_marks(channel: grpc.Channel, name: str) -> list[forward_marks_pb2.ListMarksResponse]:
    request = forward_marks_pb2.ListMarksRequest(position=marked_position(name))
    return list(forward_marks_pb2_grpc.ForwardMarkServiceStub(channel).ListMarks(request))


def _write_marks(channel: grpc.Channel, name: str) -> None:
    """Give a position closed, late and open marks. The last come from small writes at once, which a node gathers."""
    sensor, readings = f"{name}/marked", reading_pb2_grpc.ReadingServiceStub(channel)
    marks = forward_marks_pb2_grpc.ForwardMarkServiceStub(channel)
    marks.AddMarks(forward_marks_pb2.AddMarksRequest(position=marked_position(name), is_new=True))
    readings.Write(write_request(sensor, "m", [FIRST_TIME, FIRST_TIME + 1], [1.0, 2.0]))
    confirmation = {
        "revision": listed_marks(channel, name)[0].revision,
        "run_id": 5,
        "totals": {"refused_count": 2},
    }
    marks.ConfirmMarks(
        forward_marks_pb2.ConfirmMarksRequest(position=marked_position(name), confirmation=confirmation)
    )
    readings.Write(write_request(sensor, "m", [FIRST_TIME - DAY_NS], [0.5]))
    writes = [
        reading_pb2.StreamWriteRequest(
            readings=write_request(sensor, "m", [FIRST_TIME + number], [number]).readings,
            producer_id=sensor,
            sequence=number,
        )
        for number in range(2, 40)
    ]
    list(readings.StreamWrite(iter(writes)))
