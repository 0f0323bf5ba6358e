//! Applies `producer.state.max.bytes`: counts the producer ids of all logs, and refuses new ones.
//!
//! Only a leader refuses, and only a producer that the partition does not know. Followers and
//! recovery take whatever the log holds. An idempotent producer always gets an id: it uses no
//! memory until it writes, and then on other brokers than the one that issued it.
//!
//! A marker creates state even for a producer whose records were refused, and it cannot be skipped.
//! It may use the largest reserve, and beyond that its coordinator retries until there is space.
//! Consumers do not wait for it, because an unknown producer has no open transaction in that log.
//! A broker at its limit also refuses to coordinate new transactional ids.
//!
//! The log directory keeps the total of all logs, which is read every second. In between, each
//! admitted producer is added as an estimate.
//!
//! Near the limit the broker first frees what it can: it expires producers at once, and forgets the
//! older batches of idle ones, which are most of their size.
//!
//! A producer that recently wrote to any partition of this broker is an existing client: its first
//! write to another partition may use the [reserve](rookery_base::state_budget).

use super::partition::Partition;
use super::replica_manager::ReplicaManager;
use parking_lot::Mutex;
use rookery_base::state_budget::{Growth, StateAccount, StateBudget, StateUsage};
use rookery_raft::control_runtime::until_tick;
use rookery_raft::ids::LeaderEpoch;
use rookery_storage::producer_state::NEW_PRODUCER_BYTES;
use rookery_storage::{self as storage, LogDirectory};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// Near the limit, state is shrunk before one in this many measurements.
const SHRINK_EVERY: u64 = 5;
/// Far beyond the time for which clients retry by default (`delivery.timeout.ms`, 2 to 5 minutes).
const TRIM_IDLE_MS: i64 = 15 * 60 * 1000;
const RECENT_SLOTS: usize = 16 << 10;

/// The producer limit of one broker.
pub struct ProducerAdmission {
    account: Mutex<StateAccount>,
    /// The last producer id that wrote, by id modulo the length. Refused ids are not entered, so
    /// they displace none.
    recent: Box<[AtomicI64]>,
}

impl ProducerAdmission {
    /// Counts the producers that `directory` has loaded against `budget`.
    pub fn new(budget: &StateBudget, directory: &LogDirectory) -> Self {
        let mut account = budget.account();
        account.set_loaded(directory.producer_usage());
        Self { account: Mutex::new(account), recent: (0..RECENT_SLOTS).map(|_| AtomicI64::new(-1)).collect() }
    }

    /// Whether a client's batch with `producer_id` (negative: none) may be offered to `partition`.
    /// True on a replica that does not lead, so that the client gets NOT_LEADER_OR_FOLLOWER.
    pub fn admit(&self, partition: &Partition, producer_id: i64) -> bool {
        let Ok(id) = u64::try_from(producer_id) else { return true };
        let recent = &self.recent[(id % RECENT_SLOTS as u64) as usize];
        let is_recent = recent.load(Ordering::Relaxed) == producer_id;
        if !partition.log().knows_producer(producer_id) {
            if !partition.stands_in(LeaderEpoch::NONE) {
                return true;
            }
            if !self.reserve(if is_recent { Growth::Existing } else { Growth::New }, producer_id) {
                return false;
            }
        }
        if !is_recent {
            recent.store(producer_id, Ordering::Relaxed);
        }
        true
    }

    /// Like [`admit`](Self::admit), for a marker from a transaction coordinator.
    #[doc(hidden)]
    pub fn admit_marker(&self, partition: &Partition, producer_id: i64) -> bool {
        partition.log().knows_producer(producer_id)
            || !partition.stands_in(LeaderEpoch::NONE)
            || self.reserve(Growth::Member, producer_id)
    }

    /// Counts one more producer, if the budget admits it.
    fn reserve(&self, growth: Growth, producer_id: i64) -> bool {
        let mut account = self.account.lock();
        if !account.budget().admit(growth, NEW_PRODUCER_BYTES, &producer_id) {
            return false;
        }
        let usage = account.usage();
        account.set(StateUsage::new(usage.bytes + NEW_PRODUCER_BYTES, usage.entries + 1, usage.offsets));
        true
    }

    /// Whether this broker may coordinate a transactional id that does not exist yet.
    #[doc(hidden)]
    pub fn admit_transactional_id(&self, id: &str) -> bool {
        self.account.lock().budget().admit(Growth::New, NEW_PRODUCER_BYTES, &id)
    }

    /// Whether the usage is high enough for a warning.
    #[doc(hidden)]
    pub fn is_near_limit(&self) -> bool {
        self.account.lock().budget().warning().is_some()
    }

    /// Measures the logs of `replicas` until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, replicas: Arc<ReplicaManager>, stop: CancellationToken) {
        let measuring = async {
            for round in 0_u64.. {
                tokio::time::sleep(until_tick(MEASURE_INTERVAL)).await;
                if round.is_multiple_of(SHRINK_EVERY) && self.is_near_limit() {
                    let replicas = replicas.clone();
                    storage::blocking(move || replicas.shrink_producer_state(TRIM_IDLE_MS)).await;
                }
                self.account.lock().set(replicas.directory().producer_usage());
            }
        };
        stop.run_until_cancelled(measuring).await;
    }
}
