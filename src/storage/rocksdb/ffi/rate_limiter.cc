// RocksDB's C interface cannot install another rate limiter. This one calls `rate_limiter.rs`.
#include <rocksdb/rate_limiter.h>

#include <cstdint>
#include <memory>

#include "c_handles.h"

namespace {

using rocksdb::Env;

struct Callbacks {
  const void* limiter;
  void (*request)(const void*, int64_t, bool);
  int64_t (*rate)(const void*);
  void (*release)(const void*);
};

class ForwardingLimiter : public rocksdb::RateLimiter {
 public:
  ForwardingLimiter(Callbacks calls, int64_t periods_per_second) : calls_(calls), periods_per_second_(periods_per_second) {}
  ~ForwardingLimiter() override { calls_.release(calls_.limiter); }

  using RateLimiter::Request;
  void Request(const int64_t bytes, const Env::IOPriority priority) override {
    calls_.request(calls_.limiter, bytes, priority >= Env::IO_HIGH);
  }
  int64_t GetBytesPerSecond() const override { return calls_.rate(calls_.limiter); }
  int64_t GetSingleBurstBytes() const override { return GetBytesPerSecond() / periods_per_second_; }

  // A database never calls these.
  void SetBytesPerSecond(int64_t) override {}
  int64_t GetTotalBytesThrough(const Env::IOPriority) const override { return 0; }
  int64_t GetTotalRequests(const Env::IOPriority) const override { return 0; }

 private:
  const Callbacks calls_;
  const int64_t periods_per_second_;
};

}  // namespace

extern "C" void rookery_options_limit_rate(rocksdb_options_t* options, const void* limiter, int64_t periods_per_second,
                                           void (*request)(const void*, int64_t, bool), int64_t (*rate)(const void*),
                                           void (*release)(const void*)) {
  options->rep.rate_limiter = std::make_shared<ForwardingLimiter>(Callbacks{limiter, request, rate, release}, periods_per_second);
}
