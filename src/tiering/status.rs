//! The tiered storage status of one node and of the cluster. Neither sends a request to the bucket.

use crate::error::TieringError;
use crate::ownership;
use crate::rpc::Call;
use crate::service::Tiering;
use crate::upload::on_disk;
use futures_util::future::join_all;
use rookery_api::{
    BucketAccess, BucketRequests, BucketState, RestorePointStatus, SweepStatus, TieredPartition, TieredTopic,
    TieringNode, TieringProblem, TieringProblems, TieringStatus, TieringUsage,
};
use rookery_peer::kind;
use rookery_protocol::topics::is_internal;
use rookery_raft::ids::{NodeId, TopicId, TopicIdPartition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const EXAMPLES_MAX: usize = 20;

#[derive(Serialize, Deserialize)]
pub struct ReadStatus {
    /// The topic whose partitions to list.
    topic: Option<TopicId>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct NodeReport {
    pub node: TieringNode,
    topics: BTreeMap<TopicId, TieringUsage>,
    partitions: Vec<TieredPartition>,
    /// Only from the active controller, like `sweep`.
    pub points: Option<RestorePointStatus>,
    sweep: Option<SweepStatus>,
}

impl Call for ReadStatus {
    const KIND: u16 = kind::TIERING_STATUS;
    const TIMEOUT: Duration = Duration::from_secs(2);
    const IS_REPEATABLE: bool = true;
    type Response = NodeReport;

    async fn serve(self, tiering: Arc<Tiering>) -> Result<NodeReport, TieringError> {
        on_disk(move || {
            let mut report = tiering.report(self.topic);
            report.node.restore_key_fingerprint = tiering.key_fingerprint();
            report
        })
        .await
    }
}

impl Tiering {
    /// The cluster's status, with the partitions of `topic`. Fails only if there is no such topic.
    pub async fn status(self: &Arc<Self>, topic: Option<&str>) -> Result<TieringStatus, TieringError> {
        let image = self.image();
        let unknown = |name: &str| TieringError::NotFound(format!("there is no topic {name:?}"));
        let topic = topic.map(|name| image.topics.id_of(name).ok_or_else(|| unknown(name))).transpose()?;
        let mut nodes: BTreeSet<NodeId> = image.cluster.brokers().filter(|it| !it.fenced).map(|it| it.id()).collect();
        // A fenced broker is reported elsewhere, and would delay the response.
        let is_dedicated = |node: &NodeId| image.cluster.broker(*node).is_none();
        nodes.extend(image.cluster.voters().iter().map(|voter| voter.id.node_id).filter(is_dedicated));
        let controller = self.metadata.controller();
        nodes.extend(controller);
        nodes.insert(self.node);
        let calls: Vec<_> = nodes.iter().map(|node| self.call(*node, ReadStatus { topic })).collect();
        let reports = join_all(calls).await;

        let mut status = TieringStatus {
            url: self.bucket.url().to_owned(),
            upload_interval_ms: self.settings.upload_interval.as_millis() as u64,
            ..TieringStatus::default()
        };
        let mut usages: BTreeMap<TopicId, TieringUsage> = BTreeMap::new();
        for (node, report) in nodes.into_iter().zip(reports) {
            let report = report.unwrap_or_else(|error| {
                let access = BucketAccess { state: BucketState::Unknown, cause: Some(error.to_string()) };
                NodeReport { node: TieringNode { node_id: node.0, access, ..Default::default() }, ..Default::default() }
            });
            report.topics.into_iter().for_each(|(id, usage)| add(usages.entry(id).or_default(), usage));
            status.nodes.push(report.node);
            status.partitions.extend(report.partitions);
            if controller == Some(node) {
                status.points = report.points;
                status.sweep = report.sweep;
            }
        }
        status.partitions.sort_by_key(|partition| partition.partition);
        for topic in image.topics.iter_by_name() {
            let name = topic.name.to_string();
            if let Some(config) = image.tiering_config(topic.id) {
                // The image also covers the partitions whose leader did not respond.
                let ids = topic.iter().map(|(partition, _)| TopicIdPartition { topic_id: topic.id, partition });
                let usage = TieringUsage {
                    partitions: topic.partitions.len() as u64,
                    remote_bytes: ids.filter_map(|id| image.remote_pointer(id)).map(|pointer| pointer.bytes).sum(),
                    ..usages.remove(&topic.id).unwrap_or_default()
                };
                add(&mut status.usage, usage);
                status.topics.push(TieredTopic {
                    name,
                    compacted: config.compacted,
                    copy_disabled: config.copy_disabled,
                    usage,
                });
            } else if !is_internal(&name) {
                status.untiered_topics.push(name);
            }
        }
        Ok(status)
    }

    /// This node's status. Visits each led partition, but does no I/O.
    pub(crate) fn report(&self, topic: Option<TopicId>) -> NodeReport {
        let image = self.image();
        let add_problem = |problems: &mut TieringProblems, id: TopicIdPartition, cause: Option<String>| {
            let Some(topic) = image.topics.by_id(id.topic_id) else { return };
            problems.count += 1;
            if problems.examples.len() < EXAMPLES_MAX {
                problems.examples.push(TieringProblem {
                    topic: topic.name.to_string(),
                    partition: id.partition,
                    cause,
                });
            }
        };
        let stats = self.bucket.stats();
        let requests = BucketRequests {
            total: stats.requests,
            failed: stats.errors,
            bytes_read: stats.bytes_read,
            bytes_written: stats.bytes_written,
        };
        let node =
            TieringNode { node_id: self.node.0, access: ownership::access(self), requests, ..Default::default() };
        let mut report = NodeReport { node, ..NodeReport::default() };
        let mut lost = BTreeMap::new();
        if let Ok(broker) = self.broker() {
            broker.uploader.report(|id, partition, pauses_compaction| {
                add(&mut report.node.usage, partition.usage);
                add(report.topics.entry(id.topic_id).or_default(), partition.usage);
                if partition.error.is_some() {
                    add_problem(&mut report.node.failed_uploads, id, partition.error.clone());
                }
                if pauses_compaction {
                    add_problem(&mut report.node.paused_compaction, id, partition.error.clone());
                }
                if topic == Some(id.topic_id) {
                    report.partitions.push(partition);
                }
            });
            // The partitions whose local records stay, because the bucket has lost their objects.
            let mut held = broker.replicas.held_by_lost_objects();
            broker.uploader.report_losses(|id, object, cause| {
                held.remove(&id);
                lost.insert((id, object), cause);
            });
            for (id, cause) in held {
                add_problem(
                    &mut report.node.damaged,
                    id,
                    Some(format!("{cause}; broker {} keeps its copy", self.node)),
                );
            }
            for (id, cause) in broker.replicas.rebuilding() {
                add_problem(&mut report.node.rebuilding, id, cause);
            }
        }
        self.remote.retain_problems(|id| image.remote_pointer(id).copied());
        for problem in self.remote.problems() {
            let cause = format!("offsets {} to {}: {}", problem.offsets.start, problem.offsets.end - 1, problem.error);
            lost.insert((problem.partition, problem.object), cause);
        }
        for ((id, _), cause) in lost {
            add_problem(&mut report.node.damaged, id, Some(cause));
        }
        if self.is_controller() {
            let mut points = self.points.status();
            let now_ms = self.clock.wall_ms();
            points.age_ms = points.newest.as_ref().map(|point| now_ms.saturating_sub(point.time_ms).max(0) as u64);
            report.points = Some(points);
            report.sweep = Some(self.sweep.status());
        }
        report
    }
}

fn add(sum: &mut TieringUsage, usage: TieringUsage) {
    sum.partitions += usage.partitions;
    sum.local_bytes += usage.local_bytes;
    sum.remote_bytes += usage.remote_bytes;
    sum.lag_bytes += usage.lag_bytes;
    sum.lag_ms = sum.lag_ms.max(usage.lag_ms);
}
