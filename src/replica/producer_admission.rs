//! Applies `producer.state.max.bytes`: counts the producer ids of all logs, and refuses new ones.
//!
//! Only a leader refuses, and only a producer that the partition does not know. Followers and
//! recovery take whatever the log holds. An idempotent producer always gets an id: it uses no
//! memory until it writes, and then on other brokers than the one that issued it.
//!
//! A marker creates state even for a producer whose records were refused, and it cannot be skipped.
//! It may use the largest reserve, and beyond that its coordinator retries until there is space.
//! Consumers do not wait for it, because an unknown producer has no open transaction in that log.
//!
//! The log directory keeps the total of each topic, which is read every second. In between, each
//! admitted producer is added as an estimate. Before the limit is reached, `producer_expiry` frees
//! what it can.
//!
//! The budget is counted per topic, and the heaviest is refused first. Its state can still grow
//! past every threshold, on followers and as admitted producers write more batches. Therefore a
//! topic below its [fair share](fair_share) is never refused, whatever the total.
//!
//! A producer that recently wrote to any partition of this broker is an existing client: its first
//! write to another partition may use the [reserve](rookery_base::state_budget). So may a new
//! producer of a principal that holds little.

use super::partition::Partition;
use super::replica_manager::{ReplicaManager, producer_expiry};
use parking_lot::Mutex;
use rookery_base::principal::Principal;
use rookery_base::state_budget::{Growth, Holder, StateAccount, StateBudget, StateUsage};
use rookery_raft::control_runtime::until_tick;
use rookery_raft::ids::{LeaderEpoch, TopicId};
use rookery_raft::image::MetadataImage;
use rookery_storage::producer_state::NEW_PRODUCER_BYTES;
use rookery_storage::{self as storage, LogDirectory};
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// Near the limit, state is shrunk before one in this many measurements.
const SHRINK_EVERY: u64 = 5;
const RECENT_SLOTS: usize = 16 << 10;

/// The producer limit of one broker.
pub struct ProducerAdmission {
    budget: StateBudget,
    ledger: Mutex<Ledger>,
    /// The last producer id that wrote, by id modulo the length. Refused ids are not entered, so
    /// they displace none.
    recent: Box<[AtomicI64]>,
}

/// The last measurement, and the producers that were admitted since.
struct Ledger {
    account: StateAccount,
    /// The bytes that `account` attributes to each topic.
    topics: BTreeMap<TopicId, (Holder, usize)>,
    fair_share: usize,
}

impl Ledger {
    fn measure(&mut self, directories: &[impl Borrow<LogDirectory>], image: &MetadataImage) {
        let usage = producer_expiry::usage(directories);
        let limit = self.account.budget().limit();
        // Holders matter only near the limit, and a broker may have very many topics.
        let measured =
            if usage.bytes > limit / 2 { producer_expiry::bytes_by_topic(directories) } else { BTreeMap::new() };
        let mut previous = std::mem::take(&mut self.topics);
        for (topic_id, bytes) in &measured {
            let Some(topic) = image.topics.by_id(*topic_id) else { continue };
            let holder = Holder::named(&topic.name);
            let known = previous.get_mut(topic_id).filter(|(known, _)| *known == holder);
            self.account.attribute(&holder, known.map_or(0, |(_, held)| std::mem::take(held)), *bytes);
            self.topics.insert(*topic_id, (holder, *bytes));
        }
        previous.values().for_each(|(holder, held)| self.account.attribute(holder, *held, 0));
        self.fair_share = fair_share(limit / 4, measured.into_values().collect());
        self.account.set(usage);
    }

    /// Counts one more producer, if its topic may have it.
    fn reserve(&mut self, topic_id: TopicId, growth: Growth, producer_id: i64) -> bool {
        // The next measurement supplies the name.
        let (holder, held) = self.topics.entry(topic_id).or_insert_with(|| (Holder::named(&topic_id.to_string()), 0));
        let grown = *held + NEW_PRODUCER_BYTES;
        if grown > self.fair_share && !self.account.budget().admit_for(holder, growth, NEW_PRODUCER_BYTES, &producer_id)
        {
            return false;
        }
        self.account.attribute(holder, std::mem::replace(held, grown), grown);
        let usage = self.account.usage();
        self.account.set(StateUsage::new(usage.bytes + NEW_PRODUCER_BYTES, usage.entries + 1, usage.offsets));
        true
    }
}

/// Divides `bytes` equally among the topics, and returns the share of one. What a topic does not
/// use of its share goes to the others (max-min fairness). 0 if no topic uses its whole share.
fn fair_share(mut bytes: usize, mut held: Vec<usize>) -> usize {
    held.sort_unstable();
    for (lighter, used) in held.iter().enumerate() {
        let share = bytes / (held.len() - lighter);
        if *used >= share {
            return share;
        }
        bytes -= used;
    }
    0
}

impl ProducerAdmission {
    /// Counts the producers that `directory` has loaded against `budget`.
    pub fn new(budget: &StateBudget, directory: &LogDirectory) -> Self {
        let mut account = budget.account();
        account.set_loaded(directory.producer_usage());
        let ledger = Mutex::new(Ledger { account, topics: BTreeMap::new(), fair_share: 0 });
        Self { budget: budget.clone(), ledger, recent: (0..RECENT_SLOTS).map(|_| AtomicI64::new(-1)).collect() }
    }

    /// Whether a client's batch with `producer_id` (negative: none) may be offered to `partition`.
    /// True on a replica that does not lead, so that the client gets NOT_LEADER_OR_FOLLOWER.
    pub fn admit(&self, partition: &Partition, producer_id: i64, principal: &Principal) -> bool {
        let Ok(id) = u64::try_from(producer_id) else { return true };
        let recent = &self.recent[(id % RECENT_SLOTS as u64) as usize];
        let is_recent = recent.load(Ordering::Relaxed) == producer_id;
        if !partition.log().knows_producer(producer_id) {
            if !partition.leads_with_lease(LeaderEpoch::NONE) {
                return true;
            }
            let growth = if is_recent { Growth::Existing } else { self.budget.growth_of_new_id(principal) };
            if !self.ledger.lock().reserve(partition.id().topic_id, growth, producer_id) {
                return false;
            }
            self.budget.charge(principal, NEW_PRODUCER_BYTES);
        }
        if !is_recent {
            recent.store(producer_id, Ordering::Relaxed);
        }
        true
    }

    /// Like [`admit`](Self::admit), for a marker from a transaction coordinator.
    pub fn admit_marker(&self, partition: &Partition, producer_id: i64) -> bool {
        partition.log().knows_producer(producer_id)
            || !partition.leads_with_lease(LeaderEpoch::NONE)
            || self.ledger.lock().reserve(partition.id().topic_id, Growth::Member, producer_id)
    }

    /// Measures the logs of `replicas` until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, replicas: Arc<ReplicaManager>, stop: CancellationToken) {
        let measuring = async {
            // Snapshots may hold producers that have expired since.
            let mut is_starting = true;
            for round in 0..u64::MAX {
                tokio::time::sleep(until_tick(MEASURE_INTERVAL)).await;
                let limit = self.budget.limit();
                let has_started = is_starting && replicas.has_own_registration();
                let is_short = producer_expiry::is_short_of_memory(&replicas.directories(), limit);
                if has_started || (!is_starting && is_short && round.is_multiple_of(SHRINK_EVERY)) {
                    is_starting = false;
                    let replicas = replicas.clone();
                    storage::blocking(move || replicas.shrink_producer_state(limit)).await;
                }
                self.ledger.lock().measure(&replicas.directories(), &replicas.image());
            }
        };
        stop.run_until_cancelled(measuring).await;
    }
}

#[cfg(test)]
mod tests;
