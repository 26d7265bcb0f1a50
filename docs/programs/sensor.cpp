// Measures ten times a second, and keeps the readings in a file until the cluster has them.
//   RAFTBERRY_TOKEN=rbt1_… ./sensor [HOST:PORT]
#include <grpcpp/grpcpp.h>

#include <charconv>
#include <chrono>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <iomanip>
#include <iostream>
#include <mutex>
#include <sstream>
#include <thread>

#include "raftberry/v1/reading.grpc.pb.h"

using namespace std::chrono_literals;
namespace fs = std::filesystem;
namespace pb = raftberry::v1;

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

std::mutex waiting_mutex;  // guards waiting.txt

[[noreturn]] void Fail(const std::string& message) {
  std::cerr << message << std::endl;
  std::quick_exit(1);
}

void Measure() {
  for (auto next = std::chrono::steady_clock::now();; next += 100ms) {
    std::this_thread::sleep_until(next);
    double value = 20 + drand48();  // read your sensor here
    std::ostringstream line;
    line << std::chrono::system_clock::now().time_since_epoch() / 1ns << ' ' << std::setprecision(17) << value;
    std::cout << line.str() << std::endl;
    std::lock_guard lock(waiting_mutex);
    std::ofstream file("waiting.txt", std::ios::app);
    // A line that a power cut has torn lacks the semicolon.
    if (!(file << '\n' << line.str() << ';' << std::flush)) Fail("cannot write waiting.txt");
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

// A reading with its own time counts once, however often it is sent.
void Send(pb::ReadingService::Stub& client, pb::Readings& batch) {
  batch.set_sensor("greenhouse");
  batch.set_metric("temperature");
  pb::WriteRequest request;
  *request.add_readings() = batch;
  while (!batch.value().empty()) {
    grpc::ClientContext context;
    pb::WriteResponse response;
    grpc::Status status = client.Write(&context, request, &response);
    switch (status.error_code()) {
      case grpc::OK:
        batch.Clear();
        break;
      case grpc::INVALID_ARGUMENT:
      case grpc::FAILED_PRECONDITION:
      case grpc::PERMISSION_DENIED:
        Fail(status.error_message());
      default:
        std::cerr << "will retry: " << status.error_message() << '\n';
        std::this_thread::sleep_for(500ms);
    }
  }
}

void Deliver(pb::ReadingService::Stub& client) {
  std::ifstream file("sending.txt");
  pb::Readings batch;
  for (std::string line; std::getline(file, line);) {
    int64_t time_ns;
    std::string text;
    double value;
    // Unlike >>, from_chars reads nan and inf.
    if (std::istringstream(line) >> time_ns >> text && text.back() == ';' &&
        std::from_chars(&text.front(), &text.back(), value).ec == std::errc()) {
      batch.add_time_unix_nano(time_ns);
      batch.add_value(value);
    }
    if (batch.value_size() == kBatchMax) Send(client, batch);
  }
  if (!file.eof()) Fail("cannot read sending.txt");
  Send(client, batch);
  fs::remove("sending.txt");
}

int main(int argc, char** argv) {
  const char* target = argc > 1 ? argv[1] : "raftberry-cluster.local:7440";
  auto client = pb::ReadingService::NewStub(Connect(target, std::getenv("RAFTBERRY_TOKEN")));
  std::thread(Measure).detach();
  while (true) {
    std::this_thread::sleep_for(500ms);
    if (!fs::exists("sending.txt") && fs::exists("waiting.txt")) {
      std::lock_guard lock(waiting_mutex);
      fs::rename("waiting.txt", "sending.txt");
    }
    if (fs::exists("sending.txt")) Deliver(*client);
  }
}
