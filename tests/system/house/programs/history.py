"""Writes years of readings that do not compress, to a node on loopback that is not open to the network yet."""

from __future__ import annotations

import sys

import grpc
import numpy as np

from raftberry.v1 import reading_pb2, reading_pb2_grpc

SERIES_COUNT = 50
READINGS_PER_MEGABYTE = 150_000
"""A random value takes a little less than seven bytes."""


def main(megabytes: str) -> None:
    stub = reading_pb2_grpc.ReadingServiceStub(grpc.insecure_channel("127.0.0.1:7440"))
    random = np.random.default_rng(1)
    for number in range(int(megabytes)):
        minutes = np.arange(READINGS_PER_MEGABYTE) + number // SERIES_COUNT * READINGS_PER_MEGABYTE
        readings = reading_pb2.Readings(
            sensor=f"history/{number % SERIES_COUNT}",
            metric="level",
            time_unix_nano=((1_600_000_000 + 60 * minutes) * 10**9).tolist(),
            value=random.normal(size=READINGS_PER_MEGABYTE).tolist(),
        )
        stub.Write(reading_pb2.WriteRequest(readings=[readings]), timeout=120, wait_for_ready=True)
    print(int(megabytes) * READINGS_PER_MEGABYTE)


if __name__ == "__main__":
    main(*sys.argv[1:])
