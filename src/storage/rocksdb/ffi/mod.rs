//! Safe wrappers for the RocksDB calls that the `rocksdb` crate lacks, and their C++ glue.
//!
//! | file | job |
//! |---|---|
//! | `delete_pace` | makes RocksDB delete files in pieces |
//! | `flush_pace` | chooses the rate of flushes and compactions |
//! | `rate_limiter` | enforces that rate |
//! | `unwrapped` | disables automatic error recovery, the flush at close, and manual compactions |
//! | `tables` | iterates over chosen tables, compacts or replaces them, and computes block checksums |
//! | `exit` | ends the process without running RocksDB's static destructors |
//! | `c_handles.h` | the private structs of RocksDB's C interface that the glue looks into |
//!
//! No other module calls `librocksdb_sys`. `build.rs` compiles the C++ files.
//!
//! `Cargo.toml` pins RocksDB exactly, and `c_handles.h` refuses to compile against another version.
//! To upgrade, compare that header with the new `db/c.cc`, then change the version in both files.

pub mod delete_pace;
pub mod exit;
pub mod flush_pace;
mod rate_limiter;
pub mod tables;
pub mod unwrapped;
