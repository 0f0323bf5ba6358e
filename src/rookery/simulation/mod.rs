//! Whole clusters in one thread, on virtual time, from a seed.
//!
//! | file | what |
//! |---|---|
//! | `process` | one node: the server's metadata and broker roles, with handlers and coordinators |
//! | `network` | replaces the peer sockets: order, delay, loss, partitions, broken connections |
//! | `cluster` | three machines with disks, the faults, the clients and the checks |
//! | `mutations` | checks that each mutation in `mutations.tsv` breaks an invariant |
//!
//! Production code runs. The simulation replaces the monotonic clock (a paused runtime per process,
//! advanced by the millisecond), the network, the disks and the randomness. The wall clock of the
//! brokers and coordinators is simulated too.
//!
//! The same seed gives the same run. To keep it so, broker code measures time with
//! `tokio::time::Instant` and does disk work through `storage::blocking`, which runs inline here.

mod cluster;
mod mutations;
mod network;
mod process;
