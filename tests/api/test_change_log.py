"""Each administrative change leaves one line in the log, which holds no secret."""

from __future__ import annotations

import logging
from collections.abc import Iterator

import pytest
from google.protobuf.descriptor import Descriptor

from appliance.api import change_log
from appliance.api.keys import key_changes
from appliance.errors import OutcomeUnknown
from appliance.host.journald import FIELDS_MAX, fields_of
from appliance.node.access.access import Access
from appliance.rpc import methods
from tests.api.harness import Api, serving
from tests.replication.harness import FakeClock


@pytest.fixture(autouse=True)
def only_changes(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    with (
        caplog.at_level(logging.INFO, change_log.log.name),
        caplog.filtering(logging.Filter(change_log.log.name)),
    ):
        yield


async def test_a_line_names_kind_subject_and_caller(api: Api, caplog) -> None:
    token = (await api.call(methods.CREATE_TOKEN, name="anna", rights={"operator": True})).token
    access = Access(lambda: api.node.state.access, FakeClock(), is_token_required=True)
    async with serving(api.node, access=access) as secured:
        await secured.using(token).call(methods.DELETE_SERIES, sensor="cellar", metric="*")
    made, deleted = caplog.messages
    assert made.startswith("admin_change action=CreateToken name=anna operator=True ")
    assert made.endswith(" caller=local from=socket outcome=done")
    assert token[-20:] not in made
    assert deleted.startswith("admin_change action=DeleteSeries sensor=cellar metric=* index=")
    assert " caller=token:anna " in deleted


async def test_a_switch_to_off_is_named(api: Api, caplog) -> None:
    await api.call(methods.SET_BROKER, settings={"on": True})
    await api.call(methods.SET_BROKER, settings={"on": False})
    assert "action=SetBroker on=False " in caplog.text


async def test_a_unit_is_logged_although_any_writer_may_set_it(api: Api, caplog) -> None:
    await api.call(methods.SET_SERIES, sensor="meter", metric="e", unit="kWh", labels={"pin": "s3cret"})
    assert "action=SetSeries sensor=meter metric=e unit=kWh " in caplog.text
    assert "s3cret" not in caplog.text


async def test_reads_writes_and_refusals_leave_no_line(api: Api, caplog) -> None:
    await api.call(methods.LIST_TOKENS)
    await api.call(methods.PUT, key="k", ttl_seconds=5)
    await api.call(methods.DELETE, key="k")
    await api.call(methods.DELETE, key="missing")
    await api.refusal(methods.PUT, key="k", if_mod_revision=7)
    await api.refusal(methods.DELETE_ALARM, name="none")
    await api.send_bytes("/api.v1.RaftService/Remove", b"")
    assert caplog.messages == []


async def test_a_key_gets_one_line_a_minute_for_each_caller_without_its_value(api: Api, caplog) -> None:
    token = (await api.call(methods.CREATE_TOKEN, name="anna", rights={"key_write": ["*"]})).token
    caplog.clear()
    access = Access(lambda: api.node.state.access, FakeClock(), is_token_required=True)
    await api.call(methods.PUT, key="limit", value=b"s3cret")
    api.node.pass_time(key_changes.LOG_INTERVAL_NS // 2)
    await api.call(methods.TRANSACT, puts=[{"key": "limit"}, {"key": "a b"}])
    async with serving(api.node, access=access) as secured:
        await secured.using(token).call(methods.PUT, key="limit", ttl_seconds=3_600)
    api.node.pass_time(key_changes.LOG_INTERVAL_NS)
    await api.call(methods.DELETE, key="a b")
    assert [line.partition(" from=")[0] for line in caplog.messages] == [
        "admin_change action=Put key=limit caller=local",
        'admin_change action=Put key="a b" caller=local',
        "admin_change action=Put key=limit caller=token:anna",
        'admin_change action=Delete key="a b" caller=local',
    ]


async def test_a_flood_of_keys_does_not_flood_the_log(api: Api, caplog, monkeypatch) -> None:
    monkeypatch.setattr(key_changes, "LINES_MAX", 2)
    await api.call(methods.TRANSACT, puts=[{"key": key} for key in "abc"])
    assert len(caplog.messages) == 2


async def test_a_change_that_may_have_been_made_is_logged(api: Api, caplog) -> None:
    api.node.write_errors.append(OutcomeUnknown("the leader is gone"))
    await api.refusal(methods.DELETE_SERIES, sensor="cellar", metric="*")
    assert [line.split()[-1] for line in caplog.messages] == ["outcome=unknown"]


async def test_passwords_and_urls_stay_out(api: Api, caplog) -> None:
    await api.call(methods.SET_MQTT_USERS, users=[{"user": {"name": "plug"}, "password": b"s3cret"}])
    await api.call(methods.SET_MQTT_SOURCE, url="mqtt://anna:s3cret@127.0.0.1", topics=["home/#"])
    assert "users_name=plug" in caplog.text
    assert "topics=home/#" in caplog.text
    assert "s3cret" not in caplog.text


def test_no_subject_forges_or_displaces_a_field(caplog) -> None:
    request = methods.CREATE_TOKEN.request(name='a" action=Other\n', rights={"read": map(str, range(100))})
    change_log.log_change("CreateToken", "local", "socket", request)
    fields = fields_of(caplog.records[0])
    assert (fields["RAFTBERRY_ACTION"], fields["RAFTBERRY_OUTCOME"]) == ("CreateToken", "done")
    assert caplog.messages[0].isprintable()
    assert caplog.messages[0].count("=") <= FIELDS_MAX


def text_fields(message: Descriptor) -> Iterator[str]:
    for field in message.fields:
        if field.message_type:
            yield from text_fields(field.message_type)
        elif field.type == field.TYPE_STRING:
            yield field.name


def test_every_administrative_method_is_unary_and_shows_a_subject() -> None:
    changes = [one.descriptor for one in methods.METHODS if methods.is_administrative(one.path)]
    assert not [one.name for one in changes if one.server_streaming or one.client_streaming]
    texts = {one.name: set(text_fields(one.input_type)) for one in changes}
    assert [name for name, all_ in texts.items() if all_ and not all_ & change_log.SHOWN_TEXTS] == [
        "RecordBackup"
    ]
    assert methods.is_administrative("/api.v1.RaftService/Remove")
