//! What every other crate of the broker uses: settings, logs, metrics and limits.
//!
//! | module | job |
//! |---|---|
//! | [`config`], [`telemetry`] | node settings; logs and metrics |
//! | [`memory`], [`state_budget`] | memory limits for buffers, and for groups and producers |
//! | [`buffer`] | reused memory for record batches |
//! | [`quota`] | client quotas: byte rates, request time, mutations, connections |
//! | [`fairness`] | each client's share of threads, connections and memory |
//! | [`backoff`], [`throttle`] | the delays between retries; the byte rate of background work |
//! | [`principal`] | the identity on whose behalf a request runs |
//! | [`scheduling`] | keeps a small request on the worker thread that received it |
//! | [`outgoing`] | frames that wait for a vectored write |
//! | [`findings`], [`stalls`] | what needs an operator: states, and work that keeps failing |
//! | [`secret`] | passwords and keys, which never print |
//! | [`clock`] | the wall clock, which simulations can set |
//! | [`clock_guard`] | whether a node may delete data by its wall clock |
//! | [`text`], [`encoding`] | escapes text from clients for terminals and logs; decodes text files |
//! | [`untrusted_json`] | free-form JSON from the network, to a bounded depth |
//! | [`varint`] | variable-length integers of stored formats |
//! | [`mod@mutation`] | mutations that the tests must catch |

pub mod backoff;
pub mod buffer;
pub mod clock;
pub mod clock_guard;
pub mod config;
pub mod encoding;
pub mod fairness;
pub mod findings;
pub mod memory;
pub mod mutation;
pub mod outgoing;
pub mod principal;
pub mod quota;
pub mod scheduling;
pub mod secret;
pub mod stalls;
pub mod state_budget;
pub mod telemetry;
pub mod text;
pub mod throttle;
pub mod untrusted_json;
pub mod varint;

/// The header that delays a queue's record until a time, in decimal Unix milliseconds.
pub const DELIVER_AT_HEADER: &str = "rookery.deliver.at";
