"""python3 batch.py [NAME]: begins a batch with this name, or ends the running one, and lists the last week's."""

import sys

from raftberry_grpc import Client

with Client(spool=None) as client:
    client.write("mixer", {"batch": sys.argv[1] if sys.argv[1:] else "idle"})
    if not client.flush():
        sys.exit(f"the mark may not be stored: {client.last_error}")
    marks = list(client.query("mixer", "batch", start="-7d"))
    for mark, following in zip(marks, marks[1:]):
        if mark.value != "idle":
            span = {"start": mark.time_ns, "end": following.time_ns}
            for highest in client.query("meter", "power", aggregate="max", **span):
                print(f"{mark.value} began at {mark.time.astimezone():%F %R}, and drew up to {highest.value:g} W")
