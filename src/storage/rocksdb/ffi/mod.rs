//! Safe wrappers for the RocksDB calls that the `rocksdb` crate lacks, and their C++ glue.
//!
//! | file | job |
//! |---|---|
//! | `delete_pace` | makes RocksDB delete files in pieces |
//! | `flush_pace` | adjusts the rate limiter of flushes and compactions |
//! | `unwrapped` | disables automatic error recovery, the flush at close, and manual compactions |
//! | `tables` | iterates over chosen tables, and compacts them |
//! | `exit` | ends the process without running RocksDB's static destructors |

pub mod delete_pace;
pub mod exit;
pub mod flush_pace;
pub mod tables;
pub mod unwrapped;
