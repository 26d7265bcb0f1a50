"""The kinds of content that feature level 20 has added to those of stored_content_19.py.

The keys of stored_content.py have their time of creation from this level on, and its roll-ups their first and last
values.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, Final

import grpc

from appliance.names.sites import FROM_HEADER, INTEGERS_HEADER, Site
from appliance.names.twins import device_twin
from raftberry.v1 import (
    access_pb2,
    access_pb2_grpc,
    alarm_pb2,
    alarm_pb2_grpc,
    cluster_pb2,
    cluster_pb2_grpc,
    correction_pb2,
    correction_pb2_grpc,
    forward_marks_pb2,
    forward_marks_pb2_grpc,
    key_value_pb2,
    local_pb2,
    local_pb2_grpc,
    login_pb2,
    login_pb2_grpc,
    mqtt_pb2,
    mqtt_pb2_grpc,
    policy_pb2,
    policy_pb2_grpc,
    reading_pb2,
    reading_pb2_grpc,
)
from tests.process.support.client import readings_of, values_of, write_request
from tests.process.support.mqtt import ACCEPTED, Device, answer_to_connect, set_broker
from tests.process.support.nodes import Node, plain_channel, wait_for
from tests.process.support.stored_content import SECOND_NS, encoded
from tests.process.support.stored_content_19 import DAY_NS, YEAR_NS, listed_marks, marked_position, send_lines
from tests.process.support.writers import FIRST_TIME

PREFIX: Final = "20-"
"""The beginning of all names here."""

SCATTERED_COUNT: Final = 12
"""The marks of one series, which are more than level 19 kept."""


def write_content_20(node: Node, part: str, *, is_first: bool) -> None:
    """Write one part. Only the first waits for an escalation, which takes a minute."""
    name, channel = PREFIX + part, node.channel
    cluster_pb2_grpc.ClusterServiceStub(channel).SetClusterName(cluster_pb2.SetClusterNameRequest(name=name))
    _write_alarms(node, name, 60 * SECOND_NS if is_first else 30 * DAY_NS)
    _write_assignments(node, name)
    _write_twin_under_policy(channel, name)
    _write_corrected_position(channel, name)
    _write_rights(node, name)
    _write_successors(node, name)
    _write_widened(node, name, is_first=is_first)
    if is_first:
        wait_for("the escalation", lambda: any(one.escalated_unix_nano for one in _episodes(channel, name)))


def describe_20(channel: grpc.Channel) -> dict[str, list[Any]]:
    """Return what the lists of the earlier levels do not show."""
    name = (
        cluster_pb2_grpc.ClusterServiceStub(channel).GetClusterName(cluster_pb2.GetClusterNameRequest()).name
    )
    keys = mqtt_pb2_grpc.MqttServiceStub(channel).ListTopicKeys(mqtt_pb2.ListTopicKeysRequest()).keys
    parts = [one.filter.removesuffix("/declared") for one in keys]
    alarms = alarm_pb2_grpc.AlarmServiceStub(channel).ListAlarms(alarm_pb2.ListAlarmsRequest()).alarms
    listings = [listed_marks(channel, part) for part in parts]
    return {
        "name": [name],
        "declared keys": encoded(keys),
        "muted series": [
            f"{one.alarm.name} {series.sensor} {series.metric}"
            for one in alarms
            for series in one.muted_series
        ],
        "episodes": [
            [one.alarm, one.sensor, one.began_unix_nano, one.escalated_unix_nano, encoded(one.mutes)]
            for one in _episodes(channel, PREFIX)
        ],
        "corrected positions": [
            part for part, each in zip(parts, listings, strict=True) if each[0].is_corrected
        ],
        "scattered marks": encoded(mark for each in listings for answer in each for mark in answer.marks),
    }


def check_recorded_20(answers: dict[str, Any], parts: Sequence[str]) -> None:
    """Check that a release's answers show each addition, so that a comparison with them finds its loss."""
    names, readings = [PREFIX + part for part in parts], answers["readings"]
    keys = [key_value_pb2.KeyValue.FromString(bytes.fromhex(one)) for one in answers["lists"]["keys"]]
    tokens = [access_pb2.Token.FromString(bytes.fromhex(one)) for one in answers["lists"]["tokens"]]
    assert answers["name"] == names[-1:]
    assert answers["corrected positions"] == [one.name for one in tokens if one.rights.mute] == names
    assert len(answers["scattered marks"]) == SCATTERED_COUNT * len(names)
    assert {bool(one.created_unix_nano) for one in keys} == {True}
    assert [name for name, _, _, escalated, _ in answers["episodes"] if escalated] == [f"{names[0]}-renamed"]
    for name in names:
        rolled, shared = (device_twin(f"{name}/{sensor}", "second") for sensor in ("rolled", "shared"))
        ends = [list(readings[f"{rolled}/m@1d-{end}.mean"].values()) for end in ("First", "Last")]
        episodes = {(alarm, sensor, bool(mutes)) for alarm, sensor, _, _, mutes in answers["episodes"]}
        assert ends == [["1.0"], ["2.0"]]
        assert episodes >= {(f"{name}-twin", shared, False), (f"{name}-renamed", f"{name}/watched", True)}
        assert f"{name}-renamed {name}/watched good" in answers["muted series"]
        assert f"{name}@db:second/left" in readings
        assert list(readings[f"{name}/widened"].values()) == ["1.0", "2.5"]
    assert readings[f"{PREFIX}long/widened"][str(FIRST_TIME + DAY_NS)] == ("1.0" if parts[1:] else "1")


def check_assignments_and_successors(node: Node, part: str) -> None:
    """Write on. The stored assignments, declarations and handovers decide which series each message or line gets."""
    name = PREFIX + part
    _publish(
        node,
        (f"{name}/shared", {"sensor": "second", "m": 4}),
        (f"{name}/shared", {"sensor": "first", "m": 3}),
        (f"{name}/declared", {"probe": "attic", "m": 2}),
    )
    send_lines(node, ("second", f"{name} kept=5 1"))
    expected = {
        (f"{name}/shared", "m"): [1, 3],
        (device_twin(f"{name}/shared", "second"), "m"): [4, 9],
        (f"{name}/declared/attic", "m"): [1, 2],
        (name, "kept"): [1],
        (f"{name}@db:second", "kept"): [2, 3, 5],
    }
    # The messages have the times of two clocks.
    found = {names: sorted(values_of(node, *names)) for names in expected}
    assert found == expected, found


def _publish(node: Node, *messages: tuple[str, dict[str, object]]) -> None:
    """Store messages by the cluster's broker, and leave its settings as they were."""
    stub = mqtt_pb2_grpc.MqttServiceStub(node.channel)
    before = stub.GetBroker(mqtt_pb2.GetBrokerRequest()).settings
    set_broker(node, on=True, anonymous=True)
    wait_for("the broker", lambda: answer_to_connect(node.broker_address) == ACCEPTED)
    with Device(node.broker_address) as device:
        for topic, message in messages:
            device.publish(topic, json.dumps(message))
    stub.SetBroker(mqtt_pb2.SetBrokerRequest(settings=before))


def _write_assignments(node: Node, name: str) -> None:
    """Let two devices share a topic, and declare the key that names the messages of another."""
    stub = mqtt_pb2_grpc.MqttServiceStub(node.channel)
    for topic in ("declared", "deleted"):
        stub.SetTopicKeys(
            mqtt_pb2.SetTopicKeysRequest(keys={"filter": f"{name}/{topic}", "names": ["probe"]})
        )
    stub.DeleteTopicKeys(mqtt_pb2.DeleteTopicKeysRequest(filter=f"{name}/deleted"))
    alarm = alarm_pb2.Alarm(name=f"{name}-twin", sensor=f"{name}/shared", metric="m", above=5, to=["first"])
    alarm_pb2_grpc.AlarmServiceStub(node.channel).SetAlarm(alarm_pb2.SetAlarmRequest(alarm=alarm))
    _publish(
        node,
        (f"{name}/shared", {"sensor": "first", "m": 1}),
        (f"{name}/shared", {"sensor": "second", "m": 9}),
        (f"{name}/declared", {"probe": "attic", "m": 1}),
    )
    wait_for("the twin's alarm", lambda: _episodes(node.channel, alarm.name))


def _write_twin_under_policy(channel: grpc.Channel, name: str) -> None:
    sensor = f"{name}/rolled"
    twin, old = device_twin(sensor, "second"), -60 * YEAR_NS
    reading_pb2_grpc.ReadingServiceStub(channel).Write(write_request(twin, "m", [old, old + 1], [1.0, 2.0]))
    policy = policy_pb2.Policy(
        sensor=sensor, metric="m", keep_nano=100 * YEAR_NS, roll_ups=[{"width_nano": DAY_NS}]
    )
    policy_pb2_grpc.PolicyServiceStub(channel).SetPolicy(policy_pb2.SetPolicyRequest(policy=policy))
    wait_for("the drop", lambda: not readings_of(channel, twin, "m"))


def _write_alarms(node: Node, name: str, after_ns: int) -> None:
    """Let an alarm with a further target fire for two series. Mute one and a third series, and rename the alarm.

    The targets are topics of the cluster's own broker, so that no node that opens this data sends anything elsewhere.
    """
    with plain_channel(node.socket) as local:
        for target in ("first", "further"):
            request = local_pb2.SetAlarmTargetRequest(name=target, url=f"mqtt:alarms/{target}")
            local_pb2_grpc.LocalServiceStub(local).SetAlarmTarget(request)
    sensor, stub = f"{name}/watched", alarm_pb2_grpc.AlarmServiceStub(node.channel)
    alarm = alarm_pb2.Alarm(
        name=f"{name}-first", sensor=sensor, metric="*", above=5, then=["further"], after_nano=after_ns
    )
    stored = stub.SetAlarm(alarm_pb2.SetAlarmRequest(alarm=alarm)).alarm
    for metric, value in (("firing", 9.0), ("muted", 9.0), ("good", 1.0)):
        reading_pb2_grpc.ReadingServiceStub(node.channel).Write(write_request(sensor, metric, [], [value]))
    for metric in ("muted", "good"):
        stub.MuteAlarm(
            alarm_pb2.MuteAlarmRequest(name=alarm.name, sensor=sensor, metric=metric, for_nano=30 * DAY_NS)
        )
    alarm.name = f"{name}-renamed"
    stub.SetAlarm(alarm_pb2.SetAlarmRequest(alarm=alarm, replaces=stored))


def _episodes(channel: grpc.Channel, prefix: str) -> list[alarm_pb2.AlarmEpisode]:
    listed = alarm_pb2_grpc.AlarmServiceStub(channel).ListAlarms(
        alarm_pb2.ListAlarmsRequest(episode_limit=100)
    )
    return [one for one in listed.episodes if one.alarm.startswith(prefix)]


def _write_corrected_position(channel: grpc.Channel, name: str) -> None:
    """Begin a position behind a series' readings, and mark every other one of them by a correction."""
    sensor, times = (
        f"{name}/marked",
        [FIRST_TIME - back * DAY_NS for back in range(2 * SCATTERED_COUNT, 0, -1)],
    )
    reading_pb2_grpc.ReadingServiceStub(channel).Write(write_request(sensor, "m", times, [1.0] * len(times)))
    forward_marks_pb2_grpc.ForwardMarkServiceStub(channel).AddMarks(
        forward_marks_pb2.AddMarksRequest(
            position=marked_position(name), is_new=True, is_corrected=True, start_unix_nano=FIRST_TIME
        )
    )
    for time in times[::2]:
        span = {"start_time_unix_nano": time, "end_time_unix_nano": time + 1}
        correction = reading_pb2.Correction(
            sensor=sensor, metric="m", kind="KIND_CONVERT", factor=2, offset=0, **span
        )
        correction_pb2_grpc.CorrectionServiceStub(channel).AddCorrection(
            correction_pb2.AddCorrectionRequest(correction=correction)
        )


def _write_rights(node: Node, name: str) -> None:
    """Give a token and a login the right to mute. A login expires, so only the hash shows it later."""
    request = access_pb2.CreateTokenRequest(name=name, rights={"read": ["*"], "mute": True})
    access_pb2_grpc.AccessServiceStub(node.channel).CreateToken(request)
    with plain_channel(node.socket) as local:
        login = login_pb2.CreateLoginRequest(name=name, read_only=True, may_mute=True)
        login_pb2_grpc.LoginServiceStub(local).CreateLogin(login)


def _write_successors(node: Node, name: str) -> None:
    """Let a second database keep two series for eight days. Then it goes back behind the handover of one."""
    send_lines(
        node,
        ("first", f"{name} kept=1,left=1 1"),
        ("second", f"{name} kept=2,left=2 2"),
        ("second", f"{name} kept=3,left=3 10"),
        ("second", f"{name} left=4 1"),
    )


def _write_widened(node: Node, name: str, *, is_first: bool) -> None:
    """Let a site send floats after integers. A long series gets them a part later, when its integers are in blocks."""
    site = {FROM_HEADER: Site(cluster_id="1" * 16, name="east").header()}
    integers = site | {INTEGERS_HEADER: "1"}
    send_lines(node, ("", f"{name} widened=1i 1"), **integers)
    send_lines(node, ("", f"{name} widened=2.5 2"), **site)
    if is_first:
        send_lines(node, ("", f"{PREFIX}long widened=1i 1"), **integers)
        times, values = (
            range(FIRST_TIME - 2_400 * SECOND_NS, FIRST_TIME, SECOND_NS),
            range(0, 2_400**2, 2_400),
        )
        readings = {
            "sensor": f"{PREFIX}long",
            "metric": "widened",
            "time_unix_nano": times,
            "int_value": values,
        }
        reading_pb2_grpc.ReadingServiceStub(node.channel).Write(reading_pb2.WriteRequest(readings=[readings]))
    else:
        send_lines(node, ("", f"{PREFIX}long widened=2.5 2"), **site)
