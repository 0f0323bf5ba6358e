// What RocksDB knows of the garbage in a column family, and how it is told to collect it: its C interface has neither.
#include <rocksdb/c.h>
#include <rocksdb/db.h>
#include <rocksdb/listener.h>
#include <rocksdb/metadata.h>

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>

// As RocksDB's db/c.cc defines them.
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

namespace {

// Relocations that are under way.
std::atomic<int> relocating{0};

// One that fails over a blob file has changed nothing. RocksDB tells which file it was by words alone.
class RelocationMayFail : public rocksdb::EventListener {
  void OnBackgroundError(rocksdb::BackgroundErrorReason reason, rocksdb::Status* error) override {
    const std::string text = error->ToString();
    const auto says = [&](const char* word) { return text.find(word) != std::string::npos; };
    const bool of_blob_file = (says("blob") || says("Blob") || says("Column family ID mismatch")) && !says(".sst");
    if (relocating > 0 && reason == rocksdb::BackgroundErrorReason::kCompaction && of_blob_file) *error = rocksdb::Status::OK();
  }
};

}  // namespace

extern "C" void rookery_options_let_relocation_fail(rocksdb_options_t* options) {
  options->rep.listeners.push_back(std::make_shared<RelocationMayFail>());
}

// Also if a table cannot say.
extern "C" bool rookery_has_range_deletions(rocksdb_t* db, rocksdb_column_family_handle_t* family) {
  rocksdb::TablePropertiesCollection tables;
  if (!db->rep->GetPropertiesOfAllTables(family->rep, &tables).ok()) return true;
  for (const auto& [name, table] : tables) {
    if (table->num_range_deletions > 0) return true;
  }
  return false;
}

// The oldest first.
extern "C" void rookery_each_blob_file(rocksdb_t* db, rocksdb_column_family_handle_t* family, void* files,
                                       void (*add)(void* files, uint64_t number, uint64_t bytes, uint64_t garbage)) {
  rocksdb::ColumnFamilyMetaData found;
  db->rep->GetColumnFamilyMetaData(family->rep, &found);
  for (const auto& file : found.blob_files) add(files, file.blob_file_number, file.total_blob_bytes, file.garbage_blob_bytes);
}

// Whether it was done; if not, `why` says why, cut to `why_bytes` with its final zero.
extern "C" bool rookery_relocate(rocksdb_t* db, rocksdb_column_family_handle_t* family, double oldest, char* why, size_t why_bytes) {
  rocksdb::CompactRangeOptions options;
  options.blob_garbage_collection_policy = rocksdb::BlobGarbageCollectionPolicy::kForce;
  options.blob_garbage_collection_age_cutoff = oldest;
  options.bottommost_level_compaction = rocksdb::BottommostLevelCompaction::kForceOptimized;
  ++relocating;
  const rocksdb::Status status = db->rep->CompactRange(options, family->rep, nullptr, nullptr);
  --relocating;
  why[status.ToString().copy(why, why_bytes - 1)] = '\0';
  return status.ok() || status.IsManualCompactionPaused();
}
