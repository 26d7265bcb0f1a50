"""Every kind of content that a release stores, written and read back as clients do."""

from __future__ import annotations

import math
import random
from collections.abc import Iterable
from typing import Final

import grpc
import pytest
from google.protobuf.message import Message

from raftberry.v1 import (
    access_pb2,
    access_pb2_grpc,
    alarm_pb2,
    alarm_pb2_grpc,
    device_pb2,
    device_pb2_grpc,
    key_value_pb2,
    key_value_pb2_grpc,
    mqtt_pb2,
    mqtt_pb2_grpc,
    policy_pb2,
    policy_pb2_grpc,
    reading_pb2,
    reading_pb2_grpc,
)
from tests.process.support.client import readings_of, write_request
from tests.process.support.nodes import Node, wait_for
from tests.process.support.writers import FIRST_TIME

SECOND_NS: Final = 10**9
YEAR_S: Final = 365 * 86_400
ALARMS_FROM_LEVEL: Final = 7
SETTINGS_FROM_LEVEL: Final = 11


def numbered_list(part: str) -> reading_pb2.WriteRequest:
    """Return one reading of each of some series, from a producer."""
    readings = [
        reading_pb2.Readings(
            sensor=f"{part}/list", metric=f"m{place}", time_unix_nano=[FIRST_TIME], value=[place]
        )
        for place in range(12)
    ]
    return reading_pb2.WriteRequest(readings=readings, producer_id=part, sequence=7)


def write_blocks(node: Node) -> None:
    """Write enough of one series to fill blocks, and then enough scattered readings to fill late blocks."""
    stub = reading_pb2_grpc.ReadingServiceStub(node.channel)
    rng = random.Random(1)
    scattered = [-burst * 1_000_000 - place for burst in range(1, 91) for place in range(40)]
    # From 0.7.0 on, such equal bursts fill usual blocks. Only those of very different sizes count as late.
    uneven = [
        -100_000_000 - burst * 10_000_000 - place
        for burst in range(90)
        for place in range(1 + burst % 7 if burst % 10 else 400)
    ]
    for places, at_once in ((range(0, 24_000, 10), 1_200), (scattered, 200), (uneven, 200)):
        times = [FIRST_TIME + place * SECOND_NS for place in places]
        values = [rng.random() for _ in times]
        for first in range(0, len(times), at_once):
            part = slice(first, first + at_once)
            stub.Write(write_request("long", "t", times[part], values[part]))
        node.checkpoint()


def write_content(node: Node, part: str) -> None:
    """Write all other kinds, under names that begin with `part`."""
    _write_readings(node.channel, part)
    _write_keys(node.channel, part)
    _write_tokens(node.channel, part)
    _write_policy(node.channel, part)


def write_settings(node: Node, part: str, level: int) -> None:
    """Write the kinds that the first release lacks, as far as this feature level has them."""
    channel = node.channel
    if level >= ALARMS_FROM_LEVEL:
        alarm = alarm_pb2.Alarm(name=part, sensor=f"{part}/list", metric="*", above=5)
        alarm_pb2_grpc.AlarmServiceStub(channel).SetAlarm(alarm_pb2.SetAlarmRequest(alarm=alarm))
    if level >= SETTINGS_FROM_LEVEL:
        text = reading_pb2.Readings(
            sensor=part, metric="door", time_unix_nano=[1, FIRST_TIME], text_value=["open", "zu\u0308"]
        )
        reading_pb2_grpc.ReadingServiceStub(channel).Write(reading_pb2.WriteRequest(readings=[text]))
        user = mqtt_pb2.NewMqttUser(
            user=mqtt_pb2.MqttUser(name=part, publish=["a/#"]), password=b"a password"
        )
        mqtt_pb2_grpc.MqttServiceStub(channel).SetMqttUsers(mqtt_pb2.SetMqttUsersRequest(users=[user]))
        device = device_pb2.SetDeviceRequest(device=part, name=part.title(), room="Hall")
        device_pb2_grpc.DeviceServiceStub(channel).SetDevice(device)


def describe_settings(channel: grpc.Channel, level: int) -> list[str]:
    """Return what `write_settings` has written at this feature level."""
    found: list[str] = []
    if level >= ALARMS_FROM_LEVEL:
        alarms = alarm_pb2_grpc.AlarmServiceStub(channel).ListAlarms(alarm_pb2.ListAlarmsRequest())
        found += encoded(one.alarm for one in alarms.alarms)
    if level >= SETTINGS_FROM_LEVEL:
        request = reading_pb2.QueryRequest(sensor="*", metric="door", include_text=True)
        texts = reading_pb2_grpc.ReadingServiceStub(channel).Query(request)
        found += encoded(one for answer in texts for one in answer.readings)
        users = mqtt_pb2_grpc.MqttServiceStub(channel).ListMqttUsers(mqtt_pb2.ListMqttUsersRequest())
        found += encoded(users.users)
        devices = device_pb2_grpc.DeviceServiceStub(channel).ListDevices(device_pb2.ListDevicesRequest())
        found += [f"{one.name} in {one.room}" for answer in devices for one in answer.devices if one.room]
    return found


def describe(channel: grpc.Channel) -> dict[str, list[str]]:
    """Return the answers to all lists, each element as the hexadecimal bytes of its message."""
    readings = reading_pb2_grpc.ReadingServiceStub(channel)
    series = [one for answer in readings.ListSeries(reading_pb2.ListSeriesRequest()) for one in answer.series]
    # Retention took this series from the releases. It comes back at level 19, because its roll-ups are left.
    series = [one for one in series if one.metric != "gone" or one.reading_count]
    for one in series:
        one.ClearField("size_bytes")  # an estimate
        one.ClearField("roll_up_of")  # follows from the name, and the releases do not send it
    latest = readings.GetLatest(reading_pb2.GetLatestRequest())
    keys = key_value_pb2_grpc.KeyValueServiceStub(channel).List(key_value_pb2.ListRequest())
    tokens = access_pb2_grpc.AccessServiceStub(channel).ListTokens(access_pb2.ListTokensRequest())
    policies = policy_pb2_grpc.PolicyServiceStub(channel).ListPolicies(policy_pb2.ListPoliciesRequest())
    return {
        "series": encoded(series),
        "latest": encoded(one for answer in latest for one in answer.readings),
        "keys": encoded(one for answer in keys for one in answer.key_values),
        "tokens": encoded(tokens.tokens),
        "policies": encoded(policies.policies),
    }


def encoded(messages: Iterable[Message]) -> list[str]:
    return [one.SerializeToString(deterministic=True).hex() for one in messages]


def _write_readings(channel: grpc.Channel, part: str) -> None:
    stub = reading_pb2_grpc.ReadingServiceStub(channel)
    times = [-SECOND_NS, 1, FIRST_TIME + 1, FIRST_TIME]
    integers = reading_pb2.Readings(
        sensor=part,
        metric="integers",
        time_unix_nano=times,
        int_value=[-(1 << 63), (1 << 63) - 1, (1 << 53) + 1, 0],
    )
    stub.Write(reading_pb2.WriteRequest(readings=[integers]))
    stub.Write(numbered_list(part))
    # The series exist now, so the log names them by ref.
    later = reading_pb2.WriteRequest(readings=numbered_list(part).readings)
    for one in later.readings:
        one.time_unix_nano[0] += 1_000
    stub.Write(later)
    stub.Write(write_request(f"{part}/list", "m0", [FIRST_TIME + 2_000], [0.25]))
    stub.Write(write_request(part, "odd", times, [math.nan, -math.inf, -0.0, 5e-324]))
    stub.Write(write_request(part, "untimed", [], [1.5]))
    stub.Write(write_request("long", "t", [FIRST_TIME, FIRST_TIME + len(part)], [len(part)] * 2))
    for metric in ("w\u00e4rme", "wa\u0308rme", "x" * 200, "deleted", "deleted and back"):
        stub.Write(write_request(part, metric, times, [len(metric)] * 4))
    stub.DeleteSeries(reading_pb2.DeleteSeriesRequest(sensor=part, metric="deleted*"))
    stub.Write(write_request(part, "deleted and back", [5], [5.0]))
    for metric in ("odd", "without readings"):
        stub.SetSeries(
            reading_pb2.SetSeriesRequest(sensor=part, metric=metric, unit="°C", labels={"room": "hall"})
        )
    with pytest.raises(grpc.RpcError, match="holds integers"):
        stub.Write(write_request(part, "integers", [2], [0.5]))


def _write_keys(channel: grpc.Channel, part: str) -> None:
    stub = key_value_pb2_grpc.KeyValueServiceStub(channel)
    for key, value in (("twice", b"1"), ("twice", b""), ("large", bytes(range(256)) * 40), ("deleted", b"1")):
        stub.Put(key_value_pb2.PutRequest(key=f"{part}/{key}", value=value))
    stub.Delete(key_value_pb2.DeleteRequest(key=f"{part}/deleted"))
    stub.Put(key_value_pb2.PutRequest(key=f"{part}/lasting", ttl_seconds=YEAR_S))
    stub.Put(key_value_pb2.PutRequest(key=f"{part}/expired", ttl_seconds=1))
    expired = key_value_pb2.ListRequest(prefix=f"{part}/expired")
    wait_for("the key to expire", lambda: not any(answer.key_values for answer in stub.List(expired)))


def _write_tokens(channel: grpc.Channel, part: str) -> None:
    stub = access_pb2_grpc.AccessServiceStub(channel)
    rights = access_pb2.TokenRights(
        write=["a/*"], read=["*"], key_write=["k*"], key_read=["*"], requests_per_second=5
    )
    for name in (part, "revoked"):
        stub.CreateToken(access_pb2.CreateTokenRequest(name=name, rights=rights))
    stub.RevokeToken(access_pb2.RevokeTokenRequest(name="revoked"))


def _write_policy(channel: grpc.Channel, part: str) -> None:
    """Set a policy that rolls up two series. It drops a part of one, and all of the other."""
    sensor = f"{part}/rolled"
    readings = reading_pb2_grpc.ReadingServiceStub(channel)
    too_old = -60 * YEAR_S * SECOND_NS
    readings.Write(write_request(sensor, "cut", [too_old, FIRST_TIME, FIRST_TIME + 1], [1.0, 2.0, 3.0]))
    readings.Write(write_request(sensor, "gone", [too_old], [1.0]))
    stub = policy_pb2_grpc.PolicyServiceStub(channel)
    for metric in ("*", "deleted"):
        policy = policy_pb2.Policy(sensor=sensor, metric=metric, keep_nano=100 * YEAR_S * SECOND_NS)
        policy.roll_ups.add(width_nano=86_400 * SECOND_NS)
        stub.SetPolicy(policy_pb2.SetPolicyRequest(policy=policy))
    stub.DeletePolicy(policy_pb2.DeletePolicyRequest(sensor=sensor, metric="deleted"))
    wait_for(
        "the drops", lambda: [len(readings_of(channel, sensor, one)) for one in ("cut", "gone")] == [2, 0]
    )
