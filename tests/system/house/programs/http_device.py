"""A meter that sends ten readings per second as line protocol, and repeats each until it is acknowledged.

Each line of its input has an address, a token and the authority's certificate as a JSON list. It uses them from the
next connection on.
"""

from __future__ import annotations

import http.client
import json
import select
import ssl
import sys
import time
from contextlib import closing, suppress
from typing import Final

PAUSE_S: Final = 0.1


def main(name: str) -> None:
    first_ms, number = time.time_ns() // 1_000_000, 1
    # Unbuffered, so that select sees each line that is not read yet.
    lines = sys.stdin.buffer.raw
    settings = lines.readline()
    while True:
        time.sleep(PAUSE_S)
        if select.select([lines], [], [], 0)[0]:
            settings = lines.readline()
        address, token, authority_pem = json.loads(settings)
        tls = ssl.create_default_context(cadata=authority_pem)
        connection = http.client.HTTPSConnection(address, 7442, timeout=2, context=tls)
        with closing(connection), suppress(OSError, http.client.HTTPException):
            while True:
                line = f"house/{name} count={number} {first_ms + number}"
                headers = {"Authorization": f"Token {token}"}
                connection.request("POST", "/write?db=house&precision=ms", line, headers)
                response = connection.getresponse()
                response.read()
                if response.status == http.HTTPStatus.NO_CONTENT:
                    print(f"acked {number}", flush=True)
                    number += 1
                time.sleep(PAUSE_S)


if __name__ == "__main__":
    main(*sys.argv[1:])
