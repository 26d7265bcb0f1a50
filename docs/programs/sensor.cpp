// Measures ten times a second, and keeps the readings in memory until the cluster has them.
//   RAFTBERRY_TOKEN=rbt1_… ./sensor [HOST:PORT]
#include <grpcpp/grpcpp.h>

#include <chrono>
#include <cstdlib>
#include <deque>
#include <fstream>
#include <iomanip>
#include <iostream>
#include <mutex>
#include <thread>

#include "raftberry/v1/reading.grpc.pb.h"

using namespace std::chrono_literals;
namespace pb = raftberry::v1;

constexpr size_t kQueueMax = 1'000'000;
constexpr int kBatchMax = 10'000;
constexpr char kServiceConfig[] = R"({
  "loadBalancingConfig": [{"round_robin": {}}],
  "healthCheckConfig": {"serviceName": "raftberry.v1.ReadingService"},
  "methodConfig": [{
    "name": [{"service": "raftberry.v1.ReadingService", "method": "Write"}],
    "waitForReady": true,
    "timeout": "5s",
    "retryPolicy": {
      "maxAttempts": 3, "initialBackoff": "0.2s", "maxBackoff": "1s", "backoffMultiplier": 2,
      "retryableStatusCodes": ["UNAVAILABLE", "CANCELLED"]
    }
  }]
})";

struct Reading {
  int64_t time_ns;
  double value;
};

std::deque<Reading> queue;
std::mutex queue_mutex;

[[noreturn]] void Fail(const std::string& message) {
  std::cerr << message << std::endl;
  std::quick_exit(1);
}

void Measure() {
  for (auto next = std::chrono::steady_clock::now();; next += 100ms) {
    std::this_thread::sleep_until(next);
    double value = 20 + drand48();  // read your sensor here
    Reading reading{std::chrono::system_clock::now().time_since_epoch() / 1ns, value};
    std::cout << reading.time_ns << ' ' << std::setprecision(17) << value << std::endl;
    std::lock_guard lock(queue_mutex);
    if (queue.size() < kQueueMax) queue.push_back(reading);
    else std::cerr << "the queue is full: a reading is lost\n";
  }
}

std::shared_ptr<grpc::Channel> Connect(const char* target, const char* token) {
  setenv("GRPC_DNS_RESOLVER", "native", 0);  // gRPC's own resolver finds no names in .local
  auto credentials = grpc::InsecureChannelCredentials();
  if (token && *token) {
    grpc::SslCredentialsOptions tls;
    if (!std::getline(std::ifstream("raftberry-ca.pem"), tls.pem_root_certs, '\0')) Fail("cannot read raftberry-ca.pem");
    credentials = grpc::CompositeChannelCredentials(grpc::SslCredentials(tls), grpc::AccessTokenCredentials(token));
  }
  grpc::ChannelArguments arguments;
  arguments.SetServiceConfigJSON(kServiceConfig);
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIME_MS, 15'000);  // notices a node that has lost its power
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, 5'000);
  arguments.SetInt(GRPC_ARG_MAX_RECONNECT_BACKOFF_MS, 5'000);
  arguments.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
  return grpc::CreateCustomChannel(target, credentials, arguments);
}

int main(int argc, char** argv) {
  const char* target = argc > 1 ? argv[1] : "raftberry-cluster.local:7440";
  auto client = pb::ReadingService::NewStub(Connect(target, std::getenv("RAFTBERRY_TOKEN")));
  std::thread(Measure).detach();

  pb::WriteRequest request;
  pb::Readings* batch = request.add_readings();
  batch->set_sensor("greenhouse");
  batch->set_metric("temperature");
  while (true) {
    std::this_thread::sleep_for(500ms);
    {
      std::lock_guard lock(queue_mutex);
      for (; !queue.empty() && batch->value_size() < kBatchMax; queue.pop_front()) {
        batch->add_time_unix_nano(queue.front().time_ns);
        batch->add_value(queue.front().value);
      }
    }
    if (batch->value().empty()) continue;
    // A reading with its own time counts once, however often it is sent.
    grpc::ClientContext context;
    pb::WriteResponse response;
    grpc::Status status = client->Write(&context, request, &response);
    switch (status.error_code()) {
      case grpc::OK:
        batch->clear_time_unix_nano();
        batch->clear_value();
        break;
      case grpc::INVALID_ARGUMENT:
      case grpc::FAILED_PRECONDITION:
      case grpc::PERMISSION_DENIED:
        Fail(status.error_message());
      default:
        std::cerr << "will retry: " << status.error_message() << '\n';
    }
  }
}
