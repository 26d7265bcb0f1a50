"""RAFTBERRY_TOKEN=rbt1_… python3 sensor.py [NODE...]"""

import random, sys, time

from raftberry_grpc import Client

NODES = sys.argv[1:] or ["pi-1.local:7440", "pi-2.local:7440", "pi-3.local:7440"]

with Client(NODES, spool="sensor-spool/") as client:
    while True:
        soil = round(random.uniform(40, 45), 1)  # read your sensor here
        client.write("greenhouse", {"soil": soil})
        print(soil, flush=True)
        time.sleep(0.1)
