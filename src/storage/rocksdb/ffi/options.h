#pragma once

#include <rocksdb/c.h>
#include <rocksdb/options.h>

// As RocksDB's db/c.cc defines it.
struct rocksdb_options_t {
  rocksdb::Options rep;
};
