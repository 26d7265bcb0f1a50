"""`python -m tests.system.plant.node PACE ARGS` runs this tree, with policies that need not wait for ten minutes.

often   applies them every half minute, so that many searches meet the other work
real    applies them when one is set, and then at the product's interval, so that the node has a real one's load
"""

from __future__ import annotations

import runpy
import sys
from functools import partial

from appliance.replication import options
from appliance.replication.retention.keeper import RetentionKeeper
from appliance.state import Applied


def search_often() -> None:
    options.NodeOptions = partial(options.NodeOptions, retention_interval_ns=30_000_000_000)


def search_after_each_policy() -> None:
    note_applied = RetentionKeeper.applied

    def applied(keeper: RetentionKeeper, entry: Applied) -> None:
        note_applied(keeper, entry)
        if not entry.has_only_writes and any(each.HasField("set_policy") for each in entry.operations):
            keeper._next_search_ns = 0
            keeper._job.wake()

    RetentionKeeper.applied = applied


if __name__ == "__main__":
    {"often": search_often, "real": search_after_each_policy}[sys.argv.pop(1)]()
    runpy.run_module("appliance", run_name="__main__")
