"""The location of the manual on this machine, for messages that refer to a page."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from appliance.host import container

FOLDERS: Final = (
    Path(__file__).parents[2],  # a checkout
    Path("/usr/local/share/doc/raftberry"),  # script/install
    Path("/usr/share/doc/raftberry"),  # the package and the image
)


def locate_page(page: str) -> str:
    """Return the path of a manual page such as "docs/write/wired.md" on this machine, as text for a message.

    If the manual is not installed, the text refers to the source.
    """
    for folder in FOLDERS:
        # Path.is_file raises for a folder that the user may not enter.
        if os.path.isfile(path := folder / page):
            return container.advice(installed=str(path), in_container=f"{path} in the container")
    # pip installs no manual, and minimal systems leave out /usr/share/doc.
    return f"{page} in Raftberry's source"
