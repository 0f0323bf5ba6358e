// The one call of RocksDB's rate limiter that its C interface does not have.
#include <cstdint>

#include "c_handles.h"

extern "C" void rookery_ratelimiter_set_bytes_per_second(rocksdb_ratelimiter_t* limiter, int64_t bytes) {
  limiter->rep->SetBytesPerSecond(bytes);
}
