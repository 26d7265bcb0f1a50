"""A node works with each value that its configuration accepts, also the least and the greatest."""

import os
from pathlib import Path

import msgspec
import pytest

from appliance.config.load import SECTIONS, load
from appliance.errors import ConfigurationError
from appliance.util.units import Duration, Size
from tests.scenarios.runner.playing import play
from tests.scenarios.runner.script import parse
from tests.tiers import sampled

LONGEST = "999999999999999999y"
LARGEST = "999999999999999999TiB"
EXTREMES = {Duration: ("0", "1ns", LONGEST), Size: ("0", "1", LARGEST), int: ("-1", "0", "1", str(2**63 - 1))}

SINGLES = [
    f"{section}.{field.encode_name}={value}"
    for section, options in SECTIONS.items()
    for field in msgspec.structs.fields(options)
    for value in EXTREMES.get(field.type, ())
    # No disk has that much free, so the node rightly refuses writes.
    if (field.encode_name, value) != ("disk_free_min", LARGEST)
]
EDGES = [
    "cluster.heartbeat=250ms",
    "storage.scrub_rate=0 storage.scrub_interval=0",
    "cluster.heartbeat=1ns cluster.election_timeout_min=2ns cluster.election_timeout_max=3ns",
    f"cluster.heartbeat=1000y cluster.election_timeout_min=2000y cluster.election_timeout_max={LONGEST}",
    "storage.size_max=64MiB storage.when_full=drop_oldest",
    f"storage.size_max={LARGEST} storage.when_full=drop_oldest storage.disk_free_min=0",
    "journal.size_max=32MiB storage.checkpoint_bytes=16MiB watch.keep_bytes=16MiB",
    "journal.size_max=32MiB storage.checkpoint_bytes=1MiB watch.keep_bytes=0",
    f"journal.size_max={LARGEST} storage.checkpoint_bytes=99999999999TiB watch.keep_bytes=99999999999TiB",
    "storage.write_budget_per_day=1 storage.share_commits=false",
    "wired.every=1s wired.sys=/nowhere",
    "backup.folder=/nowhere backup.every=10m backup.keep=1",
    f"backup.folder=/nowhere backup.every={LONGEST} backup.keep={2**63 - 1}",
    f"node.name={'n' * 200} node.shared_name={'n' * 63}",
]

STEPS = """
== a node works
$ export {variables}
given     raftberry write hall power 1
pass      10s
given     raftberry write hall power 2
given     raftberry status -o json
given     raftberry auto-backup
given     raftberry verify
get       /metrics | grep -c '^raftberry_node_info'
$ raftberry query hall power -o jsonl | jq .value
"""


def variables_of(settings):
    pairs = (setting.split("=") for setting in settings.split())
    return {f"RAFTBERRY_{key.replace('.', '__').upper()}": value for key, value in pairs}


def refusal_of(settings):
    try:
        load(path=Path(os.devnull), environment=variables_of(settings), flags={})
    except ConfigurationError as error:
        return str(error)
    return ""


def check_works(settings):
    variables = " ".join(f"{name}={value}" for name, value in variables_of(settings).items())
    outputs, faults = play(parse(STEPS.format(variables=variables))["a node works"])
    assert (faults, outputs[-2:]) == ([], [["1"], ["1", "2"]])


@pytest.mark.slow
@pytest.mark.parametrize("setting", sampled(SINGLES, every=20))
def test_an_extreme_value_works_or_is_refused_by_name(setting):
    if refusal := refusal_of(setting):
        assert setting.partition("=")[0] in refusal
    else:
        check_works(setting)


@pytest.mark.slow
@pytest.mark.parametrize("settings", sampled(EDGES, every=7), ids=lambda settings: settings[:80])
def test_values_at_the_edge_of_their_relation_work(settings):
    assert not refusal_of(settings)
    check_works(settings)
