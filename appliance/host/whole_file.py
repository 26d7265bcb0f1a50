"""Writes files for users, such as exports and backups.

Invariant: a regular file appears complete or not at all, with the mode that the umask gives, or 600 for secrets. A
pipe or a device is written to directly, and a symbolic link stays a link. A temporary file that a power cut left is
deleted when the same file is written again.
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any, Final

from appliance.errors import RaftberryError
from appliance.host.filesystem import FAT_ADVICE
from appliance.storage.files import replace_with

_PARTIAL: Final = re.compile(r"\.(.+)\.[0-9a-f]{8}\.partial", re.DOTALL)


@contextmanager
def whole_file(file: Path, *, encoding: str | None = None, is_secret: bool = False) -> Iterator[IO[Any]]:
    """Open a temporary file for writing, and rename it to `file`, atomically and durably, when the block succeeds.

    Without an encoding it takes bytes. A secret file can be read only by its owner. Under sudo, that is the user who
    typed the command.
    """
    if file.exists() and not file.is_file():
        with _reader_stays(file), file.open("w" if encoding else "wb", encoding=encoding) as out:
            yield out
        return
    target = Path(os.path.realpath(file))
    _delete_abandoned(target)
    partial = target.with_name(f".{target.name}.{secrets.token_hex(4)}.partial")

    def create(path: str, flags: int) -> int:
        return os.open(path, flags, 0o600 if is_secret else 0o666)

    with (
        _named(file, partial),
        open(partial, "x" if encoding else "xb", encoding=encoding, opener=create) as out,
    ):
        try:
            if is_secret:
                _give_to_sudo_user(out.fileno())
            # The lock tells other processes that the file is in use. Some network shares have no locks.
            with suppress(OSError):
                fcntl.flock(out.fileno(), fcntl.LOCK_EX | fcntl.LOCK_NB)
            yield out
            replace_with(target, out)
        except BaseException:
            partial.unlink(missing_ok=True)
            raise


def sync_file(out: IO[Any]) -> None:
    out.flush()
    os.fsync(out.fileno())


def partial_files(folder: Path) -> Iterator[tuple[str, Path]]:
    """Yield (final name, path) for each unfinished temporary file of `whole_file` in a folder."""
    for file in folder.glob(".*.partial"):
        if match := _PARTIAL.fullmatch(file.name):
            yield match[1], file


def _give_to_sudo_user(descriptor: int) -> None:
    user, group = os.environ.get("SUDO_UID", ""), os.environ.get("SUDO_GID", "")
    if os.geteuid() == 0 and user.isdecimal() and group.isdecimal():
        # FAT and some shares have no owners.
        with suppress(OSError, OverflowError):
            os.fchown(descriptor, int(user), int(group))


def _delete_abandoned(target: Path) -> None:
    """Delete the temporary files of a target that no process has locked, as far as this user may."""
    for name, file in partial_files(target.parent):
        if name == target.name and file.is_file():
            with suppress(OSError), file.open("rb") as opened:
                fcntl.flock(opened.fileno(), fcntl.LOCK_SH | fcntl.LOCK_NB)
                file.unlink()


@contextmanager
def _named(file: Path, partial: Path) -> Iterator[None]:
    """Make errors name the file that the user typed instead of the temporary one."""
    try:
        yield
    except OSError as error:
        if error.filename in (None, str(partial)):
            text = f"{error.strerror}. {FAT_ADVICE}" if error.errno == errno.EFBIG else error.strerror
            raise OSError(error.errno, text, str(file)) from error
        raise


@contextmanager
def _reader_stays(file: Path) -> Iterator[None]:
    """Turn BrokenPipeError into a RaftberryError, because half a file is a loss. On standard output it is not."""
    try:
        yield
    except BrokenPipeError as error:
        raise RaftberryError(f"{file}: its reader has gone before all was written; write it again") from error
