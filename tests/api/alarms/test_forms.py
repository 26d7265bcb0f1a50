"""An alarm has the same fields in the API, the state, the log, the command and the dashboard's form.

Most are copied by name, which the type checker cannot follow. A form that lacked a field would erase it at each edit.
"""

import pytest
from google.protobuf.json_format import ParseDict

from appliance.api.alarms.messages import alarm_message, rule_from
from appliance.api.alarms.options import alarm_options
from appliance.cli.data.alarm import set_alarm
from appliance.cli.data.alarm_quiet import quiet_hours
from appliance.state.alarms.rules import Rule, rule_message, rule_of
from appliance.times.nanoseconds import SECOND_NS
from appliance.util.fields import name_in_record
from appliance.util.options import option_words
from appliance.web.views.values import message_json
from raftberry.internal.v1.command_pb2 import AlarmRule
from raftberry.v1.alarm_pb2 import Alarm
from tests.web.page_scripts import as_script, run_script

MINUTE_NS = 60 * SECOND_NS
NAMES = {"name": "warm", "sensor": "room*", "metric": "temperature"}
ALARMS = [
    # A new option gets a value here.
    Alarm(
        **NAMES,
        above=8,
        until=0,
        for_nano=10 * MINUTE_NS,
        to=["anna", "ben"],
        then=["carl"],
        after_nano=15 * MINUTE_NS,
        repeat_nano=60 * MINUTE_NS,
        quiet={"start": "22:30", "end": "07:15", "time_zone": "Europe/Rome"},
        no_silence_notice=True,
    ),
    Alarm(**NAMES, below=0, until=2.5),
    Alarm(**NAMES, counts_above=200, until=100, within_nano=90 * MINUTE_NS),
    Alarm(**NAMES, is_text=""),
    Alarm(**NAMES, is_not_text="ok"),
    Alarm(**NAMES, silent_nano=20 * MINUTE_NS),
]
each_alarm = pytest.mark.parametrize("alarm", ALARMS, ids=lambda alarm: alarm.WhichOneof("condition"))


def fields_of(message_type):
    return {name_in_record(field.name) for field in message_type.DESCRIPTOR.fields}


def test_a_rule_has_the_fields_of_its_message_in_the_log():
    assert set(Rule.__struct_fields__) == fields_of(AlarmRule)


def test_a_rule_has_the_fields_of_the_api_except_for_the_condition():
    in_api = {name_in_record(field.name) for field in Alarm.DESCRIPTOR.oneofs_by_name["condition"].fields}
    assert set(Rule.__struct_fields__) - {"condition", "limit", "text", "number"} == fields_of(Alarm) - in_api


def test_the_examples_set_every_field():
    assert {name_in_record(field.name) for alarm in ALARMS for field, _ in alarm.ListFields()} == fields_of(
        Alarm
    )


@each_alarm
def test_an_alarm_is_listed_as_it_was_set(alarm):
    logged = rule_message(rule_from(alarm)).SerializeToString()
    assert alarm_message(rule_of(AlarmRule.FromString(logged))) == alarm


@each_alarm
def test_the_command_reads_an_alarm_back_from_its_options(alarm):
    typed = set_alarm.make_context("set", [alarm.name, *option_words(alarm_options(alarm))]).params
    fields = {name: value for name, value in typed.items() if name in Alarm.DESCRIPTOR.fields_by_name}
    assert Alarm(**fields | NAMES | {"quiet": quiet_hours(typed["quiet"], typed["zone"])}) == alarm


@pytest.mark.slow
def test_the_dashboards_form_saves_an_alarm_as_it_was_opened(tmp_path):
    script = f"""globalThis.document = new EventTarget();
        const {{ alarmOf, firstValues }} = await import("./alarms/alarm-values.js");
        const saved = (alarm) => alarmOf(firstValues(alarm), [...alarm.to, ...alarm.then]);
        const answer = () => {as_script([message_json(alarm) for alarm in ALARMS])}.map(saved);"""
    assert [ParseDict(saved, Alarm()) for saved in run_script(tmp_path, script)] == ALARMS
