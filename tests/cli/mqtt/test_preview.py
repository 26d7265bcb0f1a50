"""raftberry mqtt preview with a real Mosquitto, and the configuration that names the broker."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from appliance.cli.mqtt.preview import RETAINED, rows_from, rows_of
from appliance.config.dump import configuration_text
from appliance.config.load import Config, load
from appliance.errors import ConfigurationError, NotApplied
from appliance.mqtt.messages.topics import Filters
from appliance.state.settings.topic_keys import TopicKeys
from appliance.util.mqtt_address import BrokerAddress
from tests.mqtt.mosquitto import Mosquitto
from tests.mqtt.recording import received


def configured(**settings: str) -> Config:
    environment = {f"RAFTBERRY_MQTT__{key.upper()}": value for key, value in settings.items()}
    return load(path=Path(os.devnull), environment=environment, flags={})


@pytest.mark.slow
def test_preview_shows_what_would_be_stored_until_the_broker_ends(tmp_path: Path) -> None:
    broker = Mosquitto(tmp_path)
    broker.start()
    try:
        broker.publish("home/hall/temperature", "19", retain=True)
        rows = rows_from(BrokerAddress("127.0.0.1", broker.port), ["home/#"])
        old = next(rows)
        assert (old["sensor"], old["metric"], old["value"]) == ("home/hall", "temperature", 19.0)
        assert old["remark"] == RETAINED
        broker.publish("home/kitchen", '{"temperature": 21.5, "mode": "eco"}')
        new, text = next(rows), next(rows)
        assert (new["sensor"], new["metric"], new["value"]) == ("home/kitchen", "temperature", 21.5)
        assert not new["remark"]
        assert (text["metric"], text["value"], text["remark"]) == ("mode", "eco", "")
    finally:
        broker.stop()
    with pytest.raises(NotApplied, match="ended the connection"):
        next(rows)


@pytest.mark.parametrize(
    ("topic", "payload", "remarks"),
    [
        (
            "a/b",
            '{"mode":"eco","t":nan,"serial":123}',
            [
                "an identifier is not stored, unless its series exists: serial = 123",
                "not stored: it is no finite number: t = nan",
            ],
        ),
        ("a/set", '{"level":8}', ["a command is not stored, unless its series exists: level = 8"]),
        ("a/b", '{"t":', ["not stored: it is not valid JSON"]),
        ("a/b", r'{"m":"\ud800"}', [r"not stored: a text is not Unicode: m = \ud800"]),
        ("a/b", "", ["not stored: it has no value"]),
        (
            "a/b",
            "[" + '"x",' * 404 + '"x"]',
            [
                "not stored: the message has more than 200 texts, with a forecast or a long list: b.399 = x",
                "not stored: 5 more parts",
            ],
        ),
    ],
)
def test_preview_shows_all_that_is_not_stored(topic: str, payload: str, remarks: list[str]) -> None:
    rows = list(rows_of(received(1, 0, topic, payload.encode()), 0, Filters(["#"]), None, {}))
    assert [row["remark"] for row in rows][-len(remarks) :] == remarks


@pytest.mark.parametrize(
    ("time", "source", "remark"),
    [
        ('"ts":1767607190', "message", ""),
        (
            '"ts":1867607190',
            "arrival",
            "the time is not used, it is over five minutes ahead: ts = 1867607190",
        ),
        ('"tst":12', "arrival", "the time is not used, it is before 2025: tst = 12"),
        ('"time":"2030-01-01T00:00:00Z"', "arrival", "the time is not used, it is over five minutes ahead"),
        ('"Time":"2026-01-05T10:00:00"', "arrival", "the time is not used, it has no zone"),
        ('"last_seen":"today"', "arrival", "the time is not used, it is unreadable"),
    ],
)
def test_preview_shows_the_time_and_where_it_comes_from(time: str, source: str, remark: str) -> None:
    now_ns = 1_767_607_200 * 10**9
    value, *others = rows_of(
        received(1, 0, "a", f'{{"v":1,{time}}}'.encode()), now_ns, Filters(["#"]), None, {}
    )
    assert value["time_from"] == source
    assert str(value["time"]).startswith("2026-01-05T09:59:50" if source == "message" else "2026-01-05T10:00")
    assert [str(row["remark"])[: len(remark)] for row in others] == ([remark] if remark else [])


def test_topics_in_the_environment_are_separated_by_commas() -> None:
    config = configured(url="mqtt://broker.local", topics="zigbee2mqtt/+, tele/+/SENSOR")
    assert config.mqtt.topics == ("zigbee2mqtt/+", "tele/+/SENSOR")


def test_the_login_at_the_broker_is_in_no_message_and_no_bundle() -> None:
    with pytest.raises(ConfigurationError, match=r"mqtt\.url") as caught:
        configured(url="mqtt://ann:sec/ret@broker.local")
    assert "ret" not in str(caught.value).replace("secret", "")
    text = configuration_text(configured(url="mqtt://ann:hidden@broker.local"))
    assert "mqtt://broker.local:1883" in text
    assert "hidden" not in text
    assert "ann:" not in text


def test_preview_keeps_a_second_device_apart_and_follows_declared_keys() -> None:
    def sensors(keys: TopicKeys | None) -> list[object]:
        first_devices = {}
        sent = [received(1, 0, "a", b'{"mac":"%s","t":1}' % mac) for mac in (b"x", b"y", b"x")]
        rows = [row for each in sent for row in rows_of(each, 0, Filters(["#"]), keys, first_devices)]
        return [row["sensor"] for row in rows if row["metric"] == "t"]

    assert sensors(None) == ["a", "a@id:y", "a"]
    assert sensors(TopicKeys("a", ("mac",))) == ["a/x", "a/y", "a/x"]
    assert sensors(TopicKeys("a")) == ["a", "a", "a"]
