"""The floats of a site for a series that holds integers here."""

from __future__ import annotations

from appliance.model import FLOAT_TYPE, INTEGER_TYPE
from appliance.names.sites import INTEGERS_HEADER
from appliance.state.retention.policies import drop_readings
from tests.ingest.influx.databases import NORTH, SOUTH, forward, read, write
from tests.ingest.line_port import THEN
from tests.tsdb.series.sites import sent

INTEGERS = {INTEGERS_HEADER: "1"}


def held(port, sensor="s"):
    return port.node.state.find_series(sensor, "m.w").value_type


async def test_whole_floats_widen_a_series_also_with_a_new_origin_and_it_stays_so(port):
    await forward(port, NORTH | INTEGERS, {0: 215, 1: 220})
    assert held(port) is INTEGER_TYPE
    assert (await port.write(f"m,host=s w=22i {THEN + 1}", "/write", **NORTH)).status_code == 204
    assert held(port) is FLOAT_TYPE
    await forward(port, NORTH, {2: 23.1})
    await forward(port, NORTH | INTEGERS, {3: 240})
    assert await read(port, "raftberry") == {0: 215, 1: 22, 2: 23.1, 3: 240}


async def test_neither_another_site_nor_a_database_widens_a_series(port):
    await forward(port, NORTH | INTEGERS, {0: 215})
    await forward(port, SOUTH, {0: 21.5})
    await write(port, "home", {1: 21.5}, status=400)
    assert (held(port), await read(port, "raftberry")) == (INTEGER_TYPE, {0: 215})


async def test_floats_for_the_integers_of_a_local_program_are_refused_at_once(port):
    await port.node.write(sent(port.node, {THEN: 215}, "m.w", writer=""), deadline_ns=None)
    assert (await port.write(f"m,host=s w=21.5 {THEN + 1}", "/write", **NORTH)).status_code == 400
    assert held(port) is INTEGER_TYPE


async def test_integers_wake_an_emptied_series_of_floats_with_the_type_of_its_roll_ups(port):
    await forward(port, NORTH, {0: 21.5})
    await port.node.store("s", "m.w@1h.max", {THEN: 21.5})
    await port.node.write(drop_readings([("s", "m.w", THEN + 1)]), deadline_ns=None)
    assert port.node.state.find_series("s", "m.w").is_emptied
    await forward(port, NORTH | INTEGERS, {10: 220})
    assert held(port) is FLOAT_TYPE
