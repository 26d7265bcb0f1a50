#include "socket.hpp"

#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>
#include <deque>
#include <stdexcept>
#include <system_error>

namespace bench {

Address Address::parse(const std::string& whole) {
  const std::string scheme = "tls://";
  Address address{.text = whole, .has_tls = whole.starts_with(scheme)};
  auto& text = address.text;
  if (address.has_tls) text.erase(0, scheme.size());
  if (const auto at = text.rfind('@'); at != std::string::npos) {
    address.authorization = "Bearer " + text.substr(0, at);
    text.erase(0, at + 1);
  }
  const auto colon = text.rfind(':');
  address.socket.sin_family = AF_INET;
  if (colon == std::string::npos || inet_pton(AF_INET, text.substr(0, colon).c_str(), &address.socket.sin_addr) != 1)
    throw std::invalid_argument("not HOST:PORT: " + text);
  address.socket.sin_port = htons(static_cast<std::uint16_t>(std::stoi(text.substr(colon + 1))));
  return address;
}

// A TLS handshake takes this one thread several milliseconds. With a thousand at once, the last would run into a
// server's limit for the time of a handshake. So only the first streams of this queue connect.
static std::deque<Stream*> handshakes;
constexpr std::size_t HANDSHAKES_AT_ONCE = 64;

Stream::~Stream() {
  if (fd_ >= 0) {
    end_handshake();
    loop_.remove(fd_, this);
    close(fd_);
  }
}

void Stream::touch() {
  if (fd_ < 0) open();
  if (!is_dirty_) {
    is_dirty_ = true;
    loop_.flush_later(this);
  }
}

void Stream::open() {
  fd_ = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
  if (fd_ < 0) throw std::system_error(errno, std::generic_category(), "socket");
  const int on = 1;
  setsockopt(fd_, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  is_connected_ = false;
  output_.clear();
  output_at_ = 0;
  if (address_.has_tls) {
    begin_tls();
    handshakes.push_back(this);
  }
  if (!address_.has_tls || handshakes.size() <= HANDSHAKES_AT_ONCE) dial();
  on_open();
}

void Stream::dial() {
  // A refusal shows as an event, like every other end.
  const int result = connect(fd_, reinterpret_cast<const sockaddr*>(&address_.socket), sizeof address_.socket);
  if (result != 0 && errno != EINPROGRESS && errno != ECONNREFUSED)
    throw std::system_error(errno, std::generic_category(), "connect to " + address_.text);
  loop_.add(fd_, EPOLLIN | EPOLLOUT, this);
  wants_output_ = true;
}

void Stream::end_handshake() {
  const auto found = std::ranges::find(handshakes, this);
  if (found == handshakes.end()) return;
  const bool had_dialed = static_cast<std::size_t>(found - handshakes.begin()) < HANDSHAKES_AT_ONCE;
  handshakes.erase(found);
  if (had_dialed && handshakes.size() >= HANDSHAKES_AT_ONCE) handshakes[HANDSHAKES_AT_ONCE - 1]->dial();
}

void Stream::begin_tls() {
  // Certificates are not checked: the benchmark has started the server, whose work is the same either way.
  static SSL_CTX* const context = SSL_CTX_new(TLS_client_method());
  tls_.reset(SSL_new(context));
  SSL_set_bio(tls_.get(), BIO_new(BIO_s_mem()), BIO_new(BIO_s_mem()));
  if (const auto offer = protocols(); !offer.empty())
    SSL_set_alpn_protos(tls_.get(), reinterpret_cast<const unsigned char*>(offer.data()), static_cast<unsigned>(offer.size()));
  SSL_connect(tls_.get());
}

// Reading also advances the handshake.
void Stream::decrypt(std::string_view records) {
  BIO_write(SSL_get_rbio(tls_.get()), records.data(), static_cast<int>(records.size()));
  static std::array<char, SSL3_RT_MAX_PLAIN_LENGTH> buffer;
  while (fd_ >= 0) {
    ERR_clear_error();
    const int got = SSL_read(tls_.get(), buffer.data(), buffer.size());
    if (SSL_is_init_finished(tls_.get())) end_handshake();
    if (got <= 0) {
      if (SSL_get_error(tls_.get(), got) == SSL_ERROR_WANT_READ) return;
      const char* reason = ERR_reason_error_string(ERR_get_error());
      return break_off(reason ? reason : "connection closed");
    }
    on_input({buffer.data(), static_cast<std::size_t>(got)});
  }
}

void Stream::gather_records() {
  if (SSL_is_init_finished(tls_.get())) {
    plain_.clear();
    gather_output(plain_);
    if (!plain_.empty() && SSL_write(tls_.get(), plain_.data(), static_cast<int>(plain_.size())) <= 0)
      throw std::runtime_error("TLS cannot write to " + address_.text);
  }
  BIO* const records = SSL_get_wbio(tls_.get());
  output_.resize(BIO_ctrl_pending(records));
  BIO_read(records, output_.data(), static_cast<int>(output_.size()));
}

void Stream::break_off(const std::string& reason) {
  if (fd_ < 0) return;
  end_handshake();
  loop_.remove(fd_, this);
  close(fd_);
  fd_ = -1;
  is_dirty_ = false;
  on_broken(address_.text + ": " + reason);
}

void Stream::want_output(bool wanted) {
  if (wanted == wants_output_) return;
  wants_output_ = wanted;
  loop_.change(fd_, wanted ? EPOLLIN | EPOLLOUT : EPOLLIN, this);
}

void Stream::flush() {
  is_dirty_ = false;
  if (fd_ < 0 || !is_connected_) return;
  while (true) {
    if (output_at_ == output_.size()) {
      output_.clear();
      output_at_ = 0;
      tls_ ? gather_records() : gather_output(output_);
      if (output_.empty()) return want_output(false);
    }
    const auto sent = send(fd_, output_.data() + output_at_, output_.size() - output_at_, MSG_NOSIGNAL);
    if (sent < 0) {
      if (errno == EAGAIN) return want_output(true);
      return break_off(std::strerror(errno));
    }
    output_at_ += static_cast<std::size_t>(sent);
  }
}

void Stream::on_events(std::uint32_t events) {
  if (!is_connected_) {
    int error = 0;
    socklen_t size = sizeof error;
    getsockopt(fd_, SOL_SOCKET, SO_ERROR, &error, &size);
    if (error != 0) return break_off(std::strerror(error));
    if (!(events & EPOLLOUT)) return;
    is_connected_ = true;
  }
  if (events & (EPOLLIN | EPOLLHUP | EPOLLERR)) {
    static std::array<char, 1 << 18> buffer;
    const auto got = recv(fd_, buffer.data(), buffer.size(), 0);
    if (got == 0) return break_off("connection closed");
    if (got < 0 && errno != EAGAIN) return break_off(std::strerror(errno));
    if (got > 0) {
      const std::string_view input{buffer.data(), static_cast<std::size_t>(got)};
      tls_ ? decrypt(input) : on_input(input);
    }
    if (fd_ < 0) return;
  }
  touch();
}

}  // namespace bench
