// Calls on tables that RocksDB's C interface does not have.
#include <rocksdb/db.h>
#include <rocksdb/table.h>

#include <cstdint>
#include <cstring>

#include "c_handles.h"

namespace rocksdb {
// From table/format.h, which is not installed.
uint32_t ComputeBuiltinChecksum(ChecksumType type, const char* data, size_t size);
}  // namespace rocksdb

extern "C" uint32_t rookery_block_checksum(const char* data, size_t size) {
  return rocksdb::ComputeBuiltinChecksum(rocksdb::kXXH3, data, size);
}

extern "C" char* rookery_replace_tables(rocksdb_t* db, rocksdb_column_family_handle_t* family,
                                        const char* const* paths, size_t count) {
  rocksdb::IngestExternalFileArg replacement;
  replacement.column_family = family->rep;
  replacement.external_files.assign(paths, paths + count);
  // A range without bounds is the whole column family.
  replacement.atomic_replace_range.emplace();
  replacement.options.snapshot_consistency = false;
  replacement.options.move_files = true;
  replacement.options.allow_blocking_flush = false;
  const rocksdb::Status status = db->rep->IngestExternalFiles({replacement});
  return status.ok() ? nullptr : strdup(status.ToString().c_str());
}
