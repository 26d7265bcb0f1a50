"""A gRPC sensor that counts at 100 Hz for 20 seconds, and then reads its numbers back."""

import sys, time

from raftberry_grpc import Client

COUNT = 2000

with Client() as client:
    print(f"counter: writing {COUNT} readings in 20 seconds", flush=True)
    start_ns = time.time_ns()
    for number in range(COUNT):
        client.write("counter", {"n": number})  # no retry loop: the client finds another node
        time.sleep(0.01)
    if not client.flush(timeout_s=60):
        sys.exit(f"counter: not all readings were acknowledged: {client.last_error}")
    stored = [reading.value for reading in client.query("counter", "n", start=start_ns)]
    missing = set(range(COUNT)) - set(stored)
    print(f"counter: {COUNT} written, {len(stored)} stored, {len(missing)} missing")
