//! Gauges of the open transactions that hold back the partitions that this broker leads.

use crate::table::PartitionTable;
use rookery_raft::image::broker_configs::BrokerConfigs;
use std::sync::Arc;
use std::time::Duration;

/// Time for a coordinator to abort a transaction that has timed out (KIP-664).
const LATE_MARGIN: Duration = Duration::from_mins(5);

pub(super) struct OpenTransactions {
    pub table: Arc<PartitionTable>,
    pub broker_configs: Arc<BrokerConfigs>,
}

impl OpenTransactions {
    /// The age of the oldest open transaction, and the number of partitions with one that probably
    /// hangs. `ages` has the age of each partition's oldest one.
    pub fn measure(&self, ages: &[Duration]) -> (Duration, usize) {
        let timeout_ms = self.broker_configs.number(&self.table.image.load(), "transaction.max.timeout.ms");
        let late_after = Duration::from_millis(timeout_ms.unsigned_abs()) + LATE_MARGIN;
        (ages.iter().copied().max().unwrap_or_default(), ages.iter().filter(|age| **age > late_after).count())
    }

    pub fn update_gauges(&self, ages: &[Duration]) {
        let (age, late) = self.measure(ages);
        metrics::gauge!("rookery_replica_oldest_transaction_age_seconds").set(age.as_secs_f64());
        metrics::gauge!("rookery_replica_partitions_with_late_transactions").set(late as f64);
    }
}
