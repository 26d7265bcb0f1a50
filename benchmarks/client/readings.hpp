// The readings that every system is given: times a second apart, values as real sensors gave them.
// Invariant: what a reading is follows from its series and number, so what is read back can be compared.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace bench {

// Only begin_now changes these.
inline std::int64_t first_time_ns = 1'750'000'000'000'000'000;
inline std::int64_t step_ns = 1'000'000'000;

// Dates the readings as a live sensor does: from now on, its period apart. Without a period they are a millisecond
// apart, which no writer that waits overtakes.
void begin_now(std::int64_t every_ms);

inline std::int64_t time_of(std::uint64_t number) { return first_time_ns + static_cast<std::int64_t>(number) * step_ns; }

// All values of the files in a directory, one file behind the other.
class Values {
 public:
  explicit Values(const std::string& folder);
  double of(std::uint64_t series, std::uint64_t number) const { return values_[(series * 997 + number) % size_]; }
  // count values from number on, as they lie in memory.
  const double* from(std::uint64_t series, std::uint64_t number, std::size_t count) const;

 private:
  std::vector<double> values_;
  std::uint64_t size_ = 0;
};

// Consecutive readings of one series.
struct Run {
  std::uint64_t series;
  std::uint64_t first;
  std::uint64_t count;
};

std::string series_name(std::uint64_t series);
// The metric in this place of a sensor's message.
const std::string& metric_name(std::uint64_t place);

// A reading that was read back is that which was written.
class Expectation {
 public:
  Expectation(const Values& values, std::uint64_t series, std::uint64_t first) : values_(values), series_(series), next_(first) {}
  // Readings come in order of time.
  void see(std::int64_t time_ns, double value);
  std::uint64_t next() const { return next_; }

 private:
  const Values& values_;
  std::uint64_t series_;
  std::uint64_t next_;
};

}  // namespace bench
