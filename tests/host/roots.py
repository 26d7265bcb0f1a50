"""A folder that stands for the root of a machine."""

from __future__ import annotations

from pathlib import Path


def make_root(root: Path, *, machine: str = "", serial: str = "") -> Path:
    (root / "etc").mkdir(parents=True)
    (root / "proc/device-tree").mkdir(parents=True)
    if machine:
        (root / "etc/machine-id").write_text(f"{machine}\n")
    if serial:
        (root / "proc/device-tree/serial-number").write_bytes(serial.encode() + b"\0")
    return root
