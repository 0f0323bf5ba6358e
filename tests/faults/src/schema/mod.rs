//! The schema workload: one [`client`] for each node registers and deletes schemas through it, and
//! reads those of all clients through random nodes.
//!
//! The clients are threads of the harness. They record [`Event`]s, which [`Ledger`] indexes for the
//! checkers, and [`coverage`] decides if the run tested enough.
//!
//! The checkers rely on these rules:
//!
//! 1. Each [`Number`] stands for a different schema, which is registered in one subject only.
//! 2. A request that fails, with whatever error, may take effect at any later time.
//! 3. Registrations are repeated only in the shared subjects, which have no deletions.
//! 4. A permanent deletion frees its version number. So a client leaves its own subject after a
//!    failed request, which could otherwise delete a later version.
//!
//! The workload has only Avro, without references or contexts.

pub mod client;
pub mod coverage;
mod event;
mod ledger;

pub use event::{Event, Number, Registered};
pub use ledger::Ledger;
