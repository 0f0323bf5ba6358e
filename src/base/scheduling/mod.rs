//! Keeps a small request on the worker thread that received it.
//!
//! Waking a second worker costs more than such a request. Tokio's multi-threaded runtime wakes one
//! in these cases:
//!
//! | case | remedy |
//! |---|---|
//! | a task wakes itself, as when a reader queues a response for its writer | [`pipeline`] |
//! | one poll, or one `epoll_wait`, wakes two tasks | [`chained`] |
//! | each partition of a request wakes the same tasks | [`coalesce_wakeups`] |
//! | more than three tasks in a row each wake the next | none: that is enough work to share |
//!
//! This module only decides when wakers are called. Tokio polls every task, so panics, aborts,
//! `block_in_place` and the cooperative budget work as usual.

mod chain;
mod gate;
mod wakeups;

pub use chain::chained;
pub use gate::{Gated, pipeline};
pub use wakeups::{coalesce_wakeups, notify};
