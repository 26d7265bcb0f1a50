"""Advice that several messages share, so that all name the same commands to save readings or set a clock."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from appliance.util.shell import shell_command, shell_word

SET_CLOCK: Final = "timedatectl set-ntp false, then set-time, then set-ntp true"
"""`set-time` fails while NTP is on, also if no server answers. Left off, the clock would never be synchronised."""

OR_BY_SECRET: Final = "with the cluster's secret, `sudo raftberry join HOST --discard-data` is enough"
"""Follows the advice to join anew by an invite."""

TAKE_ADDRESS: Final = "`sudo raftberry address take`"
TAKE_SESSION: Final = "`sudo raftberry mqtt source take`"

END_OTHER_CLUSTER: Final = (
    "first stop all nodes of the other, so that it takes no more readings. Then type "
    "`sudo raftberry backup --data DIRECTORY FILE` on each of them, usually with /var/lib/raftberry, and "
    "`sudo raftberry import FILE` on the one that stays"
)
"""A backup of a running cluster would lack what that acknowledges afterwards. A follower may lack the last writes."""


def address_and_name(address: str) -> str:
    """Return the words for what TAKE_ADDRESS takes. `address` is empty if that is only the name."""
    return f"{address} and the cluster's name" if address else "the cluster's name"


def save_advice(
    backup_on: str = "here", import_on: str = "on a member", *, folder: Path | None = None
) -> str:
    """Return advice to run `backup` and then `import`, with the machine on which to type each command.

    folder: the directory to back up. The default is one node's own data, which needs no majority.
    """
    source = ("--data", folder) if folder else ("--local",)
    backup = shell_command("sudo raftberry backup", options=(*source, "FILE"))
    return f"`{backup}` {backup_on}, and `sudo raftberry import FILE` {import_on}"


def diverged_text(name: str, reason: str) -> str:
    """Return the problem of a diverged node: what was seen, how to save the readings, and how to go on."""
    return (
        f"diverged: {reason}. {name} may hold readings that no other node has, so it keeps its data, does not vote, "
        f"and is not rebuilt. Save them: {save_advice()}. "
        "If the others have no majority, the import needs `sudo raftberry recover` on "
        f"one of them. Then `sudo raftberry invite --replace {shell_word(name)}` there (without --replace if it is "
        "no member there), and here the line that it prints with --discard-data (a plaintext cluster: another, "
        f"empty data directory; {OR_BY_SECRET})"
    )


def salvage_advice(path: Path) -> str:
    """Return advice to run `backup --salvage` on a damaged data directory."""
    return f"`sudo raftberry backup --data {shell_word(str(path))} --salvage FILE` saves all that can be read"
