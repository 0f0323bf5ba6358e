//! Deletes the local copies of uploaded records, after confirming that the bucket still has them.
//!
//! A retention pass proposes a *local start*, the first offset to keep on disk. The proposal waits,
//! is checked against the bucket, and is then applied as far as it was confirmed. If an object is
//! lost or the bucket fails, the rest is *held*, and checked again after a pause.
//!
//! # Invariants
//!
//! 1. Each replica checks for itself, just before it deletes. So a hold needs no message, and
//!    survives restarts and elections.
//! 2. A proposal is dropped when its topic's tiering configs change, or its shortage of space ends.
//! 3. No retention pass waits for the bucket.

use super::ReplicaManager;
use crate::context::ReplicaContext;
use crate::error::ReplicaError;
use crate::partition::Partition;
use crate::partition::log_starts::advance_in_groups;
use crate::table::PartitionTable;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rookery_base::mutation::mutation;
use rookery_base::stalls::{Kind, StallGuard, Work};
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::TieringConfig;
use rookery_remote::RemoteError;
use rookery_remote::manifest::Manifest;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The partitions that are checked at once, and then share a commit.
const GROUP: usize = 64;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
pub(super) struct Proposal {
    pub partition: TopicIdPartition,
    pub local_start: i64,
    pub config: TieringConfig,
    /// It goes beyond local retention, because the disk is short of space.
    pub frees_space: bool,
}

/// Why a proposal is held.
enum Obstacle {
    Lost(String),
    Failed(String),
}

struct CheckedProposal {
    proposal: Proposal,
    confirmed_end: i64,
    obstacle: Option<Obstacle>,
}

pub(super) struct Offload {
    context: Arc<ReplicaContext>,
    table: Arc<PartitionTable>,
    waiting: Mutex<BTreeMap<TopicIdPartition, Proposal>>,
    /// Taken before `waiting`.
    held: Mutex<BTreeMap<TopicIdPartition, (Proposal, Obstacle)>>,
    proposed: Notify,
}

impl Offload {
    pub fn new(context: Arc<ReplicaContext>, table: Arc<PartitionTable>) -> Arc<Self> {
        Arc::new(Self { context, table, waiting: Mutex::default(), held: Mutex::default(), proposed: Notify::new() })
    }

    pub fn propose(&self, proposal: Proposal) {
        if let Some((held, _)) = self.held.lock().get_mut(&proposal.partition) {
            *held = proposal;
            return;
        }
        self.waiting.lock().insert(proposal.partition, proposal);
        self.proposed.notify_one();
    }

    /// Runs for ever. Notifies `reclaimers` after each round that has deleted records.
    pub async fn run(self: &Arc<Self>, reclaimers: &[Notify]) {
        let mut stall = self.context.stalls.guard(Work::new(Kind::Storage, "apply local retention"));
        let mut retry_at = Instant::now();
        loop {
            let _ = timeout_at(retry_at, self.proposed.notified()).await;
            if Instant::now() >= retry_at {
                retry_at = Instant::now() + RETRY_INTERVAL;
                self.retry_held();
            }
            if self.round().await {
                reclaimers.iter().for_each(Notify::notify_one);
            }
            self.report(&mut stall);
        }
    }

    fn retry_held(&self) {
        for (id, (proposal, _)) in self.held.lock().iter() {
            self.waiting.lock().entry(*id).or_insert(*proposal);
        }
    }

    fn report(&self, stall: &mut StallGuard) {
        let cause = self.held.lock().values().find_map(|(_, obstacle)| match obstacle {
            Obstacle::Failed(cause) => Some(cause.clone()),
            Obstacle::Lost(_) => None,
        });
        match cause {
            Some(cause) => stall.failed(cause),
            None => stall.succeeded(),
        }
    }

    /// Handles each waiting proposal once. Returns whether any local start has advanced.
    pub async fn round(self: &Arc<Self>) -> bool {
        let proposals: Vec<Proposal> = std::mem::take(&mut *self.waiting.lock()).into_values().collect();
        let mut has_advanced = false;
        for group in proposals.chunks(GROUP) {
            let checks: Vec<_> = group.iter().map(|proposal| self.check(*proposal)).collect();
            let checked = join_all(checks).await;
            let this = self.clone();
            has_advanced |= rookery_storage::blocking(move || this.apply(checked)).await.unwrap_or(false);
        }
        has_advanced
    }

    /// The replica that a proposal is for, or `None` if the proposal is fulfilled or outdated.
    fn partition_of(&self, proposal: &Proposal) -> Option<Arc<Partition>> {
        let partition = self.table.get(proposal.partition)?;
        let config = self.context.topic_configs.tiering(&self.context.image.load(), proposal.partition.topic_id);
        let is_valid = self.context.relies_on_bucket()
            && config == Some(proposal.config)
            && !(proposal.frees_space && self.context.disk_space_of(&partition.log()) == DiskSpace::Ample)
            && partition.log().local_start() < proposal.local_start
            && partition.local_start_limit() >= Some(proposal.local_start);
        is_valid.then_some(partition)
    }

    async fn check(&self, proposal: Proposal) -> CheckedProposal {
        let unconfirmed = |obstacle| CheckedProposal { proposal, confirmed_end: 0, obstacle };
        let Some(partition) = self.partition_of(&proposal) else { return unconfirmed(None) };
        let Some((remote, pointer)) = self.context.remote().zip(partition.remote_pointer()) else {
            return unconfirmed(None);
        };
        if mutation!(TrustUploadedObjects) {
            return CheckedProposal { proposal, confirmed_end: proposal.local_start, obstacle: None };
        }
        let offsets = partition.log().local_start().max(pointer.log_start)..proposal.local_start;
        drop(partition);
        let confirmed = match Manifest::read(remote.bucket(), proposal.partition, pointer.manifest).await {
            Ok(manifest) => manifest.confirm(remote.bucket(), offsets).await,
            Err(error) => Err(error),
        };
        match confirmed {
            Ok(confirmed) => {
                let obstacle = confirmed.lost.map(|lost| Obstacle::Lost(lost.describe_loss(proposal.partition)));
                CheckedProposal { proposal, confirmed_end: confirmed.end, obstacle }
            }
            Err(error @ (RemoteError::Missing { .. } | RemoteError::Damaged { .. })) => {
                unconfirmed(Some(Obstacle::Lost(error.to_string())))
            }
            Err(error) => unconfirmed(Some(Obstacle::Failed(error.to_string()))),
        }
    }

    /// Advances the confirmed local starts, and returns whether any has moved. **Blocks.**
    fn apply(&self, checked: Vec<CheckedProposal>) -> bool {
        let items = checked.into_iter().map(|checked| {
            let partition = self.partition_of(&checked.proposal);
            (partition.filter(|replica| replica.log().local_start() < checked.confirmed_end), checked)
        });
        let advanced = advance_in_groups(
            items,
            |(partition, checked)| Some(partition.as_ref()?.log().read_for_log_start(checked.confirmed_end)),
            |(partition, checked), reads| {
                // Evidence: the bucket has just returned the committed manifest, and the last byte
                // of each segment with these records.
                let result = partition.map(|replica| {
                    replica
                        .advance_local_start(checked.confirmed_end, reads)
                        .map(|()| replica.log().local_start() >= checked.confirmed_end)
                });
                self.finish(checked, result.unwrap_or(Ok(false)))
            },
        );
        advanced.contains(&true)
    }

    /// Holds the proposal if it met an obstacle, and proposes an unconfirmed rest again. Returns
    /// whether the local start has advanced.
    fn finish(&self, checked: CheckedProposal, advanced: Result<bool, ReplicaError>) -> bool {
        let CheckedProposal { proposal, confirmed_end, obstacle } = checked;
        let id = proposal.partition;
        let has_advanced = matches!(advanced, Ok(true));
        let failure = advanced.err().map(|error| Obstacle::Failed(format!("{id}: {error}")));
        if let Some(obstacle) = obstacle.or(failure) {
            let mut held = self.held.lock();
            if let Obstacle::Lost(cause) = &obstacle
                && !matches!(held.get(&id), Some((_, Obstacle::Lost(_))))
            {
                tracing::warn!(partition = %id, %cause, "the bucket lacks uploaded records; keeping the local copy");
            }
            held.insert(id, (proposal, obstacle));
        } else {
            self.held.lock().remove(&id);
            if has_advanced && confirmed_end < proposal.local_start {
                self.propose(proposal);
            }
        }
        has_advanced
    }
}

impl ReplicaManager {
    /// The replicas whose local retention waits for a lost object, each with the cause.
    pub fn held_by_lost_objects(&self) -> BTreeMap<TopicIdPartition, String> {
        let held = self.maintenance.retention.offload.held.lock();
        let lost = held.iter().filter_map(|(id, (_, obstacle))| match obstacle {
            Obstacle::Lost(cause) => Some((*id, cause.clone())),
            Obstacle::Failed(_) => None,
        });
        lost.collect()
    }
}
