//! The database handle and its column families.

use super::keys;
use crate::log_class::LogClass;
use ::rocksdb::{BoundColumnFamily, DBWithThreadMode, MultiThreaded};
use std::sync::Arc;

/// A RocksDB handle. Opening it creates all column families.
pub type Database = DBWithThreadMode<MultiThreaded>;

/// The column family of the time index.
pub fn time_index(db: &Database) -> Arc<BoundColumnFamily<'_>> {
    db.cf_handle(keys::TIME).expect("opened with the database")
}

pub fn class_family(db: &Database, class: LogClass) -> Arc<BoundColumnFamily<'_>> {
    db.cf_handle(class.column_family()).expect("opened with the database")
}

/// The column families of the index of the partition logs.
pub fn family_names() -> impl Iterator<Item = &'static str> {
    [keys::DEFAULT, keys::TIME].into_iter().chain(LogClass::ALL.map(LogClass::column_family))
}

/// The handles of those [`family_names`] that exist in `db`.
pub fn families(db: &Database) -> impl Iterator<Item = Arc<BoundColumnFamily<'_>>> {
    family_names().filter_map(move |name| db.cf_handle(name))
}
