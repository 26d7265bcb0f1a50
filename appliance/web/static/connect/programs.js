// @partly-typed
// The programs that the page knows, and the values for the form or the file of each.

import { shellCommand, shellWord } from "../shell.js";

/**
 * @typedef {string | symbol | { label: string, value?: string, hint?: string, choice?: string }} Step
 *   A sentence, a `value` to copy, a `choice` in a box or a list, or CERTIFICATE.
 * @typedef {{ [name in "name" | "secret" | "host" | "port" | "url" | "plainUrl" | "isEncrypted" |
 *   "certificate" | "grpcNodes" | "grpcTarget"]?: any }} Values
 * @typedef {{ title: string, about: string, icon: string, way: string, rights: { publish?: string[], read?: string[] },
 *   filter?: string, checkName?: (name: string) => string, steps: (values: Values) => Step[] }} Program
 *   `way`: how it comes in. `rights`: of its new MQTT user or token. An MQTT user without any may use all topics.
 */

export const CERTIFICATE = Symbol("the certificate of the cluster's CA");
export const CERTIFICATE_FILE = "raftberry-ca.pem";

// JSON's strings are also strings of YAML, TOML and Python.
const quoted = (text) => JSON.stringify(text);

const value = (label, text, hint) => ({ label, value: String(text), hint });
const choice = (label, text) => ({ label, choice: text });
const lines = (...all) => all.filter(Boolean).join("\n");
const topics = (...filters) => ({ publish: filters, subscribe: filters });
const isPlain = (name) => /^[A-Za-z][\w.-]*$/.test(name);
const plainName = (name) => (isPlain(name) ? "" : "Begin with a letter, and use only letters, digits, dots, - and _.");

const WRITE_ALL = { write: ["*"] };
const DATABASE = "raftberry";
const NODE_TLS_NAME = "raftberry.internal";

/** @type {Record<string, Program>} */
export const PROGRAMS = {
  python: {
    title: "Python, by gRPC",
    about: "The SDK: fast sensors, and a spool for outages",
    icon: "gauge",
    way: "grpc",
    rights: WRITE_ALL,
    steps: ({ secret, grpcNodes }) => [
      value(
        "Install the SDK",
        "pip install './clients/python[grpc]'",
        "In a clone of Raftberry, and a virtual environment. Or install the Debian package python3-raftberry.",
      ),
      "Save this program, and run “python3 pump.py”. It sends ten readings a second until you stop it.",
      value(
        "pump.py",
        [
          "import random, time",
          "from raftberry_grpc import Client",
          "",
          `NODES = [${grpcNodes.map(quoted).join(", ")}]`,
          `TOKEN = ${quoted(secret)}`,
          "",
          'with Client(NODES, token=TOKEN, spool="pump-spool/") as client:',
          "    while True:",
          "        bar = round(random.uniform(3.0, 3.2), 2)  # read your sensor here",
          '        client.write("pump", {"bar": bar})',
          "        time.sleep(0.1)",
        ].join("\n"),
        "With encryption, it learns of new nodes automatically. During an outage, readings wait in the directory pump-spool.",
      ),
    ],
  },
  grpc: {
    title: "Other languages, by gRPC",
    about: "Node, Go, C++ and others",
    icon: "edit",
    way: "grpc",
    rights: WRITE_ALL,
    steps: ({ secret, grpcNodes, grpcTarget, isEncrypted }) => [
      "Copy the folder /usr/share/raftberry/proto from a node, or proto from a clone of Raftberry. Generate your " +
        "client from raftberry/v1/reading.proto, and call ReadingService/Write.",
      isEncrypted && CERTIFICATE,
      value(
        "Target",
        grpcTarget,
        grpcTarget.startsWith("ipv4:") &&
          `Go cannot read this form. For Go, give the name ${NODE_TLS_NAME} these addresses in your router's DNS. ` +
            "/etc/hosts works too, unless cloud-init's manage_etc_hosts rewrites it at each boot, as on many Pis. " +
            "The target is then that name, with the same port.",
      ),
      choice("TLS", isEncrypted ? "on" : "off"),
      isEncrypted && value("Server name for TLS", NODE_TLS_NAME, "The certificate of every node has this name."),
      value("Header authorization", `Bearer ${secret}`),
      "The folder docs/programs, in /usr/share/doc/raftberry or in a clone, has whole sensors in Node, Go and C++. " +
        `To try the one in Node, put write.js beside ${isEncrypted ? `proto and ${CERTIFICATE_FILE}` : "proto"}.`,
      value("Install its libraries", "npm install --prefix . @grpc/grpc-js @grpc/proto-loader"),
      // The examples use TLS whenever they have a token.
      isEncrypted
        ? value("Run it", `RAFTBERRY_TOKEN=${shellWord(secret)} ${shellCommand("node write.js", grpcNodes)}`)
        : value("Run it", shellCommand("node write.js", grpcNodes), "Without TLS, the example sends no token."),
    ],
  },
  zigbee2mqtt: {
    title: "Zigbee2MQTT",
    about: "Zigbee sensors, plugs and thermostats",
    icon: "temperature",
    way: "broker",
    rights: topics("zigbee2mqtt/#", "homeassistant/#"),
    filter: "zigbee2mqtt/#",
    // It would look up a name that begins with ! in its file of secrets.
    checkName: (name) => (name.startsWith("!") ? "Zigbee2MQTT takes no name that begins with !." : ""),
    steps: ({ name, secret, host, port }) => [
      "Put these lines into Zigbee2MQTT's configuration.yaml, in place of those that it has, and restart it.",
      value(
        "configuration.yaml",
        lines(
          "mqtt:",
          "  base_topic: zigbee2mqtt",
          `  server: ${quoted(`mqtt://${host}:${port}`)}`,
          `  user: ${quoted(name)}`,
          `  password: ${quoted(secret)}`,
          "homeassistant:",
          "  enabled: true",
        ),
        "The last two lines make it send names and units, also without Home Assistant.",
      ),
      // Not among the lines above: replacing the section `advanced` would lose the Zigbee network's key.
      "For alarms on silent devices, also add “last_seen: ISO_8601” below “advanced:”. Keep the other lines there.",
      "If Home Assistant uses these devices, connect it to this broker too.",
    ],
  },
  tasmota: {
    title: "Tasmota",
    about: "Plugs, switches and sensors",
    icon: "power",
    way: "broker",
    rights: topics("tele/#", "stat/#", "cmnd/#", "tasmota/#"),
    filter: "tele/+/SENSOR",
    steps: ({ name, secret, host, port }) => [
      "On the device's page, open Configuration, then MQTT. Tick the box beside Password to change it.",
      value("Host", host),
      value("Port", port),
      value("User", name),
      value("Password", secret),
      "Give each device its own Topic, and save. It sends its sensors every five minutes.",
      isPlain(name) &&
        value(
          "Or in its Console",
          `Backlog MqttHost ${host}; MqttPort ${port}; MqttUser ${name}; MqttPassword ${secret}`,
        ),
    ],
  },
  esphome: {
    title: "ESPHome",
    about: "Boards with your own sensors",
    icon: "air",
    way: "broker",
    rights: {},
    filter: "+/sensor/+/state",
    checkName: (name) => (name.includes("$") ? "ESPHome would take $ for a substitution." : ""),
    steps: ({ name, secret, host, port }) => [
      "Add these lines to the device's YAML file, and install it again.",
      value(
        "The device's YAML",
        lines(
          "mqtt:",
          `  broker: ${quoted(host)}`,
          `  port: ${port}`,
          `  username: ${quoted(name)}`,
          `  password: ${quoted(secret)}`,
        ),
      ),
      "Without Home Assistant, remove the section “api:”. Else the device restarts every 15 minutes.",
    ],
  },
  shelly: {
    title: "Shelly Plus, Pro, Gen3, Gen4",
    about: "From the second generation",
    icon: "light",
    way: "broker",
    rights: {},
    filter: "+/status/+",
    steps: ({ name, secret, host, port }) => [
      "On the device's page, open Settings, then MQTT.",
      choice("Enable", "on"),
      choice("Connection type", "No TLS"),
      choice("Generic status update over MQTT", "on"),
      choice("RPC status notifications over MQTT", "off"),
      value("Server", `${host}:${port}`),
      value("Username", name),
      value("Password", secret),
      "Save, and restart the device.",
    ],
  },
  shelly1: {
    title: "Shelly Gen1",
    about: "Shelly 1, 2.5, Plug S, EM, H&T",
    icon: "light",
    way: "broker",
    rights: topics("shellies/#"),
    filter: "shellies/#",
    steps: ({ name, secret, host, port }) => [
      "On the device's page, open Internet & Security, then Advanced - Developer Settings.",
      choice("Enable action execution via MQTT", "on"),
      value("Username", name),
      value("Password", secret),
      value("Server", `${host}:${port}`),
      "Save. With MQTT, this generation no longer uses Shelly's cloud.",
    ],
  },
  rtl_433: {
    title: "rtl_433",
    about: "Weather stations and other radio sensors",
    icon: "water",
    way: "broker",
    rights: { publish: ["rtl_433/#"] },
    filter: "rtl_433/+/events",
    // Its options have no quotes.
    checkName: plainName,
    steps({ name, secret, host, port }) {
      const output = `mqtt://${host}:${port},user=${name},pass=${secret},retain=0,events=rtl_433/radio/events`;
      return [
        "Add these lines to rtl_433.conf, and restart rtl_433.",
        value("rtl_433.conf", lines(`output ${output}`, "report_meta time:unix:usec")),
        value("Or as a command", shellCommand("rtl_433", [], ["-M", "time:unix:usec", "-F", output])),
      ];
    },
  },
  "home-assistant": {
    title: "Home Assistant",
    about: "All its entities, by its InfluxDB integration",
    icon: "home",
    way: "http",
    rights: WRITE_ALL,
    steps: ({ secret, url, isEncrypted }) => [
      "Add these lines to configuration.yaml, and restart Home Assistant. It then repeats a write that fails.",
      value("configuration.yaml", lines("influxdb:", "  max_retries: 10")),
      isEncrypted && CERTIFICATE,
      "Open Settings, Devices & services, Add integration, InfluxDB, and choose InfluxDB v1.x.",
      value("URL", url),
      choice("Verify SSL certificate", isEncrypted ? "on" : "off"),
      value("Database", DATABASE),
      value("Username", "home-assistant"),
      value("Password", secret),
      isEncrypted && choice("SSL CA certificate", `upload ${CERTIFICATE_FILE}`),
    ],
  },
  "home-assistant-mqtt": {
    title: "Home Assistant by MQTT",
    about: "It uses this broker for its devices",
    icon: "home",
    way: "broker",
    rights: {},
    steps: ({ name, secret, host, port }) => [
      "Open Settings, Devices & services, Add integration, MQTT, and enter the broker by hand. If you have that " +
        "integration already, choose Reconfigure in its menu.",
      value("Broker", host),
      value("Port", port),
      value("Username", name),
      value("Password", secret),
      "Home Assistant then sees the devices of this broker. To store its other sensors too, add these lines and restart it.",
      value(
        "configuration.yaml",
        lines("mqtt_statestream:", "  base_topic: ha", "  include:", "    domains: [sensor, binary_sensor]"),
        "They send no units. The InfluxDB integration does.",
      ),
    ],
  },
  telegraf: {
    title: "Telegraf",
    about: "Computers, routers and inverters",
    icon: "computer",
    way: "http",
    rights: WRITE_ALL,
    steps: ({ secret, url, isEncrypted }) => [
      isEncrypted && CERTIFICATE,
      `${isEncrypted ? "Put the certificate into /etc/telegraf. " : ""}Save this file, and restart Telegraf.`,
      value(
        "/etc/telegraf/telegraf.d/raftberry.conf",
        lines(
          "[[outputs.influxdb_v2]]",
          `  urls = [${quoted(url)}]`,
          `  token = ${quoted(secret)}`,
          '  organization = "home"',
          `  bucket = ${quoted(DATABASE)}`,
          isEncrypted && `  tls_ca = ${quoted(`/etc/telegraf/${CERTIFICATE_FILE}`)}`,
        ),
      ),
    ],
  },
  "node-red": {
    title: "Node-RED",
    about: "Values from your flows",
    icon: "connect",
    way: "broker",
    rights: {},
    steps: ({ name, secret, host, port }) => [
      "Add an “mqtt out” node, and add a new server in it.",
      value("Server", host),
      value("Port", port),
      "In the tab Security:",
      value("Username", name),
      value("Password", secret),
      'The topic names the sensor. The payload {"temperature": 21.5} to the topic kitchen becomes its temperature.',
    ],
  },
  grafana: {
    title: "Grafana",
    about: "Reads the cluster for your panels",
    icon: "chart",
    way: "http",
    rights: { read: ["*"] },
    steps: ({ secret, url, isEncrypted, certificate }) => [
      "Open Connections, Data sources, Add new data source, and choose InfluxDB.",
      value("URL", url),
      choice("Product", "InfluxDB OSS 1.x, if the form asks for one"),
      choice("Query language", "InfluxQL"),
      isEncrypted && choice("With CA Cert", "on"),
      isEncrypted && value("CA Cert", certificate),
      value("Database", DATABASE),
      value("User", "grafana"),
      value("Password", secret),
      choice("HTTP Method", "POST"),
      "Press Save & test.",
    ],
  },
  mosquitto: {
    title: "My own Mosquitto",
    about: "Devices stay with the broker that you have",
    icon: "connect",
    way: "source",
  },
  wired: { title: "A wired probe", about: "DS18B20, BME280 and others, on a Pi", icon: "temperature" },
  program: {
    title: "My own program",
    about: "By HTTP, from a script",
    icon: "edit",
    way: "http",
    rights: WRITE_ALL,
    steps: ({ secret, url, isEncrypted, plainUrl }) => [
      isEncrypted && CERTIFICATE,
      "Send lines of InfluxDB's line protocol. This one stores the temperature of the sensor cellar.",
      value(
        "Command",
        shellCommand(
          "curl -sS",
          [`${url}/write`],
          [
            isEncrypted ? ["--cacert", CERTIFICATE_FILE] : [],
            ["-H", `Authorization: Bearer ${secret}`],
            ["--data-binary", "temperature,sensor=cellar value=12.5"],
          ].flat(),
        ),
      ),
      value("Token", secret),
      plainUrl && value("URL for boards without TLS", `${plainUrl}/write`),
    ],
  },
  board: {
    title: "My own MQTT device",
    about: "A board, or anything else with MQTT",
    icon: "gauge",
    way: "broker",
    rights: {},
    steps: ({ name, secret, host, port }) => [
      value("Host", host),
      value("Port", port),
      value("User", name),
      value("Password", secret),
      "Publish a number, or JSON with numbers. This message stores the temperature of the sensor shed.",
      value(
        "Command",
        shellCommand(
          "mosquitto_pub",
          [],
          ["-h", host, "-p", port, "-u", name, "-P", secret, "-t", "shed", "-m", '{"temperature": 12.5}'],
        ),
      ),
    ],
  },
  files: { title: "Files", about: "CSV, Excel, Home Assistant's database", icon: "window" },
};
