"""RAFTBERRY_TOKEN=rbt1_… python3 sensor.py [NODE...]"""

import random, sys, time

from raftberry_grpc import Client

NODES = sys.argv[1:] or ["pi-1.local:7440", "pi-2.local:7440", "pi-3.local:7440"]

with Client(NODES, spool="sensor-spool/") as client:
    while True:
        time_ns, soil = time.time_ns(), round(random.uniform(40, 45), 1)  # read your sensor here
        client.write("greenhouse", {"soil": soil}, time_ns)  # leave time_ns out if the clock has no battery
        print(f"{time_ns} {soil}", flush=True)
        time.sleep(0.1)
