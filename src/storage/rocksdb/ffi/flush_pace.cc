// The one call of RocksDB's rate limiter that its C interface does not have.
#include <rocksdb/c.h>
#include <rocksdb/rate_limiter.h>

#include <cstdint>
#include <memory>

// As RocksDB's db/c.cc defines it.
struct rocksdb_ratelimiter_t {
  std::shared_ptr<rocksdb::RateLimiter> rep;
};

extern "C" void rookery_ratelimiter_set_bytes_per_second(rocksdb_ratelimiter_t* limiter, int64_t bytes) {
  limiter->rep->SetBytesPerSecond(bytes);
}
