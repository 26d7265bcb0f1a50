"""The runner fails when it should, and renews only what has changed."""

import asyncio
import threading
from functools import partialmethod

import pytest
from msgspec.structs import replace

from appliance.api.services.key_value import KeyValueService
from appliance.storage.lmdb_store import LmdbStore
from tests.scenarios.runner.playing import play
from tests.scenarios.runner.script import StepError, differences, parse, rewrite
from tests.scenarios.runner.steps import VERBS
from tests.scenarios.runner.virtual_time import VirtualLoop


def played(text):
    return play(parse(f"== it\n{text}")["it"])


def test_a_record_that_returns_at_the_restart_is_noticed(monkeypatch):
    steps = "$ raftberry kv put door open\n$ raftberry kv delete door"
    assert played(steps)[1] == []
    commit = LmdbStore.commit
    monkeypatch.setattr(LmdbStore, "commit", lambda store, batch: commit(store, replace(batch, deletes=())))
    assert any(line.startswith("+KeyValueService/List") and "door" in line for line in played(steps)[1])


def test_a_bug_that_the_node_only_logs_is_noticed(monkeypatch):
    monkeypatch.setattr(KeyValueService, "Put", lambda *_: 1 / 0)
    (complaint,) = played("$ raftberry kv put door open")[1]
    assert "ZeroDivisionError" in complaint


def test_a_scenario_takes_the_same_course_each_time(monkeypatch):
    def timers_of_a_run():
        timers = []
        monkeypatch.setattr(VirtualLoop, "call_at", partialmethod(note_timer, timers))
        played("mqtt a/b 1\ngiven raftberry alarm set quiet a/b --silent 1m\npass 20s")
        return timers

    def note_timer(loop, timers, when, *arguments, **options):
        timers.append(when)
        return asyncio.SelectorEventLoop.call_at(loop, when, *arguments, **options)

    assert timers_of_a_run() == timers_of_a_run() != []


def test_the_node_waits_for_no_real_thread_which_virtual_time_would_overtake(monkeypatch):
    names, start = set(), threading.Thread.start
    monkeypatch.setattr(threading.Thread, "start", lambda thread: (names.add(thread.name), start(thread)))
    played("mqtt a/b 1\npass 20s")
    # The first two do nothing here. A command blocks on the third, so no virtual time passes.
    assert names <= {"committer", "patience", "raftberry-dialer"}


def test_time_that_passes_is_no_outage_for_the_node():
    steps = "given raftberry alarm set quiet a/b --silent 90s\nmqtt a/b 1\n"
    steps += "".join(
        f"pass {span}\n$ raftberry alarm list -o jsonl | jq -r .state\n" for span in ("47s", "41s", "4s")
    )
    assert played(steps)[0][3::2] == [["quiet"], ["quiet"], ["ringing"]]


def test_a_message_that_follows_the_last_step_is_its_output():
    steps = "given raftberry alarm target set phone https://ntfy.sh/x\ngiven raftberry alarm set warm a/b --above 1\n"
    outputs, faults = played(steps + "client plug will='a/b 2'\nunplug plug")
    assert (outputs[-1], faults) == (["-> POST ntfy.sh/x a B is 2, above 1"], [])


def test_a_will_is_stored_when_its_step_ends_and_a_kept_session_passes_the_restart():
    steps = "client plug keep=1h will='tele/plug/LWT Offline'\nretain tele/plug/LWT Online\nunplug plug\n"
    outputs, faults = played(steps + "$ raftberry latest -o jsonl | jq .value")
    assert (outputs[-1], faults) == (["0"], [])


def test_a_payload_arrives_as_it_is_written():
    outputs, _ = played("subscribe #\nmqtt 'a b/c' {{ x | y }} \\${x}")
    assert outputs[-1] == ["-> device gets a b/c {{ x | y }} ${x}"]


@pytest.mark.parametrize(
    ("step", "said"),
    [
        ("mqqt a/b 1", "no verb `mqqt`"),
        ("pass 10", "not a duration"),
        ("pass 1s\n> more", "takes no input"),
        ("given raftberry alarm sett x", "No such command"),
        ("$ raftbery latest", "command not found"),
        ("$ raftberry latest && true", "one pipeline"),
        ("mqtt a/b ${x}", "x is not set"),
        ("mqtt 'a b 1", "closing quote"),
        ("mqtt a/b 1\n> 2", "either"),
        ("receiver ok", "receiver 503"),
    ],
)
def test_a_mistake_in_a_step_is_named_and_cannot_be_recorded(step, said):
    with pytest.raises(StepError, match=rf"(?s)^line 2: .*{said}.*README"):
        played(step)


@pytest.mark.parametrize(
    ("output", "is_accepted"),
    [
        (["a.c 12 end", "", "last"], True),
        (["abc 12 end", "", "last"], False),
        (["a.c 12 end!", "", "last"], False),
        (["a.c 12 end", "last"], False),
        (["a.c 12 end", "", "last", "more"], False),
    ],
)
def test_only_a_wildcard_may_differ(output, is_accepted):
    steps = parse("== it\n$ command\n  a.c <*> end\n\n  last\n\n")["it"]
    assert (list(differences(steps, [output])) == []) == is_accepted


def test_rewriting_keeps_comments_input_wildcards_and_other_scenarios(tmp_path):
    path = tmp_path / "some.txt"
    text = "== one\n# why\nfile a\n> in\n{}\n== two\n$ command\n  other\n"
    path.write_text(text.format("  id <*>\n  old\n"))
    rewrite(path, "one", [["new", "", "id 7", "index: 12"]])
    assert path.read_text() == text.format("  new\n\n  id <*>\n  index: <*>\n")


@pytest.mark.parametrize(
    "text",
    [
        "$ command",
        "== it",
        "== it\n  output",
        "==it\n$ a",
        "== it\n$ a\n== it\n$ b",
        "== it\n$ a\n  output\n> input",
    ],
)
def test_a_file_that_would_check_less_than_it_seems_is_refused(text):
    with pytest.raises(ValueError, match=r"scenario|follow their step"):
        parse(text)


def test_rewriting_does_not_delete_a_step_that_was_indented(tmp_path):
    path = tmp_path / "some.txt"
    path.write_text(text := "== it\nmqtt a/b 1\n  pass 10m\n")
    with pytest.raises(StepError, match="`pass 10m` is no output"):
        rewrite(path, "it", [[]], VERBS)
    assert path.read_text() == text
