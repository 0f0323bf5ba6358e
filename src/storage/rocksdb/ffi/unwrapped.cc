// After a full disk, RocksDB resumes with a flush regardless of its options. Only a listener can
// prevent that.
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
