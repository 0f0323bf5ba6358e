//! Rebuilds an optimized binary when the console gains a file. A debug build embeds none.

mod rpath;

fn main() {
    rpath::main();
    if std::env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_none() {
        println!("cargo:rerun-if-changed=console/assets");
    }
}
