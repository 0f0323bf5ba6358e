//! Lets executables find a shared RocksDB. Cargo applies link arguments only to the package that
//! prints them, so each crate that depends on `rookery-storage` links to this file.

use std::env;

pub fn main() {
    println!("cargo:rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo:rerun-if-env-changed=ROCKSDB_STATIC");
    // A shared RocksDB from `scripts/rocksdb` is outside the loader's path, with its own libstdc++.
    if let (Ok(libraries), None) = (env::var("ROCKSDB_LIB_DIR"), env::var_os("ROCKSDB_STATIC")) {
        println!("cargo:rustc-link-arg=-Wl,-rpath,{libraries}");
    }
}
