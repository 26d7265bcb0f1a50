"""Runs the dashboard's modules in Node.js."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

STATIC = Path(__file__).resolve().parents[2] / "appliance" / "web" / "static"
NODE = shutil.which("node") or "node"


def run_script(folder: Path, script: str, **environment: str) -> Any:
    """Run a script and return the result of its function `answer()`. It may import the modules as `./NAME.js`."""
    (folder / "package.json").write_text('{"type": "module"}')
    for name in set(os.listdir(STATIC)) - set(os.listdir(folder)):
        (folder / name).symlink_to(STATIC / name)
    main = folder / "main.js"
    # A module may have set a timer, which would keep Node.js running.
    main.write_text(
        f"{script}\nprocess.stdout.write(JSON.stringify(answer()), () => process.exit());", "utf-8"
    )
    done = subprocess.run(
        [NODE, "--preserve-symlinks", str(main)],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        env=environment,
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def as_script(value: object) -> str:
    """Return the value as JavaScript."""
    return json.dumps(value)
