"""A gRPC sensor that counts at 100 Hz for 20 seconds, and then reads its numbers back."""

import sys, time

from raftberry_grpc import Client

COUNT = 2000

with Client() as client:
    print(f"counter: writing {COUNT} readings in 20 seconds", flush=True)
    written = set()
    for number in range(COUNT):
        now_ns = time.time_ns()
        client.write("counter", {"n": number}, now_ns)  # no retry loop: the client finds another node
        written.add((now_ns, number))
        time.sleep(0.01)
    if not client.flush(timeout_s=60):
        sys.exit(f"counter: not all readings were acknowledged: {client.last_error}")
    first_ns, _ = min(written)
    found = {(reading.time_ns, reading.value) for reading in client.query("counter", "n", start=first_ns)}
    stored, missing = written & found, written - found
    print(f"counter: {COUNT} written, {len(stored)} stored, {len(missing)} missing")
