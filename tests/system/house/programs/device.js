// A device with MQTT.js, the library of Zigbee2MQTT and Node-RED. It reconnects as that library does by default.
const mqtt = require("mqtt");
const { setTimeout: sleep } = require("node:timers/promises");

const [name, host, username, password, version] = process.argv.slice(2);
const topic = `house/${name}/count`;
const will = { topic: `house/${name}/will`, payload: "offline", qos: 1, retain: true };
const client = mqtt.connect({ host, username, password, will, clientId: name, protocolVersion: Number(version) });
client.on("connect", () => console.log("connected"));
client.on("close", () => console.log("closed"));
client.on("error", (error) => console.log(`error: ${error.message}`));
client.on("message", (_, payload) => console.log(`got ${payload}`));

client.once("connect", async () => {
  await client.subscribeAsync(topic, { qos: 1 });
  for (let number = 1; ; number++) {
    try {
      await client.publishAsync(topic, String(number), { qos: 1 });
      console.log(`acked ${number}`);
    } catch (error) {
      console.log(`not published: ${error.message}`);
    }
    await sleep(200);
  }
});
