"""The runner fails when it should, and renews only what has changed."""

from dataclasses import replace

import pytest

from appliance.api.services.key_value import KeyValueService
from appliance.storage.lmdb_store import LmdbStore
from tests.scenarios.runner.playing import play
from tests.scenarios.runner.script import differences, parse, rewrite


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


def test_a_scenario_takes_the_same_course_each_time():
    steps = """mqtt a/b 1\npass 90s\nmqtt a/b 2\n$ raftberry query '*' '*'\ncall ClusterService/ListMembers"""
    assert played(steps) == played(steps)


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
    ["$ command", "== it", "== it\n  output", "== it\n$ a\n== it\n$ b", "== it\n$ a\n  output\n> input"],
)
def test_a_file_that_would_check_less_than_it_seems_is_refused(text):
    with pytest.raises(ValueError, match=r"scenario|follow their step"):
        parse(text)
