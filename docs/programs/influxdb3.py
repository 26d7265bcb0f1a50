import os, time
from influxdb_client_3 import InfluxDBClient3, Point

token = os.environ["RAFTBERRY_TOKEN"]
client = InfluxDBClient3("https://raftberry-cluster.local:7442", database="home", token=token, ssl_ca_cert="raftberry-ca.pem")
while True:
    try:
        client.write(Point("temperature").tag("sensor", "pond").field("value", 21.5).time(time.time_ns()))
    except Exception as error:
        print("lost:", error)
    time.sleep(1)
