// Runs the MQTT code of Zigbee2MQTT without a radio. Each command is answered with a state, as a lamp would.
// ZIGBEE2MQTT_DATA holds its configuration, and NODE_PATH finds its package.

const logger = require("zigbee2mqtt/dist/util/logger").default;
const EventBus = require("zigbee2mqtt/dist/eventBus").default;
const Mqtt = require("zigbee2mqtt/dist/mqtt").default;

const RETAINED = { clientOptions: { retain: true, qos: 1 } };
const DISCOVERED_COUNT = 50;

async function start() {
  logger.init();
  const bus = new EventBus();
  const mqtt = new Mqtt(bus);
  bus.onMQTTMessage(mqtt, ({ topic, message }) => {
    if (topic === "zigbee2mqtt/lamp/set") mqtt.publish("lamp", message, RETAINED);
  });
  await mqtt.connect();
  // Its extension for Home Assistant waits for the acknowledgement of each of these.
  for (let number = 0; number < DISCOVERED_COUNT; number += 1) {
    const config = JSON.stringify({ name: `Lamp ${number}`, state_topic: `zigbee2mqtt/lamp${number}` });
    await mqtt.publish(`light/${number}/config`, config, { ...RETAINED, baseTopic: "homeassistant" });
  }
  await mqtt.publish("bridge/info", "{}", RETAINED);
}

start();
