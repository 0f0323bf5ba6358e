//! Publishes RocksDB's write stalls, background errors and compaction backlog as metrics.
//!
//! The `sync_mark` thread polls them. The commit thread could not, because a write stall blocks it.

use super::database::{Database, families};
use crate::shared_gauge::SharedGauge;
use ::rocksdb::AsColumnFamilyRef;
use std::sync::Weak;

/// Returns a function that updates a store's metrics, and passes the pending compaction bytes to
/// `pending`. It does nothing once the database is closed.
pub fn reporter(
    store: &'static str,
    db: Weak<Database>,
    pending: impl Fn(u64) + Send + 'static,
) -> impl Fn() + Send + 'static {
    let worst = |key, gauge| SharedGauge::new(&format!("{store} {key}"), gauge, f64::max);
    let sum = |key, gauge| SharedGauge::sum(&format!("{store} {key}"), gauge);
    let gauges = [
        worst("stopped", metrics::gauge!("rookery_storage_writes_stopped", "store" => store)),
        worst("delayed", metrics::gauge!("rookery_storage_delayed_write_bytes_per_second", "store" => store)),
        sum("errors", metrics::gauge!("rookery_storage_background_errors", "store" => store)),
        sum("pending", metrics::gauge!("rookery_storage_pending_compaction_bytes", "store" => store)),
    ];
    move || {
        if let Some(db) = db.upgrade() {
            pending(report(&gauges, &db));
        }
    }
}

/// An integer property of a column family.
pub fn of_family(db: &Database, family: &impl AsColumnFamilyRef, property: &str) -> u64 {
    // Fails only for an unknown property name.
    db.property_int_value_cf(family, property).ok().flatten().unwrap_or(0)
}

fn report(gauges: &[SharedGauge; 4], db: &Database) -> u64 {
    let [stopped, delayed, errors, backlog] = gauges;
    let number = |property: &str| db.property_int_value(property).ok().flatten().unwrap_or(0) as f64;
    stopped.set(number("rocksdb.is-write-stopped"));
    delayed.set(number("rocksdb.actual-delayed-write-rate"));
    errors.set(number("rocksdb.background-errors"));
    let pending = families(db).map(|family| of_family(db, &family, "rocksdb.estimate-pending-compaction-bytes")).sum();
    backlog.set(pending as f64);
    pending
}
