//! Requests that start reassignments, and the plans that they stand for.
//!
//! An absent list selects the whole cluster, so parsing is strict: `null` and unknown fields are
//! errors, and never read as an absent list.

use crate::Problem;
use crate::kafka::Kafka;
use crate::named::{self, topic};
use crate::previews::words::counted;
use rookery_api::PartitionToMove;
use rookery_client::reassignment::{ReplicaChange, moving, throttle_rate_of};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::DescribeLogDirsRequest;
use rookery_raft::controller::PartitionReassignment;
use rookery_raft::controller::reassignment_plan::{plan, plan_replication_factor};
use rookery_raft::ids::{NodeId, TopicPartition};
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use serde::{Deserialize, Deserializer};
use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::Path;
use utoipa::ToSchema;

/// The maximum number of partitions in a plan that the caller supplies.
const PLAN_MAX: usize = 10_000;
/// In `log_dirs`: the broker chooses the directory.
const ANY_LOG_DIR: &str = "any";

/// The reassignments to start. A plan file of `kafka-reassign-partitions` is a valid body.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MovesToBegin {
    /// An explicit plan for at most 10000 partitions; either all reassignments start or none does.
    /// If omitted, replicas and preferred leaders are balanced across the brokers.
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false)]
    pub partitions: Option<Vec<PartitionToMove>>,
    /// The version of Kafka's plan format: 1. Requires `partitions`.
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false)]
    version: Option<i32>,
    /// Only return the plan.
    #[serde(default)]
    pub dry_run: bool,
    /// The replication throttle for each receiving broker (default: that of the running
    /// reassignments, if any). It stays until `DELETE /admin/v1/reassignments/throttle`.
    pub bytes_per_second: Option<u64>,
}

/// A new replication factor.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReplicationFactorChange {
    /// Replicas per partition.
    #[schema(minimum = 1)]
    replication_factor: u16,
    /// The topics to raise or lower. Without it, every partition with fewer replicas is raised,
    /// and none is lowered.
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false)]
    topics: Option<Vec<String>>,
    /// Only return the plan.
    #[serde(default)]
    pub dry_run: bool,
    /// The replication throttle for each receiving broker (default: that of the running
    /// reassignments, if any). It stays until `DELETE /admin/v1/reassignments/throttle`.
    pub bytes_per_second: Option<u64>,
}

/// Validates the `bytes_per_second` of a request.
pub(super) fn rate(bytes_per_second: u64) -> Result<NonZeroU64, Problem> {
    NonZeroU64::new(bytes_per_second).ok_or_else(|| Problem::bad_request("bytes_per_second: must be at least 1"))
}

/// The throttle of a new plan. A broker's rate limits only the replicas that are listed, so a plan
/// without a rate of its own joins the throttle of the running reassignments. It does not join one
/// that finished reassignments have left.
pub(super) fn rate_of_plan(image: &MetadataImage, requested: Option<u64>) -> Result<Option<NonZeroU64>, Problem> {
    match requested {
        Some(bytes_per_second) => rate(bytes_per_second).map(Some),
        None => Ok(running_rates(image).min().and_then(NonZeroU64::new)),
    }
}

/// The rate of each running reassignment that is throttled.
pub(super) fn running_rates(image: &MetadataImage) -> impl Iterator<Item = u64> {
    moving(image).filter_map(move |running| throttle_rate_of(image, &ReplicaChange::running(running)))
}

fn not_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

impl ReplicationFactorChange {
    pub(super) fn plan(&self, image: &MetadataImage) -> Result<Vec<PartitionReassignment>, Problem> {
        let invalid = ErrorCode::InvalidReplicationFactor;
        let factor = NonZeroUsize::new(self.replication_factor.into())
            .ok_or_else(|| Problem::bad_request("replication_factor: must be at least 1").kafka(invalid))?;
        let planned = match &self.topics {
            None => plan_replication_factor(image, factor, |_, partition| partition.target().len() < factor.get()),
            Some(names) => {
                let ids = names.iter().map(|name| topic(image, name).map(|found| found.id));
                let ids = ids.collect::<Result<BTreeSet<_>, _>>()?;
                plan_replication_factor(image, factor, |topic, _| ids.contains(&topic.id))
            }
        };
        let planned = planned.map_err(|error| Problem::conflict(error.to_string()).kafka(invalid))?;
        for PartitionReassignment { partition: id, .. } in &planned {
            check_not_reassigning(id, named::partition(topic(image, &id.topic)?, id.partition)?)?;
        }
        Ok(planned)
    }
}

impl MovesToBegin {
    pub(super) fn plan(&self, image: &MetadataImage) -> Result<Vec<PartitionReassignment>, Problem> {
        if let Some(version) = self.version.filter(|version| *version != 1) {
            return Err(Problem::bad_request(format!("version: the plan format has version 1, not {version}")));
        }
        let Some(requested) = &self.partitions else {
            if self.version.is_some() {
                return Err(Problem::bad_request("partitions: missing from the plan"));
            }
            let balance = true;
            return plan(image, &BTreeSet::new(), balance).map_err(|e| Problem::conflict(e.to_string()));
        };
        if requested.len() > PLAN_MAX {
            let count = requested.len();
            return Err(Problem::bad_request(format!("partitions: a plan can have at most {PLAN_MAX}, not {count}")));
        }
        let mut seen = BTreeSet::new();
        let checked = requested.iter().map(|partition| {
            let planned = validate(partition, image)?;
            match seen.insert(planned.partition.clone()) {
                true => Ok(planned),
                false => {
                    Err(Problem::refused(ErrorCode::InvalidRequest, format!("{} is named twice", planned.partition)))
                }
            }
        });
        checked.collect()
    }

    /// Refuses `log_dirs` that the brokers do not have. This route moves nothing between
    /// directories, so it also refuses to choose among several.
    pub(super) async fn check_log_dirs(&self, kafka: &Kafka) -> Result<(), Problem> {
        let mut named: BTreeMap<i32, BTreeSet<&str>> = BTreeMap::new();
        for partition in self.partitions.iter().flatten() {
            let entries = partition.replicas.iter().zip(partition.log_dirs.iter().flatten());
            for (broker, path) in entries.filter(|(_, path)| *path != ANY_LOG_DIR) {
                named.entry(*broker).or_default().insert(path);
            }
        }
        let request = DescribeLogDirsRequest { topics: Some(Vec::new()) };
        for (broker, paths) in named {
            let present = kafka.log_dirs(NodeId(broker), &request).await.map_err(|error| {
                Problem::unavailable(format!("log_dirs: cannot check broker {broker} ({error}); use `{ANY_LOG_DIR}`"))
            })?;
            if present.len() > 1 {
                return Err(Problem::bad_request(format!(
                    "log_dirs: broker {broker} has several directories; use `{ANY_LOG_DIR}`, or choose one with \
                     kafka-reassign-partitions"
                )));
            }
            let exists = |path: &str| present.iter().any(|dir| Path::new(dir.log_dir.as_str()) == Path::new(path));
            if let Some(path) = paths.into_iter().find(|path| !exists(path)) {
                let why = format!("log_dirs: broker {broker} has no directory `{path}`; use `{ANY_LOG_DIR}`");
                return Err(Problem::bad_request(why).kafka(ErrorCode::LogDirNotFound));
            }
        }
        Ok(())
    }
}

/// Applies the controller's rules, so that the controller refuses only what has changed since.
fn validate(requested: &PartitionToMove, image: &MetadataImage) -> Result<PartitionReassignment, Problem> {
    let PartitionToMove { topic: name, partition: number, replicas, log_dirs } = requested;
    let found = topic(image, name)?;
    let partition = named::partition(found, *number)?;
    let invalid =
        |why: String| Err(Problem::refused(ErrorCode::InvalidReplicaAssignment, format!("{name}-{number}: {why}")));
    if replicas.is_empty() {
        return invalid("a partition needs at least one replica".to_owned());
    }
    for (at, broker) in replicas.iter().enumerate() {
        if image.cluster.broker(NodeId(*broker)).is_none() {
            return invalid(format!("broker {broker} is not registered"));
        }
        if replicas[..at].contains(broker) {
            return invalid(format!("broker {broker} is named twice"));
        }
    }
    if let Some(count) = log_dirs.as_ref().map(Vec::len).filter(|count| *count != replicas.len()) {
        return invalid(format!("{}, but {count} in log_dirs", counted(replicas.len(), "replica")));
    }
    let id = TopicPartition { topic: found.name.clone(), partition: *number };
    check_not_reassigning(&id, partition)?;
    Ok(PartitionReassignment { partition: id, replicas: Some(replicas.iter().copied().map(NodeId).collect()) })
}

fn check_not_reassigning(id: &TopicPartition, partition: &PartitionRegistration) -> Result<(), Problem> {
    if partition.is_reassigning() {
        let why = format!("{id} is already being reassigned: wait for that to finish, or cancel it");
        return Err(Problem::conflict(why).kafka(ErrorCode::ReassignmentInProgress));
    }
    Ok(())
}
