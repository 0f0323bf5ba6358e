// The layout of handles that RocksDB's C interface keeps private, in its db/c.cc.
#pragma once

#include <rocksdb/c.h>
#include <rocksdb/db.h>
#include <rocksdb/options.h>
#include <rocksdb/version.h>

// A changed layout would still compile and link, and would corrupt memory at run time.
static_assert(ROCKSDB_MAJOR == 11 && ROCKSDB_MINOR == 8 && ROCKSDB_PATCH == 1,
              "compare these structs with db/c.cc of the new RocksDB, then update this version");

struct rocksdb_t {
  rocksdb::DB* rep;
};

struct rocksdb_column_family_handle_t {
  rocksdb::ColumnFamilyHandle* rep;
  bool immortal;
};

struct rocksdb_options_t {
  rocksdb::Options rep;
};
