"""Runs the events one after the other, and prints their table. Raises AssertionError at the first that goes wrong."""

from __future__ import annotations

import argparse
import time
from collections.abc import Callable, Sequence

from tests.system.house.phone import Phone
from tests.system.years.devices import BY_ADDRESS, BY_HTTP, BY_NAME
from tests.system.years.events import EVENTS, Years
from tests.system.years.house import DhcpHouse
from tests.system.years.owner import Owner, Row


def live_through(event: Callable[[], None], house: DhcpHouse, owner: Owner) -> Row:
    """Run an event, and then look for every acknowledged reading."""
    began_s = time.time()
    owner.begin(event.__doc__ or "")
    event()
    house.await_devices()
    owner.row.gaps_s = {name: one.gap_s("acked", began_s) for name, one in house.devices.items() if one.signs}
    owner.row.reading_count = house.check_stored(house.machines["pi-1"])
    owner.note_messages()
    assert not owner.phone.errors, owner.phone.errors
    print(f"  took    {time.time() - began_s:.0f} s", flush=True)
    return owner.row


def table(rows: Sequence[Row]) -> str:
    width = max(len(row.title) for row in rows)
    devices = (BY_NAME, BY_ADDRESS, BY_HTTP)
    lines = [
        f"{'':{width}}  {'':>8}  {'seconds without storing':^34}  {'readings':>8}",
        f"{'event':{width}}  commands  {'  '.join(f'{name:>10}' for name in devices)}  {'found':>8}",
    ]
    for row in rows:
        gaps = "  ".join(f"{row.gaps_s[name]:10.1f}" if name in row.gaps_s else " " * 10 for name in devices)
        lines.append(f"{row.title:{width}}  {row.count('typed'):8}  {gaps}  {row.reading_count:8}")
    return "\n\n".join([*(row.details() for row in rows), "\n".join(lines)])


def main() -> None:
    parser = argparse.ArgumentParser(prog="script/check years", usage="%(prog)s [--quick] [EVENT...]")
    parser.add_argument("events", nargs="*")
    parser.add_argument("--quick", action="store_true")
    options = parser.parse_intermixed_args()
    if unknown := set(options.events) - set(EVENTS):
        parser.error(f"there is no event {min(unknown)}, only {', '.join(EVENTS)}")
    names = [name for name in EVENTS if name in (EVENTS[0], *(options.events or EVENTS))]
    rows = []
    with DhcpHouse() as house:
        owner = Owner(Phone(house, ntfy_on="router"), is_quick=options.quick)
        years = Years(house, owner)
        for name in names:
            owner.row = Row("")
            years.catch_up(name)
            rows.append(live_through(getattr(years, name), house, owner))
    remark = (
        ""
        if options.quick
        else "Where the owner must act, the seconds include two minutes until the message.\n"
    )
    text = f"{table(rows)}\n\n{remark}All {rows[-1].reading_count:,} acknowledged readings are there.\n"
    (house.results / "table.txt").write_text(text)
    print(f"\n{text}", end="")


if __name__ == "__main__":
    main()
