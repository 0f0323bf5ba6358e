//! Allocates producer ids in blocks. No id is allocated twice, even if its broker never uses it.
//!
//! A producer keeps its id when it reconnects to a cluster that has mirrored or restored its
//! topics. If another producer had the same id there, a leader would acknowledge new records as
//! duplicates.
//!
//! # Invariants
//!
//! 1. **No id is below [`PRODUCER_ID_MIN`].** Kafka and Rookery before 0.4.0 count from 0.
//! 2. **A cluster starts at a random id**, which separates it from other clusters.
//! 3. **Each controller term skips a random number of ids**, which separates two histories that
//!    continue one backup or snapshot.
//!
//! Ids stay below 2^53, which every JSON parser reads exactly, for at least 60,000 such terms.

use super::cluster_control::ClusterControl;
use super::{Batch, ControllerError, ControllerResponse, ControllerResult};
use crate::ids::{BrokerEpoch, NodeId};
use crate::image::MetadataImage;
use crate::record::{Cause, MetadataRecord};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// How many ids a broker gets at a time.
pub const PRODUCER_ID_BLOCK: i32 = 1000;
/// The lowest id that this cluster issues. Other clusters may have issued the ids below it.
pub const PRODUCER_ID_MIN: i64 = 1 << 48;
const START_MAX: i64 = 1 << 52;
const SKIP_MAX: i64 = 1 << 36;
/// How far below the next id an id counts as this cluster's. Covers the ids of about 500 controller
/// terms, and 0.4% of the possible first ids.
const RECENT_IDS: i64 = 1 << 44;

impl MetadataImage {
    /// Whether another cluster has probably issued this producer id. The result is rarely wrong, in
    /// either direction, so no record's safety may depend on it.
    pub fn is_foreign_producer(&self, producer_id: i64) -> bool {
        let recent = self.next_producer_id.saturating_sub(RECENT_IDS).max(PRODUCER_ID_MIN)..self.next_producer_id;
        producer_id >= 0 && !recent.contains(&producer_id)
    }
}

/// The state of one controller term.
#[derive(Debug, Default)]
pub(super) struct ProducerIdControl {
    seed: u64,
    /// The term's first id, once it has allocated a block.
    floor: Option<i64>,
}

impl ProducerIdControl {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, floor: None }
    }

    pub(super) fn allocate(&mut self, batch: &mut Batch, broker: NodeId, epoch: BrokerEpoch) -> ControllerResult {
        ClusterControl::check_broker_epoch(batch.image(), broker, epoch)?;
        let unused = batch.image().next_producer_id;
        let floor = self.floor.get_or_insert_with(|| {
            let mut random = StdRng::seed_from_u64(self.seed);
            if unused < PRODUCER_ID_MIN {
                random.random_range(PRODUCER_ID_MIN..START_MAX)
            } else {
                unused.saturating_add(random.random_range(0..SKIP_MAX))
            }
        });
        let first = unused.max(*floor);
        let next = first
            .checked_add(i64::from(PRODUCER_ID_BLOCK))
            .ok_or_else(|| ControllerError::Internal("producer ids are exhausted".into()))?;
        batch.push(Cause::ProducerIdsRequested, vec![MetadataRecord::ProducerIds { next }])?;
        Ok(ControllerResponse::ProducerIds { first, count: PRODUCER_ID_BLOCK })
    }
}
