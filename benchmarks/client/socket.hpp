// A TCP connection in the loop, with or without TLS. It is opened when something is to be sent, and again after it broke.
#pragma once

#include <netinet/in.h>
#include <openssl/ssl.h>

#include <memory>
#include <string>
#include <string_view>

#include "loop.hpp"

namespace bench {

struct Address {
  std::string text;
  sockaddr_in socket{};
  bool has_tls = false;
  // The value of the header Authorization. Empty: none.
  std::string authorization{};

  // HOST:PORT or tls://[TOKEN@]HOST:PORT, with a host of four numbers.
  static Address parse(const std::string& text);
};

class Stream : public Source {
 public:
  Stream(Loop& loop, Address address) : loop_(loop), address_(std::move(address)) {}
  ~Stream() override;
  Stream(const Stream&) = delete;

  bool is_open() const { return fd_ >= 0; }
  const Address& address() const { return address_; }
  void on_events(std::uint32_t events) override;
  void flush() override;
  // Ends the connection; what waits for it fails with reason.
  void break_off(const std::string& reason);

 protected:
  // Connects if need be, and sends at the end of this turn of the loop.
  void touch();
  virtual void on_open() {}
  // The protocols that TLS offers (ALPN), each after its length.
  virtual std::string_view protocols() const { return {}; }
  virtual void on_input(std::string_view input) = 0;
  // Appends what is to be sent.
  virtual void gather_output(std::string& output) = 0;
  virtual void on_broken(const std::string& reason) = 0;

  Loop& loop_;

 private:
  void open();
  void dial();
  void end_handshake();
  void want_output(bool wanted);
  void begin_tls();
  void decrypt(std::string_view records);
  void gather_records();

  Address address_;
  int fd_ = -1;
  // It reads from memory and writes to memory, so the socket is used as without TLS.
  std::unique_ptr<SSL, decltype(&SSL_free)> tls_{nullptr, SSL_free};
  std::string plain_;
  bool is_connected_ = false;
  bool is_dirty_ = false;
  bool wants_output_ = false;
  std::string output_;
  std::size_t output_at_ = 0;
};

}  // namespace bench
