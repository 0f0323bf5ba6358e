//! What RocksDB says of itself, for metrics: whether it takes writes, and how far it is behind with its own work.
//!
//! The thread that keeps a store's mark asks, once in its interval. The one that commits could not tell: it stands still when there is something to tell.

use super::database::{Database, families};
use ::rocksdb::AsColumnFamilyRef;
use std::sync::Weak;

/// Tells how the database of a store is, each time it is called; nothing once that is closed. `pending` hears how many bytes compactions have to do.
pub fn teller(
    store: &'static str,
    db: Weak<Database>,
    pending: impl Fn(u64) + Send + 'static,
) -> impl Fn() + Send + 'static {
    move || {
        if let Some(db) = db.upgrade() {
            pending(tell(store, &db));
        }
    }
}

/// A number that RocksDB keeps of a column family.
pub fn of_family(db: &Database, family: &impl AsColumnFamilyRef, property: &str) -> u64 {
    // Nothing but an unknown name is an error.
    db.property_int_value_cf(family, property).ok().flatten().unwrap_or(0)
}

fn tell(store: &'static str, db: &Database) -> u64 {
    let number = |property: &str| db.property_int_value(property).ok().flatten().unwrap_or(0) as f64;
    metrics::gauge!("rookery_storage_writes_stopped", "store" => store).set(number("rocksdb.is-write-stopped"));
    metrics::gauge!("rookery_storage_delayed_write_bytes_per_second", "store" => store)
        .set(number("rocksdb.actual-delayed-write-rate"));
    metrics::gauge!("rookery_storage_background_errors", "store" => store).set(number("rocksdb.background-errors"));
    let pending = families(db).map(|family| of_family(db, &family, "rocksdb.estimate-pending-compaction-bytes")).sum();
    metrics::gauge!("rookery_storage_pending_compaction_bytes", "store" => store).set(pending as f64);
    pending
}
