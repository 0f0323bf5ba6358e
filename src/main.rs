//! The `rookery` binary: everything it does is in the library.

fn main() {
    rookery::cli::run_and_exit()
}
