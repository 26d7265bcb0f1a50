"""URLs of brokers and topic filters: which are accepted, and that no text holds the password."""

from __future__ import annotations

import pytest

from appliance.util.mqtt_address import BrokerAddress, check_topics, parse_broker, without_login


def test_a_url_is_parsed() -> None:
    assert parse_broker("mqtt://pi.local") == BrokerAddress("pi.local", 1883)
    url = "mqtts://me:p%2Fa%40ss@10.0.0.1:1"
    assert parse_broker(url, "ca.pem") == BrokerAddress("10.0.0.1", 1, True, "me", "p/a@ss", "ca.pem")
    assert without_login(url) == "mqtts://10.0.0.1:1"
    assert "ass" not in repr(parse_broker(url))


@pytest.mark.parametrize(
    "url",
    ["http://me:secret@a", "me:secret@a", "mqtt://me:secret/x@a", "mqtt://me:secret@a:0", "mqtt://me:secret@a/topic", "mqtt://"],
)  # fmt: skip
def test_a_refusal_does_not_quote_the_url(url: str) -> None:
    with pytest.raises(ValueError, match="mqtt://USER") as caught:
        parse_broker(url)
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize("topic", ["", "a/#/b", "a#", "a+/b", "$share/g/a", "a\0"])
def test_an_invalid_topic_filter_is_refused(topic: str) -> None:
    check_topics(["a/+/b", "#", "+", "/a", "a/#"])
    with pytest.raises(ValueError, match="is"):
        check_topics([topic])
