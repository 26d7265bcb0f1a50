"""A sensor that writes by gRPC, and checks that the certificate names the address. It receives nothing."""

from __future__ import annotations

import itertools
import logging
import sys
import time
from pathlib import Path

import grpc

from tests.process.support.client import RotatingClient, write_request
from tests.process.support.nodes import CHANNEL_OPTIONS


def main(name: str, hosts: str, authority: str, token: str) -> None:
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    tls = grpc.ssl_channel_credentials(Path(authority).read_bytes())
    credentials = grpc.composite_channel_credentials(tls, grpc.access_token_call_credentials(token))
    client = RotatingClient([f"{host}:7440" for host in hosts.split(",")])
    client.open_channel = lambda endpoint: grpc.secure_channel(endpoint, credentials, CHANNEL_OPTIONS)
    for number in itertools.count(1):
        request = write_request(f"house/{name}", "count", [], [number], producer_id=name, sequence=number)
        client.write(request, end=float("inf"))
        print(f"acked {number}", flush=True)
        time.sleep(0.2)


if __name__ == "__main__":
    main(*sys.argv[1:])
