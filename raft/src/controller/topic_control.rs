//! Creates and deletes topics, and adds partitions (part of Kafka's `ReplicationControlManager`).
//!
//! A request's `budget` is the number of partitions that it may still create. As in Kafka, -1 for
//! the partition count or the replication factor means the default.

use super::capped_topics;
use super::cluster_control::ClusterControl;
use super::mirror_control::check_may_grow;
use super::partition_control::PartitionControl;
use super::reassignment::checked_replicas;
use super::schemas_control::check_unclaimed;
use super::tiering_control::TieringRules;
use super::{
    Batch, ControllerConfig, ControllerError, ControllerResponse, ControllerResult, CreatePartitionsRequest,
    CreateTopicsRequest, EnsureInternalTopicRequest, Fitness, NewPartitions, NewTopic, Placement, PlacementBroker,
    TopicCreated, TopicDeleted, TopicRef,
};
use crate::controller::matched_names::MatchedNames;
use crate::controller::topic_rules;
use crate::ids::{DirectoryId, NodeId, PartitionEpoch, TopicId};
use crate::image::{BrokerRegistration, MetadataImage, TopicImage, config_def};
use crate::record::{
    Cause, ConfigResource, DirectoryList, LeaderRecoveryState, MetadataRecord, PartitionRegistration, ReplicaList,
};
use rand::Rng;
use rand::rngs::StdRng;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// Kafka's limit: a log directory's name has to hold the topic's name, a dash and a number.
const TOPIC_NAME_MAX: usize = 249;

/// A new topic's valid configs and placed partitions.
pub(super) struct TopicPlan {
    configs: BTreeMap<String, String>,
    pub(super) partitions: Vec<PartitionRegistration>,
}

impl TopicPlan {
    pub(super) fn into_records(self, topic: &str, id: TopicId) -> Vec<MetadataRecord> {
        let mut records = vec![MetadataRecord::Topic { name: topic.into(), id }];
        for (name, value) in self.configs {
            records.push(MetadataRecord::Config { resource: ConfigResource::topic(topic), name, value: Some(value) });
        }
        for (partition, registration) in (0..).zip(self.partitions) {
            records.push(MetadataRecord::Partition { topic_id: id, partition, registration });
        }
        records
    }
}

pub(super) struct TopicControl<'c> {
    pub(super) config: &'c ControllerConfig,
    pub(super) cluster: &'c ClusterControl,
    pub(super) random: &'c mut StdRng,
}

impl TopicControl<'_> {
    // ---- creation ----

    pub(super) fn create_topics(&mut self, batch: &mut Batch, request: &CreateTopicsRequest) -> ControllerResponse {
        let mut budget = self.config.partitions_per_request_max;
        batch.examined += request.topics.len();
        let mut seen = BTreeSet::new();
        let names = request.topics.iter().map(|topic| &topic.name);
        let named_twice: BTreeSet<_> = names.filter(|name| !seen.insert(*name)).collect();
        let create = |topic: &NewTopic| {
            if named_twice.contains(&topic.name) {
                return Err(ControllerError::InvalidRequest(format!("Topic {} is named twice.", topic.name)));
            }
            self.create_one(batch, Cause::TopicCreationRequested, topic, request.validate_only, &mut budget)
        };
        ControllerResponse::CreateTopics(request.topics.iter().map(create).collect())
    }

    pub(super) fn create_one(
        &mut self,
        batch: &mut Batch,
        cause: Cause,
        topic: &NewTopic,
        validate_only: bool,
        budget: &mut i32,
    ) -> Result<TopicCreated, ControllerError> {
        let image = batch.image().clone();
        let mut plan = self.plan(&image, &batch.names, topic, *budget)?;
        let resource = ConfigResource::topic(&topic.name);
        let tiering = TieringRules::new(&image, self.cluster, &resource);
        tiering.check_change(&BTreeMap::new(), &plan.configs)?;
        // After the check, so that a client that has not chosen tiering cannot be refused for it.
        if cause != Cause::InternalTopicNeeded {
            tiering.add_default(&mut plan.configs);
        }
        let mut created = TopicCreated {
            id: TopicId::NONE,
            partitions: plan.partitions.len() as i32,
            replication_factor: plan.partitions.first().map_or(0, |first| first.replicas.len() as i16),
        };
        *budget -= created.partitions;
        if validate_only {
            return Ok(created);
        }
        created.id = self.fresh_topic_id(&image);
        let mut records = plan.into_records(&topic.name, created.id);
        if topic.replication_factor == -1 && topic.assignments.is_empty() {
            let setting = self.config.default_replication_factor;
            records.extend(capped_topics::mark(&image, setting, &topic.name, created.id));
        }
        batch.push(cause, records)?;
        tracing::info!(topic = %topic.name, id = %created.id, partitions = created.partitions, "topic created");
        Ok(created)
    }

    pub(super) fn plan(
        &mut self,
        image: &MetadataImage,
        names: &MatchedNames,
        topic: &NewTopic,
        budget: i32,
    ) -> Result<TopicPlan, ControllerError> {
        check_name(&topic.name)?;
        if image.topics.by_name(&topic.name).is_some() {
            return Err(ControllerError::TopicAlreadyExists(topic.name.clone()));
        }
        if let Some(other) = colliding_topic(image, &topic.name) {
            return Err(ControllerError::InvalidTopic(format!(
                "Topic '{}' collides with existing topic: {other}",
                topic.name
            )));
        }
        let mut configs = BTreeMap::new();
        let resource = ConfigResource::topic(&topic.name);
        for (name, value) in &topic.configs {
            // Kafka: a config named without a value means its default.
            let Some(value) = value else { continue };
            let value = &config_def::normalize(resource.kind, name, value);
            config_def::validate(&resource, name, value)?;
            super::config_control::check_finalized(image, name, value)?;
            configs.insert(name.clone(), value.clone());
        }
        let replicas = if topic.assignments.is_empty() {
            self.assign_automatically(image, names, topic, &configs, budget)?
        } else {
            let replicas = manual_assignment(image, topic, budget)?;
            let replication_factor = replicas.first().map_or(0, ReplicaList::len);
            topic_rules::check_matched_topic(image, names, &topic.name, replicas.len(), replication_factor, &configs)?;
            replicas
        };
        let partitions = replicas.into_iter().map(|replicas| self.new_partition(image, &topic.name, replicas));
        Ok(TopicPlan { configs, partitions: partitions.collect::<Result<_, _>>()? })
    }

    fn assign_automatically(
        &mut self,
        image: &MetadataImage,
        names: &MatchedNames,
        topic: &NewTopic,
        configs: &BTreeMap<String, String>,
        budget: i32,
    ) -> Result<Vec<ReplicaList>, ControllerError> {
        let partitions = match topic.partitions {
            -1 => self.config.default_partitions,
            n if n > 0 => n,
            _ => {
                let why = "Number of partitions was set to an invalid non-positive value.";
                return Err(ControllerError::InvalidPartitions(why.into()));
            }
        };
        check_budget(partitions, budget)?;
        let replication_factor = match topic.replication_factor {
            -1 => capped_topics::default_factor(image, self.config.default_replication_factor),
            n if n > 0 => n as usize,
            _ => {
                let why = "Replication factor must be larger than 0.";
                return Err(ControllerError::InvalidReplicationFactor(why.into()));
            }
        };
        // Before the placement, because a refused topic does not use up the request's budget.
        topic_rules::check_matched_topic(image, names, &topic.name, partitions as usize, replication_factor, configs)?;
        self.place(image, [], partitions, replication_factor)
    }

    fn place(
        &mut self,
        image: &MetadataImage,
        existing: impl IntoIterator<Item = ReplicaList>,
        partitions: i32,
        replication_factor: usize,
    ) -> Result<Vec<ReplicaList>, ControllerError> {
        // A stopping or stopped broker counts like a fenced one, as a last resort, so that topics
        // can be created during a rolling restart.
        let takes_partitions = |b: &&BrokerRegistration| !image.is_cordoned(b.id());
        let brokers = image.cluster.brokers().map(Arc::as_ref).filter(takes_partitions).map(|b| PlacementBroker {
            id: b.id(),
            rack: b.record.rack.clone(),
            fitness: self.cluster.fitness(image, b),
        });
        let mut placement = Placement::new(brokers.collect(), self.random).after(existing);
        let available = placement.len();
        let placed: Option<Vec<ReplicaList>> = (0..partitions).map(|_| placement.place(replication_factor)).collect();
        placed.ok_or_else(|| {
            let why = if available < replication_factor {
                format!(
                    "Unable to replicate the partition {replication_factor} time(s): The target replication factor of \
                     {replication_factor} cannot be reached because only {available} broker(s) are registered and take new partitions."
                )
            } else {
                format!(
                    "Unable to replicate the partition {replication_factor} time(s): All brokers are currently fenced."
                )
            };
            ControllerError::InvalidReplicationFactor(why)
        })
    }

    /// The initial state of a partition. The ISR has the replicas on active brokers, without
    /// stalled or full disks unless that leaves none. Its first healthy member leads, or else its
    /// first.
    fn new_partition(
        &mut self,
        image: &MetadataImage,
        topic: &str,
        replicas: ReplicaList,
    ) -> Result<PartitionRegistration, ControllerError> {
        let directories: DirectoryList = replicas.iter().map(|r| self.directory_on(image, *r)).collect();
        let up = |at: usize| image.cluster.is_active(replicas[at]) && directories[at] != DirectoryId::NONE;
        let all_up: ReplicaList = (0..replicas.len()).filter(|at| up(*at)).map(|at| replicas[at]).collect();
        let appendable: ReplicaList = all_up.iter().copied().filter(|id| self.cluster.can_append(*id)).collect();
        let isr = if appendable.is_empty() { all_up } else { appendable };
        let is_fit =
            |id: &&NodeId| image.cluster.broker(**id).is_some_and(|b| self.cluster.fitness(image, b) == Fitness::Fit);
        let Some(leader) = isr.iter().find(is_fit).or_else(|| isr.first()).copied() else {
            return Err(ControllerError::InvalidReplicaAssignment(
                "All brokers of a partition are fenced, shutting down or without a usable directory.".into(),
            ));
        };
        Ok(PartitionRegistration {
            replicas,
            directories,
            isr,
            elr: ReplicaList::new(),
            last_known_elr: ReplicaList::new(),
            recovery_state: LeaderRecoveryState::Recovered,
            leader,
            leader_epoch: image.topics.epoch_floors.of(topic),
            partition_epoch: PartitionEpoch(0),
            adding: ReplicaList::new(),
            removing: ReplicaList::new(),
        })
    }

    fn directory_on(&mut self, image: &MetadataImage, broker: NodeId) -> DirectoryId {
        let Some(broker) = image.cluster.broker(broker) else { return DirectoryId::NONE };
        let usable: Vec<DirectoryId> =
            broker.record.directories.iter().filter(|d| d.state.is_usable()).map(|d| d.id).collect();
        let at = self.random.next_u32() as usize % usable.len().max(1);
        usable.get(at).copied().unwrap_or(DirectoryId::NONE)
    }

    pub(super) fn fresh_topic_id(&mut self, image: &MetadataImage) -> TopicId {
        loop {
            let bits = (u128::from(self.random.next_u64()) << 64) | u128::from(self.random.next_u64());
            let id = TopicId(uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid());
            // A leading dash would read as a flag on a command line.
            if id.0 != Uuid::nil() && image.topics.by_id(id).is_none() && !id.to_string().starts_with('-') {
                return id;
            }
        }
    }

    // ---- internal topics ----

    pub(super) fn ensure_internal_topic(
        &mut self,
        batch: &mut Batch,
        request: &EnsureInternalTopicRequest,
    ) -> ControllerResult {
        let image = batch.image().clone();
        if let Some(topic) = image.topics.by_name(&request.name) {
            PartitionControl { cluster: self.cluster }.grow_internal_topic(batch, topic, request.replication_factor)?;
            return Ok(ControllerResponse::InternalTopic { id: topic.id });
        }
        // While the first brokers are still arriving, wait for them rather than acknowledge offset
        // commits on a single replica.
        let expected = image.cluster.expected_brokers();
        let replication_factor = (request.replication_factor.max(1) as usize).min(expected);
        let active = image.cluster.brokers().filter(|b| b.is_active()).count();
        let needed_active = image.min_isr(&request.name, replication_factor);
        if image.cluster.len() < replication_factor || active < needed_active {
            return Err(ControllerError::NotReady(format!(
                "{} requires {replication_factor} brokers, {needed_active} of them active, but {} are registered and \
                 {active} active",
                request.name,
                image.cluster.len()
            )));
        }
        let topic = NewTopic {
            name: request.name.clone(),
            partitions: request.partitions,
            replication_factor: replication_factor as i16,
            assignments: BTreeMap::new(),
            configs: request.configs.clone(),
        };
        let mut budget = self.config.partitions_per_request_max;
        let validate_only = false;
        let created = self.create_one(batch, Cause::InternalTopicNeeded, &topic, validate_only, &mut budget)?;
        Ok(ControllerResponse::InternalTopic { id: created.id })
    }

    // ---- deletion ----

    pub(super) fn delete_topics(&mut self, batch: &mut Batch, topics: &[TopicRef]) -> ControllerResponse {
        let delete = |topic: &TopicRef| {
            let image = batch.image().clone();
            let found = match topic {
                TopicRef::Name(name) => image.topics.by_name(name).ok_or(ControllerError::UnknownTopicOrPartition)?,
                TopicRef::Id(id) => image.topics.by_id(*id).ok_or(ControllerError::UnknownTopicId)?,
            };
            check_deletable(&image, found)?;
            let mut records = vec![MetadataRecord::RemoveTopic { topic_id: found.id }];
            records.extend(capped_topics::unmark(&image, found.id));
            batch.push(Cause::TopicDeletionRequested, records)?;
            tracing::info!(topic = %found.name, id = %found.id, "topic deleted");
            Ok(TopicDeleted { name: found.name.clone(), id: found.id })
        };
        ControllerResponse::DeleteTopics(topics.iter().map(delete).collect())
    }

    // ---- more partitions ----

    pub(super) fn create_partitions(
        &mut self,
        batch: &mut Batch,
        request: &CreatePartitionsRequest,
    ) -> ControllerResponse {
        let mut budget = self.config.partitions_per_request_max;
        let add = |topic: &NewPartitions| {
            // First, because `rookery mirror attach` on another cluster reads the source's cluster
            // id from this refusal, also for `_schemas`.
            check_may_grow(batch.image(), &topic.topic)?;
            check_unclaimed(batch.image(), &topic.topic, "add partitions")?;
            self.add_partitions(batch, Cause::PartitionsRequested, topic, request.validate_only, &mut budget)
        };
        ControllerResponse::CreatePartitions(request.topics.iter().map(add).collect())
    }

    pub(super) fn add_partitions(
        &mut self,
        batch: &mut Batch,
        cause: Cause,
        request: &NewPartitions,
        validate_only: bool,
        budget: &mut i32,
    ) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        let topic = image.topics.by_name(&request.topic).ok_or(ControllerError::UnknownTopicOrPartition)?;
        let present = topic.partitions.len() as i32;
        let invalid = |why: String| Err(ControllerError::InvalidPartitions(why));
        if request.count == present {
            return invalid(format!("Topic already has {present} partition(s)."));
        }
        if request.count < present {
            return invalid(format!(
                "The topic {} currently has {present} partition(s); {} would not be an increase.",
                request.topic, request.count
            ));
        }
        let additional = request.count - present;
        if let Some(assignments) = request.assignments.as_ref().filter(|all| all.len() != additional as usize) {
            return Err(ControllerError::InvalidReplicaAssignment(format!(
                "Attempted to add {additional} additional partition(s), but only {} assignment(s) were specified.",
                assignments.len()
            )));
        }
        topic_rules::check_partitions(&image, &topic.name, request.count as usize)?;
        check_budget(additional, *budget)?;
        let replication_factor = topic.partitions.first().map_or(1, |first| first.replication_factor());
        let replicas = match &request.assignments {
            None => self.place(&image, topic.partitions.iter().map(|p| p.target()), additional, replication_factor)?,
            Some(assignments) => {
                let check = |list: &Vec<NodeId>| checked_replicas(&image, list, Some(replication_factor));
                assignments.iter().map(check).collect::<Result<Vec<_>, _>>()?
            }
        };
        let mut records = Vec::new();
        for (partition, replicas) in (present..).zip(replicas) {
            let registration = self.new_partition(&image, &topic.name, replicas)?;
            records.push(MetadataRecord::Partition { topic_id: topic.id, partition, registration });
        }
        *budget -= additional;
        if validate_only { Ok(()) } else { batch.push(cause, records) }
    }
}

fn check_budget(partitions: i32, budget: i32) -> Result<(), ControllerError> {
    if partitions > budget {
        return Err(ControllerError::PolicyViolation(format!(
            "Excessively large number of partitions per request: {partitions} more, {budget} left."
        )));
    }
    Ok(())
}

fn manual_assignment(
    image: &MetadataImage,
    topic: &NewTopic,
    budget: i32,
) -> Result<Vec<ReplicaList>, ControllerError> {
    let count = topic.assignments.len() as i32;
    if topic.replication_factor != -1 || (topic.partitions != -1 && topic.partitions != count) {
        return Err(ControllerError::InvalidRequest(
            "Both numPartitions or replicationFactor and replicasAssignments were set.".into(),
        ));
    }
    if !topic.assignments.keys().copied().eq(0..count) {
        return Err(ControllerError::InvalidReplicaAssignment(
            "partitions should be a consecutive 0-based integer sequence".into(),
        ));
    }
    check_budget(count, budget)?;
    let replication_factor = topic.assignments.values().next().map(Vec::len);
    topic.assignments.values().map(|list| checked_replicas(image, list, replication_factor)).collect()
}

/// Kafka's rule for topic names.
pub(crate) fn check_name(name: &str) -> Result<(), ControllerError> {
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let why = if name.is_empty() {
        "the empty string is not allowed".to_owned()
    } else if name == "." || name == ".." {
        "'.' or '..' is not allowed".to_owned()
    } else if name.len() > TOPIC_NAME_MAX {
        format!("the length of the name is longer than the max allowed length {TOPIC_NAME_MAX}")
    } else if !name.chars().all(legal) {
        "it contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'".to_owned()
    } else {
        return Ok(());
    };
    Err(ControllerError::InvalidTopic(format!("Topic name is invalid: {why}")))
}

/// A topic whose metric names would be the same, because both write '.' as '_' there.
pub(super) fn colliding_topic<'i>(image: &'i MetadataImage, name: &str) -> Option<&'i str> {
    if !name.contains(['.', '_']) {
        return None;
    }
    // Follows only the spellings with which some topic starts. A scan of all topics for each new
    // one would make the creation of thousands take quadratic time.
    let first_from = |start: &str| image.topics.iter_by_name_from(start).next().map(|topic| &*topic.name);
    let mut parts = name.split(['.', '_']);
    let mut spellings = vec![parts.next()?.to_owned()];
    for part in parts {
        let longer = spellings.iter().flat_map(|start| [format!("{start}.{part}"), format!("{start}_{part}")]);
        spellings = longer.filter(|start| first_from(start).is_some_and(|topic| topic.starts_with(start))).collect();
    }
    spellings.iter().find_map(|spelling| first_from(spelling).filter(|topic| topic == spelling))
}

/// Refuses the deletion of a topic that the schema registry owns, that has deletion protection, or
/// that a mirror is promoting (making writable).
pub fn check_deletable(image: &MetadataImage, topic: &TopicImage) -> Result<(), ControllerError> {
    check_unclaimed(image, &topic.name, "delete it")?;
    topic_rules::check_unprotected(image, &topic.name, "delete it")?;
    // The topic holds the only record of the write block that its mirror put on the source.
    if image.mirrors().topic(topic.id).is_some_and(|topic| topic.state.is_promoting()) {
        let cause = format!("Topic {} is being promoted: cancel that with `rookery mirror resume`.", topic.name);
        return Err(ControllerError::PolicyViolation(cause));
    }
    Ok(())
}
