"""Writes and reads the series that several databases share."""

from __future__ import annotations

from appliance.names.sites import FROM_HEADER, Site
from appliance.names.twins import twin_of
from tests.ingest.line_port import THEN


async def write(port, database, values, status=204):
    body = "\n".join(f"m,host=s w={value} {THEN + time}" for time, value in values.items())
    assert (await port.write(body, f"/write?db={database}")).status_code == status


async def read(port, database):
    found = await port.node.readings(twin_of("s", f"db:{database}"), "m.w")
    return {time - THEN: value for time, value in (found or await port.node.readings("s", "m.w")).items()}


NORTH, SOUTH = ({FROM_HEADER: Site("1", name=name).header()} for name in ("north", "south"))


async def forward(port, headers, values):
    body = "\n".join(f"m,host=s w={value} {THEN + time}" for time, value in values.items())
    path = "/write" if headers else "/write?db=raftberry"
    assert (await port.write(body, path, **headers)).status_code == 204
