//! Compiles the C++ calls that RocksDB's C interface lacks (`src/storage/rocksdb/ffi/*.cc`).

use std::env;

fn main() {
    let sources = ["delete_pace", "flush_pace", "unwrapped"].map(|name| format!("src/storage/rocksdb/ffi/{name}.cc"));
    sources.iter().for_each(|source| println!("cargo:rerun-if-changed={source}"));
    println!("cargo:rerun-if-changed=src/storage/rocksdb/ffi/c_handles.h");
    println!("cargo:rerun-if-env-changed=ROCKSDB_INCLUDE_DIR");
    if env::var_os("CARGO_FEATURE_ROCKSDB").is_none() {
        return;
    }
    println!("cargo:rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo:rerun-if-env-changed=ROCKSDB_STATIC");
    // A shared RocksDB from `scripts/rocksdb` is outside the loader's path, with its own libstdc++.
    if let (Ok(libraries), None) = (env::var("ROCKSDB_LIB_DIR"), env::var_os("ROCKSDB_STATIC")) {
        println!("cargo:rustc-link-arg=-Wl,-rpath,{libraries}");
    }
    // Where `make setup` has built RocksDB, or else where cargo has.
    let built = env::var("ROCKSDB_INCLUDE_DIR");
    let headers = built.unwrap_or_else(|_| {
        let source = env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR").expect("librocksdb-sys says where it is");
        format!("{source}/rocksdb/include")
    });
    // Without RTTI, a subclass links to a RocksDB that was built with or without it.
    cc::Build::new().cpp(true).std("c++20").flag("-fno-rtti").files(sources).include(headers).compile("rocksdb_gaps");
}
