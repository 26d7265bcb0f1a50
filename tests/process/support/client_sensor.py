"""A sensor program as clients/python shows it: it counts, and goes on where it was when it is started again.

    client_sensor.py FOLDER NODE...

FOLDER has the spool, and `written`: the numbers for which `write` returned.
"""

from __future__ import annotations

import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "clients" / "python"))

from raftberry_client import Writer


def main(folder: Path, nodes: list[str]) -> None:
    written = folder / "written"
    number = len(written.read_text().splitlines()) if written.exists() else 0
    with Writer(nodes, spool=str(folder / "spool.db")) as writer, written.open("a", buffering=1) as log:
        while not (folder / "stop").exists():
            writer.write("greenhouse", count=number)
            log.write(f"{number}\n")
            number += 1
            time.sleep(0.03)
        assert writer.flush(60)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
