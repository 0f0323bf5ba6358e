//! A voter's settings.

use super::error::QuorumError;
use super::network::RpcTimeouts;
use super::observer::ObserverConfig;
use super::storage_thread::StorageExecution;
use super::types::QuorumNode;
use crate::ids::{ClusterId, NodeId, QuorumNodeId};
use openraft::{SnapshotPolicy, StepDownPolicy};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A voter's settings. The default times suit a local network; double them for slow disks.
#[derive(Clone, Debug)]
pub struct QuorumConfig {
    /// This node's id and the directory id on its disk.
    pub me: QuorumNodeId,
    /// The configured voters. They form the cluster, and later serve as bootstrap addresses. A node
    /// that is not among them waits until it is added as a voter.
    pub voters: BTreeMap<NodeId, QuorumNode>,
    /// A random id, which becomes the cluster id if this node forms the cluster.
    pub new_cluster_id: ClusterId,
    /// The interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// The shortest election timeout, which must exceed `heartbeat`. Also the timeout of heartbeat
    /// and vote requests.
    pub election_min: Duration,
    /// The longest election timeout; also the leader's lease.
    pub election_max: Duration,
    /// Entries between two snapshots.
    pub snapshot_after: u64,
    /// Entries kept behind a snapshot for followers and observers that lag.
    pub keep_entries: u64,
    /// The interval between attempts to form the cluster.
    pub formation_retry: Duration,
    /// How long an empty node waits before it forms a cluster. An existing cluster that lists it as
    /// a voter contacts it at least once a second.
    pub formation_patience: Duration,
    /// The interval between the active controller's session checks and leader rebalance checks.
    pub controller_tick: Duration,
    /// A leader steps down when one write to its disk takes this long.
    ///
    /// This exceeds the limit for brokers
    /// ([`commit_stall_max`](crate::controller::ControllerConfig::commit_stall_max)), because the
    /// controller can still commit on the other voters' disks, and should first move its own
    /// broker's partition leaderships. Stepping down also costs more: the log is reopened, and the
    /// voter is out for at least two seconds. With the election (100 to 300 ms), the default gives
    /// a controller failover within two seconds.
    pub disk_stall_max: Duration,
    /// Where the disk's blocking calls run.
    pub execution: StorageExecution,
    /// The time of events and deadlines, in milliseconds since 1970. Simulations replace it.
    pub wall_clock: fn() -> i64,
}

impl QuorumConfig {
    /// The defaults.
    pub fn new(me: QuorumNodeId, voters: BTreeMap<NodeId, QuorumNode>, new_cluster_id: ClusterId) -> Self {
        Self {
            me,
            voters,
            new_cluster_id,
            heartbeat: Duration::from_millis(40),
            election_min: Duration::from_millis(250),
            election_max: Duration::from_millis(350),
            snapshot_after: 10_000,
            keep_entries: 2_000,
            formation_retry: Duration::from_millis(100),
            formation_patience: Duration::from_millis(1500),
            controller_tick: Duration::from_millis(250),
            disk_stall_max: Duration::from_millis(1500),
            execution: StorageExecution::Thread,
            wall_clock: unix_ms,
        }
    }

    /// How this node observes while it has no vote.
    pub(super) fn observer(&self) -> ObserverConfig {
        ObserverConfig { execution: self.execution, ..ObserverConfig::new(self.me, self.voters.clone(), None) }
    }

    pub(super) fn timeouts(&self) -> RpcTimeouts {
        RpcTimeouts {
            short: self.election_min,
            append: self.election_max * 5,
            snapshot: self.election_max * 5 + Duration::from_secs(30),
        }
    }

    /// openraft's settings, checked.
    pub(super) fn openraft(&self) -> Result<openraft::Config, QuorumError> {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let election_max = ms(self.election_max);
        let config = openraft::Config {
            cluster_name: "metadata".into(),
            // This serves only as the response timeout; `lease` triggers the heartbeats.
            heartbeat_interval: ms(self.election_min).saturating_sub(1),
            enable_heartbeat: false,
            election_timeout_min: ms(self.election_min),
            election_timeout_max: election_max,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_after.max(1)),
            max_in_snapshot_log_to_keep: self.keep_entries,
            replication_lag_threshold: self.snapshot_after.saturating_add(self.keep_entries),
            install_snapshot_timeout: ms(self.timeouts().snapshot),
            removed_leader_step_down: StepDownPolicy::After(election_max),
            enable_pre_vote: Some(true),
            // A restarted leader lacks its soft state: it has to be elected again.
            enable_leader_restore: Some(false),
            // `network` logs an error when a follower's log reverts.
            allow_log_reversion: Some(true),
            backoff: Some("50ms 100ms 200ms ...400ms".into()),
            ..openraft::Config::default()
        };
        config.validate().map_err(|e| QuorumError::Config(e.to_string()))
    }
}

#[expect(clippy::disallowed_methods, reason = "simulations replace `wall_clock` instead")]
fn unix_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
