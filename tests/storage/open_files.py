"""The files that this process holds open."""

from pathlib import Path


def open_files(folder):
    """Return those in a folder. Others may close at any time, as the garbage of earlier tests is collected."""
    paths = (descriptor.resolve() for descriptor in Path("/proc/self/fd").iterdir())
    return [path for path in paths if path.is_relative_to(folder.resolve())]
