import os, time
from influxdb import InfluxDBClient

token = os.environ["RAFTBERRY_TOKEN"]
client = InfluxDBClient("raftberry-cluster.local", 7442, "me", token, "home", ssl=True, verify_ssl="raftberry-ca.pem")
while True:
    try:
        client.write_points([{"measurement": "garage", "fields": {"temperature": 21.5}, "time": time.time_ns()}])
    except Exception as error:
        print("lost:", error)
    time.sleep(1)
