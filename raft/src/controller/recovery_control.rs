//! The operator's decisions after a quorum recovery: adopting logs, and finishing it.
//!
//! A *quorum recovery* restarts the metadata from one stopped node's copy, which may be out of
//! date. *Adopting* adds the partitions whose logs exist on brokers but not in that metadata.
//!
//! An adopted partition starts like a recovered one, without a leader, ISR or ELR. Its leader epoch
//! is the first epoch of new partitions, which the recovery raised above every epoch in the adopted
//! logs.

use super::mirror_control::first_history;
use super::tiering_control::enable_tiering;
use super::topic_control::{check_name, colliding_topic};
use super::{Batch, Controller, ControllerError};
use crate::ids::{LeaderEpoch, NodeId, PartitionEpoch, TopicId, TopicIdPartition};
use crate::image::tiering_configs::{DELETE_ON_DISABLE, REMOTE_STORAGE_ENABLE};
use crate::image::{COORDINATOR_TOPICS, MetadataImage};
use crate::record::{Cause, ConfigResource, LeaderRecoveryState, MetadataRecord, PartitionRegistration, ReplicaList};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A step of a quorum recovery.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RecoveryCommand {
    /// Adds a topic, or further partitions of one, for logs that the metadata lacks.
    Adopt {
        /// The topic id of the logs.
        topic_id: TopicId,
        /// The topic's name, which the logs do not store.
        name: String,
        /// The brokers that have each partition's log. Gaps become empty partitions.
        holders: BTreeMap<i32, BTreeSet<NodeId>>,
    },
    /// Resumes the deletion of logs that the metadata does not list, retention, compaction and the
    /// balancer. Can be repeated.
    Finish,
    /// Tiers these topics again, because only the bucket has their older records.
    ResumeTiering(BTreeSet<TopicId>),
}

impl Controller {
    pub(super) fn recovery_command(&self, batch: &mut Batch, command: RecoveryCommand) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        match (command, image.cluster.history().is_recovering()) {
            (RecoveryCommand::Finish, true) => batch.push_without_event(MetadataRecord::RecoveryFinished),
            (RecoveryCommand::Finish | RecoveryCommand::ResumeTiering(_), false) => Ok(()),
            (RecoveryCommand::ResumeTiering(topics), true) => batch
                .push(Cause::TieringChanged, topics.into_iter().filter_map(|id| resume_tiering(&image, id)).collect()),
            (RecoveryCommand::Adopt { .. }, false) => Err(invalid("no quorum recovery is in progress".to_owned())),
            (RecoveryCommand::Adopt { topic_id, name, holders }, true) => {
                let mut records = topic_records(&image, topic_id, &name)?;
                let cause = if records.is_empty() { Cause::PartitionsRequested } else { Cause::TopicCreationRequested };
                let first = image.topics.by_id(topic_id).map_or(0, |topic| topic.partitions.len() as i32);
                let Some((&last, last_holders)) = holders.range(first..).next_back() else {
                    return Err(invalid(format!("no running broker has an unknown partition of topic id {topic_id}")));
                };
                if last - first >= self.config.partitions_per_request_max {
                    return Err(invalid(format!("partition {last} exceeds the limit of partitions per request")));
                }
                let is_mirrored = image.mirrors().topic(topic_id).is_some_and(|topic| topic.state.is_mirrored());
                let mut histories = Vec::new();
                for partition in first..=last {
                    let registration = adopted(&image, &name, holders.get(&partition).unwrap_or(last_holders))?;
                    records.push(MetadataRecord::Partition { topic_id, partition, registration });
                    if is_mirrored {
                        // The mirror added the partition, so all epochs in its log are mirrored.
                        histories.push(first_history(TopicIdPartition { topic_id, partition }, LeaderEpoch(0)));
                    }
                }
                records.extend(histories);
                batch.push(cause, records)
            }
        }
    }
}

fn invalid(why: String) -> ControllerError {
    ControllerError::InvalidRequest(why)
}

/// The record that enables a topic's tiering. `None` if the topic is unknown or tiered already, or
/// if an operator has switched its tiering off.
fn resume_tiering(image: &MetadataImage, id: TopicId) -> Option<MetadataRecord> {
    let topic: &str = &image.topics.by_id(id)?.name;
    let is_switched_off = image.configs.topic(topic, REMOTE_STORAGE_ENABLE) == Some("false")
        && image.configs.topic(topic, DELETE_ON_DISABLE) == Some("true");
    (!image.is_tiered(id) && !is_switched_off).then(|| enable_tiering(topic))
}

/// The records that create the topic; none if it exists.
fn topic_records(image: &MetadataImage, id: TopicId, name: &str) -> Result<Vec<MetadataRecord>, ControllerError> {
    match image.topics.by_id(id) {
        Some(topic) if *topic.name == *name => return Ok(Vec::new()),
        Some(topic) => return Err(invalid(format!("topic id {id} belongs to topic {}", topic.name))),
        None => check_name(name)?,
    }
    if let Some(other) = image.topics.by_name(name).map(|_| name).or_else(|| colliding_topic(image, name)) {
        return Err(ControllerError::TopicAlreadyExists(other.to_owned()));
    }
    // The topic's configs are lost, and the defaults could delete its records.
    let configs: &[_] = match COORDINATOR_TOPICS.contains(&name) {
        true => &[("cleanup.policy", "compact")],
        false => &[("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")],
    };
    let mut records = vec![MetadataRecord::Topic { name: name.into(), id }];
    records.extend(configs.iter().map(|&(config, value)| MetadataRecord::Config {
        resource: ConfigResource::topic(name),
        name: config.to_owned(),
        value: Some(value.to_owned()),
    }));
    Ok(records)
}

fn adopted(
    image: &MetadataImage,
    topic: &str,
    holders: &BTreeSet<NodeId>,
) -> Result<PartitionRegistration, ControllerError> {
    let directories = holders.iter().map(|id| {
        let broker = image.cluster.broker(*id).ok_or(ControllerError::BrokerIdNotRegistered(*id))?;
        let usable = broker.record.directories.iter().find(|directory| directory.state.is_usable());
        usable.map(|directory| directory.id).ok_or_else(|| invalid(format!("the disk of broker {id} is offline")))
    });
    Ok(PartitionRegistration {
        replicas: holders.iter().copied().collect(),
        directories: directories.collect::<Result<_, _>>()?,
        isr: ReplicaList::new(),
        elr: ReplicaList::new(),
        last_known_elr: ReplicaList::new(),
        recovery_state: LeaderRecoveryState::Recovered,
        leader: NodeId::NONE,
        leader_epoch: image.topics.epoch_floors.of(topic),
        partition_epoch: PartitionEpoch(0),
        adding: ReplicaList::new(),
        removing: ReplicaList::new(),
    })
}
