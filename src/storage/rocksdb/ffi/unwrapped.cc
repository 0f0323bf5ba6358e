// After a full disk RocksDB goes on by itself, with a flush, whatever its options say. Only a listener can keep it from that.
#include <rocksdb/listener.h>

#include <memory>

#include "c_handles.h"

namespace {

class NoRecovery : public rocksdb::EventListener {
  void OnErrorRecoveryBegin(rocksdb::BackgroundErrorReason, rocksdb::Status, bool* recovers) override { *recovers = false; }
};

}  // namespace

extern "C" void rookery_options_never_resume(rocksdb_options_t* options) {
  options->rep.max_bgerror_resume_count = 0;
  options->rep.listeners.push_back(std::make_shared<NoRecovery>());
}
