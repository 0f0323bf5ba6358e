// RocksDB can delete files in pieces, but its C interface cannot set their size.
#include <rocksdb/sst_file_manager.h>

#include <cstdint>

#include "c_handles.h"

extern "C" void rookery_options_delete_in_pieces(rocksdb_options_t* options, uint64_t piece_bytes, int64_t bytes_per_second,
                                                 double deleted_per_live) {
  options->rep.sst_file_manager.reset(rocksdb::NewSstFileManager(options->rep.env, nullptr, "", bytes_per_second, true, nullptr,
                                                                 deleted_per_live, piece_bytes));
}
