"""The cluster's settings as replicated state: what is taken, what is refused, what is stored."""

from __future__ import annotations

import pytest

from appliance import errors, limits
from appliance.model import MemberId
from appliance.state.record_format import copy_of
from appliance.state.settings import operations
from appliance.state.settings.backups import BackupSchedule
from appliance.state.settings.table import SettingsTable
from appliance.state.settings.values import MqttUser, StoredSource
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.settings_pb2 import BrokerSwitches, ChangeSettings, LastBackup, ServingNode
from tests.state.fakes import Cluster

SWITCHES = BrokerSwitches(is_on=True, is_anonymous=True, topics=("t/#",))
USER = MqttUser("wall", "hash", ("p",), ("s",))
SOURCE = StoredSource("mqtt://h", ("#",), "ca")
SERVING = ServingNode(member_id=MemberId(7), boot_count=2, epoch=1)

EVERYTHING = (
    operations.set_address("192.0.2.50"),
    operations.set_broker(SWITCHES),
    operations.put_users([USER]),
    operations.set_source(SOURCE),
    operations.set_discovery_prefix("ha"),
    operations.name_serving(SERVING),
)

GOLDEN = [
    (b"a", b"\x01192.0.2.50"),
    (b"b", b"\x01\x08\x01\x10\x01\x1a\x03t/#"),
    (b"n", b"\x01\x09\x07\0\0\0\0\0\0\0\x10\x02\x18\x01"),
    (b"p", b"\x01ha"),
    (b"s", b"\x01\x0a\x08mqtt://h\x12\x01#\x1a\x02ca"),
    (b"uwall", b"\x01\x0a\x04wall\x12\x04hash\x1a\x01p\x22\x01s"),
]


def table_with(*changes: Operation) -> SettingsTable:
    table = SettingsTable()
    for change in changes:
        table.apply(change.change_settings)
    return table


def values_of(table: SettingsTable) -> tuple[object, ...]:
    return table.address, table.broker, dict(table.users), table.source, table.serving


def refusal(table: SettingsTable, change: Operation) -> errors.NotApplied:
    before = (values_of(table), table.records(), table.version)
    with pytest.raises(errors.NotApplied) as caught:
        table.apply(change.change_settings)
    assert (values_of(table), table.records(), table.version) == before
    return caught.value


def test_records_have_their_golden_bytes() -> None:
    assert table_with(*EVERYTHING).records() == GOLDEN
    loaded = SettingsTable()
    loaded.load(GOLDEN)
    assert values_of(loaded) == ("192.0.2.50", SWITCHES, {"wall": USER}, SOURCE, SERVING)
    assert loaded.record_set.take_changes() == {}


def test_the_records_about_backups_have_their_golden_bytes_and_none_by_default() -> None:
    schedule, last = BackupSchedule("pi", "/mnt", 1 << 42, 7), LastBackup(time_unix_nano=5, written_by="pi")
    golden = [
        (b"k", b"\x01\x0a\x02pi\x12\x04/mnt\x18\x80\x80\x80\x80\x80\x80\x01\x20\x07"),
        (b"l", b"\x01\x08\x05\x12\x02pi"),
        (b"m", b"\x01\x01"),
    ]
    changes = (
        operations.set_backup_schedule(schedule),
        operations.set_last_backup(last),
        operations.set_backup_reminder(reminds=False),
    )
    assert table_with(*changes).records() == golden
    loaded = SettingsTable()
    loaded.load(golden)
    assert (loaded.backup_schedule, loaded.last_backup, loaded.reminds_of_backups) == (schedule, last, False)
    undone = operations.set_backup_schedule(None), operations.set_backup_reminder(reminds=True)
    assert table_with(*changes, *undone).records() == [golden[1]]


def test_the_last_backup_with_its_cluster_id_has_its_golden_bytes() -> None:
    last = LastBackup(time_unix_nano=5, written_by="pi", cluster_id=0x0102)
    golden = [(b"l", b"\x01\x08\x05\x12\x02pi\x19\x02\x01\0\0\0\0\0\0")]
    assert table_with(operations.set_last_backup(last)).records() == golden
    loaded = SettingsTable()
    loaded.load(golden)
    assert loaded.last_backup == last


def test_settings_and_their_deletion_survive_a_restart() -> None:
    node = Cluster()
    deletions = (
        operations.delete_address(),
        operations.set_broker(BrokerSwitches()),
        operations.delete_user("wall"),
        operations.delete_source(),
        operations.set_discovery_prefix(""),
    )
    for changes in (EVERYTHING, deletions):
        node.commit(*changes)
        before = values_of(node.state.settings)
        node.reopen()
        assert values_of(node.state.settings) == before
    assert values_of(node.state.settings) == ("", BrokerSwitches(), {}, None, ServingNode(epoch=1))
    assert node.store.count("settings") == 1


def test_each_setting_changes_the_hash() -> None:
    node = Cluster()
    hashes = {node.hash()}
    for change in EVERYTHING:
        node.apply(change)
        hashes.add(node.hash())
    assert len(hashes) == len(EVERYTHING) + 1


def test_an_equal_setting_changes_neither_version_nor_store() -> None:
    table = table_with(*EVERYTHING)
    table.record_set.take_changes()
    version = table.version
    for change in EVERYTHING[:-1]:
        table.apply(change.change_settings)
    assert (table.version, table.record_set.take_changes()) == (version, {})


@pytest.mark.parametrize(
    ("before", "serving"),
    [
        *((EVERYTHING, ServingNode(member_id=MemberId(8), boot_count=1, epoch=epoch)) for epoch in (0, 1, 3)),
        ((), SERVING),
    ],
)
def test_a_node_is_named_only_with_the_next_epoch_and_for_an_address_or_a_broker(before, serving) -> None:
    assert isinstance(refusal(table_with(*before), operations.name_serving(serving)), errors.ConditionFailed)


@pytest.mark.parametrize(
    "change",
    [
        Operation(change_settings=ChangeSettings()),
        *map(operations.set_address, ("pi", "192.0.2", "192.0.2.050", "192.0.2.5/24", "192.0.2.5\n")),
        *map(operations.set_address, ("::1", "0.0.0.0", "127.0.0.2", "224.0.0.1")),
    ],
)
def test_an_empty_change_and_an_address_that_no_machine_can_have_are_refused(change: Operation) -> None:
    assert isinstance(refusal(SettingsTable(), change), errors.InvalidArgument)


def test_the_holder_gets_a_new_epoch_when_the_broker_is_switched_on() -> None:
    table = table_with(*EVERYTHING, operations.set_broker(copy_of(SWITCHES, is_anonymous=False)))
    assert table.serving == SERVING
    for switches in (BrokerSwitches(), SWITCHES):
        table.apply(operations.set_broker(switches).change_settings)
    assert table.serving == copy_of(SERVING, epoch=2)


def test_users_are_stored_together_or_not_at_all() -> None:
    table = table_with(*EVERYTHING)
    both = [MqttUser("new", "h"), MqttUser("wall", "other")]
    assert "wall already" in str(refusal(table, operations.put_users(both, must_be_new=True)))
    assert "needs a name" in str(refusal(table, operations.put_users([*both, MqttUser("", "h")])))
    table.apply(operations.put_users(both).change_settings)
    assert table.users == {user.name: user for user in both}
    assert isinstance(refusal(table, operations.delete_user("nobody")), errors.NotFound)


def test_the_number_of_users_is_limited_and_a_user_can_be_changed_at_the_limit() -> None:
    users = [MqttUser(f"u{number}", "h") for number in range(limits.MQTT_USERS_MAX)]
    table = table_with(operations.put_users(users), operations.put_users([MqttUser("u0", "other")]))
    assert isinstance(refusal(table, operations.put_users([USER])), errors.Overloaded)


def test_the_size_of_all_users_is_limited() -> None:
    filters = ("f" * limits.MQTT_TEXT_BYTES_MAX,) * limits.MQTT_FILTERS_MAX
    users = [MqttUser(f"u{number:02}", "h", filters) for number in range(20)]
    fitting = limits.MQTT_USERS_BYTES_MAX // users[0].message().ByteSize()
    table = table_with(operations.put_users(users[:fitting]), operations.put_users(users[:fitting]))
    assert isinstance(refusal(table, operations.put_users([users[fitting]])), errors.Overloaded)


@pytest.mark.parametrize("above", [0, 1])
def test_texts_and_lists_are_limited(above: int) -> None:
    text = "x" * (limits.MQTT_TEXT_BYTES_MAX + above)
    filters = ("f",) * (limits.MQTT_FILTERS_MAX + above)
    for change in (
        operations.put_users([MqttUser(text, "h")]),
        operations.put_users([MqttUser("u", text)]),
        operations.put_users([MqttUser("u", "h", (text,))]),
        operations.put_users([MqttUser("u", "h", (), filters)]),
        operations.set_broker(BrokerSwitches(topics=filters)),
        operations.set_source(StoredSource("mqtt://h", (), "c" * (limits.MQTT_CA_BYTES_MAX + above))),
    ):
        if above:
            assert isinstance(refusal(SettingsTable(), change), errors.InvalidArgument)
        else:
            assert table_with(change).records()


@pytest.mark.parametrize(
    ("record", "error"),
    [
        ((b"a", b"\x02192.0.2.50"), errors.WrittenByNewer),
        ((b"z", b"\x01"), errors.WrittenByNewer),
        ((b"a", b"\x01\xff"), errors.CorruptData),
        ((b"n", b"\x01\x09\x07"), errors.CorruptData),
    ],
)
def test_a_record_that_cannot_be_read_is_not_skipped(
    record: tuple[bytes, bytes], error: type[Exception]
) -> None:
    with pytest.raises(error):
        SettingsTable().load([record])


def test_secrets_are_not_in_the_text_of_a_value() -> None:
    assert "secret" not in repr((MqttUser("u", "secret"), StoredSource("mqtt://u:secret@h")))


def test_the_id_of_heartbeats_has_its_golden_bytes() -> None:
    assert table_with(operations.set_heartbeat_id(0xABC)).records() == [
        (b"h", bytes.fromhex("01 0000000000000abc"))
    ]
