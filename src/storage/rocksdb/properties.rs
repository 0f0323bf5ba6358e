//! Publishes RocksDB's write stalls, background errors and compaction backlog as metrics.
//!
//! The `sync_mark` thread polls them. The commit thread could not, because a write stall blocks it.

use super::database::{Database, families};
use ::rocksdb::AsColumnFamilyRef;
use std::sync::Weak;

/// Returns a function that updates a store's metrics, and passes the pending compaction bytes to
/// `pending`. It does nothing once the database is closed.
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

/// An integer property of a column family.
pub fn of_family(db: &Database, family: &impl AsColumnFamilyRef, property: &str) -> u64 {
    // Fails only for an unknown property name.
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
