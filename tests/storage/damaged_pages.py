"""Damages the pages of a data.mdb, and runs the check of a start on it."""

import errno
import os
from contextlib import closing

from appliance.storage.lmdb_files import CheckDepth, FileCheck, check_data_file
from appliance.storage.lmdb_store import LmdbStore

USUAL, RECENT, FULL = CheckDepth


def check(file, depth):
    progress = FileCheck(depth)
    check_data_file(file.parent, progress, is_store=True)
    return progress


def content_of(folder):
    with closing(LmdbStore.open(folder)) as store, store.snapshot() as reader:
        records = list(reader.records())
        assert all(reader.get(table, key) == value for table, key, value in records)
        return reader.position, records


def overwrite(file, offset, content):
    with file.open("r+b") as opened:
        os.pwrite(opened.fileno(), content, offset)


def make_unreadable(monkeypatch, bad_offset):
    pread = os.pread

    def read(descriptor, size_bytes, offset):
        if offset == bad_offset:
            raise OSError(errno.EIO, "bad sector")
        return pread(
            descriptor, min(size_bytes, bad_offset - offset) if offset < bad_offset else size_bytes, offset
        )

    monkeypatch.setattr(os, "pread", read)
