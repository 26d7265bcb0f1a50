"""raftberry kv lock plant/derived -- python3 derived.py"""

from raftberry_grpc import Client

latest = {}
with Client() as client, client.watch("meter") as readings:
    for reading in readings:
        if reading.metric not in ("power", "voltage"):
            continue  # also this program's own result
        latest[reading.metric] = reading
        power, voltage = latest.get("power"), latest.get("voltage")
        # The values of one poll share their time. An old one must not meet a new one.
        if power and voltage and power.time_ns == voltage.time_ns and voltage.value > 0:
            client.write("meter", {"active_current": power.value / voltage.value}, power.time_ns)
