// npm install @influxdata/influxdb-client; NODE_EXTRA_CA_CERTS=raftberry-ca.pem node influxdb-client.js
const { InfluxDB, Point } = require("@influxdata/influxdb-client");

const client = new InfluxDB({ url: "https://raftberry-cluster.local:7442", token: process.env.RAFTBERRY_TOKEN });
const writer = client.getWriteApi("home", "home", "ms", { flushInterval: 1000 });
setInterval(() => writer.writePoint(new Point("temperature").tag("sensor", "shed").floatField("value", 21.5)), 1000);
