// npm install influx; NODE_EXTRA_CA_CERTS=raftberry-ca.pem node influx.js
const { InfluxDB } = require("influx");

const client = new InfluxDB(`https://me:${process.env.RAFTBERRY_TOKEN}@raftberry-cluster.local:7442/home`);
setInterval(() => {
  const point = { measurement: "temperature", tags: { sensor: "attic" }, fields: { value: 21.5 }, timestamp: new Date() };
  client.writePoints([point]).catch(console.error);
}, 1000);
