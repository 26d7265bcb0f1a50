"""Readings of sensors that report at uneven times, and their charts and roll-ups. Times are in milliseconds."""

from __future__ import annotations

import math
import random
from typing import Any

from appliance.replication.retention import roll_ups
from appliance.replication.retention.roll_up_refusals import RollUpRefusals
from appliance.state.retention.policies import mark_roll_ups
from tests.memory_node import MemoryNode
from tests.web.web_port import MS, get

MINUTE = 60_000
HOUR = 60 * MINUTE
DAY = 24 * HOUR
BEGIN = 20_000 * DAY
WEEK = (BEGIN, BEGIN + 7 * DAY)
NAME = ("zigbee2mqtt/Kettle", "power")


def kettle() -> dict[int, float]:
    """Return a plug that reports every 10 s while it boils, 3 minutes three times a day, and else once an hour."""
    readings = dict.fromkeys(range(BEGIN, BEGIN + 8 * DAY, HOUR), 0.0)
    for boil in range(21):
        at = BEGIN + 70 * MINUTE + boil * (8 * HOUR + 97_000)
        readings |= {at + 10_000 * place: 2000.0 for place in range(18)} | {at + 3 * MINUTE: 0.0}
    return readings


def heat_pump() -> dict[int, float]:
    rng = random.Random(1)
    readings = {}
    at = BEGIN
    while at < BEGIN + 8 * DAY:
        for _ in range(rng.randint(20, 60)):
            readings[at] = rng.uniform(900, 1_500)
            at += rng.choice([10_000, 10_000, 30_000, 2 * MINUTE])
        readings[at] = 15.0
        at += rng.randint(20, 180) * MINUTE
    return readings | {at: 1_000.0}


def thermometer() -> dict[int, float]:
    """Return one that reports each change while the heating runs, and else hourly."""
    minutes = [each for each in range(8 * 1_440) if each % (2 if each % 1_440 < 1_200 else 60) == 0]
    return {BEGIN + minute * MINUTE: 20 + math.sin(minute / 300) for minute in minutes}


def inverter() -> dict[int, float]:
    day = {minute: round(3_000 * math.sin(minute / 600 * math.pi)) for minute in range(0, 601, 5)}
    return {BEGIN + each * DAY + minute * MINUTE: watts for each in range(9) for minute, watts in day.items()}


def door() -> dict[int, float]:
    rng = random.Random(2)
    opened = [BEGIN + each * DAY + rng.randrange(15 * HOUR) for each in range(9) for _ in range(6)]
    return {BEGIN: 0.0} | dict.fromkeys(opened, 1.0) | {at + 20_000: 0.0 for at in opened}


async def chart(http, span: tuple[int, int] = WEEK, **more: Any) -> dict[str, Any]:
    return await get(http, "chart", sensor=NAME[0], metric=NAME[1], start=span[0], end=span[1], **more)


async def roll_up(node: MemoryNode, until_ms: int, name: tuple[str, str] = NAME) -> None:
    while True:
        await node.commit(mark_roll_ups([name]))
        job = roll_ups.RollUpJob([name], until_ms * MS)
        prepared = roll_ups.prepare(job, node.state, node.core.store, RollUpRefusals(node.clock))
        for operation in roll_ups.compute(job, prepared):
            await node.commit(operation)
        if not job.again:
            return
