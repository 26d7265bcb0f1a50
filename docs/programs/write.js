// Measures ten times a second, and keeps the readings in memory until the cluster has them.
//   RAFTBERRY_TOKEN=rbt1_… node write.js [HOST:PORT | ipv4:ADDRESS:PORT,ADDRESS:PORT]
const fs = require("node:fs");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

const QUEUE_MAX = 1_000_000;
const BATCH_MAX = 10_000;
const PERMANENT = [grpc.status.INVALID_ARGUMENT, grpc.status.FAILED_PRECONDITION, grpc.status.PERMISSION_DENIED];
const SERVICE_CONFIG = {
  loadBalancingConfig: [{ round_robin: {} }],
  healthCheckConfig: { serviceName: "raftberry.v1.ReadingService" }, // grpc-js 1.14 ignores it, and retries
  methodConfig: [{
    name: [{ service: "raftberry.v1.ReadingService", method: "Write" }],
    timeout: "5s",
    retryPolicy: {
      maxAttempts: 3, initialBackoff: "0.2s", maxBackoff: "1s", backoffMultiplier: 2,
      retryableStatusCodes: ["UNAVAILABLE", "CANCELLED"],
    },
  }],
};

const protos = loader.loadSync("raftberry/v1/reading.proto", { includeDirs: ["proto"] });
const { ReadingService } = grpc.loadPackageDefinition(protos).raftberry.v1;
const token = process.env.RAFTBERRY_TOKEN;
const client = new ReadingService(
  process.argv[2] ?? "raftberry-cluster.local:7440",
  token ? grpc.credentials.createSsl(fs.readFileSync("raftberry-ca.pem")) : grpc.credentials.createInsecure(),
  {
    "grpc.ssl_target_name_override": "raftberry.internal", // the name in the certificate of every node
    "grpc.service_config": JSON.stringify(SERVICE_CONFIG),
    "grpc.service_config_disable_resolution": 1,
    "grpc.keepalive_time_ms": 15_000, // notices a node that has lost its power
    "grpc.keepalive_timeout_ms": 5_000,
    "grpc.max_reconnect_backoff_ms": 5_000,
    "grpc.enable_http_proxy": 0,
  },
);
// Without waitForReady, a call that gets no connection says why.
const metadata = new grpc.Metadata();
if (token) metadata.set("authorization", `Bearer ${token}`);

const queue = [];

function measure() {
  // A number cannot hold nanoseconds, so the time is a string.
  const reading = { time: `${Date.now()}000000`, value: 60 + Math.random() }; // read your sensor here
  console.log(reading.time, reading.value);
  if (queue.length < QUEUE_MAX) queue.push(reading);
  else console.error("the queue is full: a reading is lost");
}

// A reading with its own time counts once, however often it is sent.
function send() {
  const batch = queue.slice(0, BATCH_MAX);
  if (!batch.length) return setTimeout(send, 500);
  const columns = { timeUnixNano: batch.map((one) => one.time), value: batch.map((one) => one.value) };
  client.Write({ readings: [{ sensor: "greenhouse", metric: "humidity", ...columns }] }, metadata, (error) => {
    if (!error) queue.splice(0, batch.length);
    else if (PERMANENT.includes(error.code)) throw error;
    else console.error(`will retry: ${error.message}`);
    setTimeout(send, 500);
  });
}

setInterval(measure, 100);
send();
