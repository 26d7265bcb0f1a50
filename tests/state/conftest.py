"""Replays the log of a test's state machine, with a restart after every entry and a hash that is open during it.

So whatever the tests of the tables, in the folders below, make `apply` do is also checked for a forgotten record, dirty
mark or capture. That takes as long as the tests do, so `--no-replay` leaves it out.
"""

from itertools import takewhile
from pathlib import Path

import pytest

from appliance import features
from tests.state.fakes import Cluster

# Longer logs and larger entries mostly repeat one operation.
ENTRIES_MAX = 20
ENTRY_BYTES_MAX = 1_000

_passed = set()
"""The beginnings of logs that have passed, with their options. Many tests begin with the same entries."""


@pytest.fixture(autouse=True)
def _replay_with_restarts(request, monkeypatch):
    made = []
    begin = Cluster.__init__

    def begin_and_note(cluster, *arguments, **options):
        begin(cluster, *arguments, **options)
        made.append(cluster)

    monkeypatch.setattr(Cluster, "__init__", begin_and_note)
    yield
    if made and request.path.parent != Path(__file__).parent and not request.config.option.no_replay:
        commands = takewhile(lambda command: len(command) <= ENTRY_BYTES_MAX, made[0].commands.values())
        replay(made[0].options, list(commands)[:ENTRIES_MAX])


def replay(options, commands):
    steady, restarted = (Cluster(options, level=features.FIRST) for _ in range(2))
    beginning = (repr(options),)
    # The empty entry at the end shows the last restart.
    for index, command in enumerate([*commands, b""], 2):
        beginning += (command,)
        if beginning in _passed:
            steady.state.apply(index, 1, command)
            restarted.state.apply(index, 1, command)
            continue
        if index > 2:
            restarted.checkpoint()
            restarted.state = restarted.restored()
        expected, open_hash = steady.hash(), restarted.state.begin_hash(restarted.store.snapshot())
        steady.state.apply(index, 1, command)
        restarted.state.apply(index, 1, command)
        while not open_hash.capture_some():
            pass
        assert open_hash.run() == expected, (
            f"a restart before entry {index}, or that entry, has changed the hash"
        )
        _passed.add(beginning)
