//! ISR changes, elections and leader rebalancing. Together with [`super::topic_control`], this
//! corresponds to Kafka's `ReplicationControlManager`.

use super::cluster_control::ClusterControl;
use super::partition_change_builder::TopicRules;
use super::{
    AlterPartitionRequest, Batch, ControllerError, ControllerResponse, ControllerResult, ElectLeadersRequest,
    ElectedLeader, Election, ElectionRequest, IsrChange, Suitability,
};
use crate::ids::{BrokerEpoch, NodeId, TopicIdPartition, TopicPartition};
use crate::image::MetadataImage;
use crate::mutation::mutation;
use crate::record::{
    Cause, ConfigResource, ConfigResourceType, LeaderRecoveryState, MetadataRecord, PartitionChange,
    PartitionRegistration, ReplicaList,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most elections in one request, whose changes must fit into one log entry.
const ELECTIONS_MAX: usize = 10_000;

pub(super) struct PartitionControl<'c> {
    pub(super) cluster: &'c ClusterControl,
}

impl PartitionControl<'_> {
    // ---- ISR ----

    pub(super) fn alter_partition(&self, batch: &mut Batch, request: &AlterPartitionRequest) -> ControllerResult {
        ClusterControl::check_broker_epoch(batch.image(), request.broker, request.epoch)?;
        let alter = |change: &IsrChange| self.alter_one(batch, request.broker, change);
        Ok(ControllerResponse::AlterPartition(request.partitions.iter().map(alter).collect()))
    }

    fn alter_one(
        &self,
        batch: &mut Batch,
        leader: NodeId,
        change: &IsrChange,
    ) -> Result<PartitionRegistration, ControllerError> {
        let image = batch.image().clone();
        let id = change.partition;
        let topic = image.topics.by_id(id.topic_id).ok_or(ControllerError::UnknownTopicId)?;
        let partition = topic.partition(id.partition).ok_or(ControllerError::UnknownTopicOrPartition)?;
        self.check_isr_change(&image, partition, leader, change)?;
        let isr: ReplicaList = change.isr.iter().map(|(replica, _)| *replica).collect();
        let min_isr = image.min_isr(&topic.name, partition.replication_factor());
        let mut joining = isr.iter().copied().filter(|replica| !partition.isr.contains(replica));
        if let Some(slow) = joining.find(|r| image.cluster.excludes_slow_replica(partition, *r, &isr, min_isr)) {
            return Err(ControllerError::IneligibleReplica(slow, "its disk is slow".to_owned()));
        }
        let builder =
            TopicRules::of(&image, &topic.name).builder(id, partition).isr(isr).recovery_state(change.recovery_state);
        if let Some(record) = self.cluster.build(&image, id, partition, builder) {
            batch.push(Cause::IsrProposed { leader }, vec![record])?;
        }
        let after = batch.image().partition(id).ok_or(ControllerError::UnknownTopicOrPartition)?;
        Ok(after.as_ref().clone())
    }

    /// Checks for stale epochs first, then for an invalid ISR and ineligible members.
    fn check_isr_change(
        &self,
        image: &MetadataImage,
        partition: &PartitionRegistration,
        leader: NodeId,
        change: &IsrChange,
    ) -> Result<(), ControllerError> {
        let invalid = |why: &str| Err(ControllerError::InvalidRequest(why.to_owned()));
        if change.leader_epoch < partition.leader_epoch && !mutation!(SkipEpochsOfIsrChange) {
            return Err(ControllerError::FencedLeaderEpoch);
        }
        if change.leader_epoch > partition.leader_epoch {
            return Err(ControllerError::UnknownLeaderEpoch);
        }
        if partition.leader != leader {
            return invalid("only the leader can change the ISR");
        }
        let is_stale = change.partition_epoch != partition.partition_epoch && !mutation!(SkipEpochsOfIsrChange);
        if is_stale && !mutation!(SkipPartitionEpochOfIsrChange) {
            return Err(ControllerError::InvalidUpdateVersion);
        }
        if !change.isr.iter().any(|(replica, _)| *replica == leader) {
            return invalid("a leader cannot leave its own ISR");
        }
        for (i, (replica, epoch)) in change.isr.iter().enumerate() {
            if !partition.replicas.contains(replica) || change.isr[..i].iter().any(|(r, _)| r == replica) {
                return invalid("the ISR contains a duplicate, or a broker that is not a replica");
            }
            self.check_member(image, partition, *replica, *epoch)?;
        }
        if change.recovery_state == LeaderRecoveryState::Recovering {
            if partition.recovery_state == LeaderRecoveryState::Recovered {
                return invalid("the leader recovery state cannot change from recovered to recovering");
            }
            if change.isr.len() > 1 {
                return invalid("the ISR cannot expand while the leader is recovering");
            }
        }
        Ok(())
    }

    /// KIP-903: a replica is eligible only under the broker epoch in which it caught up.
    fn check_member(
        &self,
        image: &MetadataImage,
        partition: &PartitionRegistration,
        replica: NodeId,
        epoch: BrokerEpoch,
    ) -> Result<(), ControllerError> {
        let refuse = |why: &str| Err(ControllerError::IneligibleReplica(replica, why.to_owned()));
        let Some(broker) = image.cluster.broker(replica) else { return refuse("it is not registered") };
        if epoch != BrokerEpoch::UNKNOWN && epoch != broker.epoch() && !mutation!(SkipBrokerEpochOfMember) {
            return refuse("its broker epoch does not match");
        }
        if epoch == BrokerEpoch::UNKNOWN && !partition.isr.contains(&replica) {
            return refuse("its broker epoch is missing");
        }
        // Only new members are checked. If the controller left a replica with an impaired disk in
        // the ISR, that must not block other changes. Fenced and stopping brokers are in no ISR.
        if !partition.isr.contains(&replica)
            && self.cluster.suitability(image, partition, replica) < Suitability::LastResort
            && !mutation!(FencedBrokerJoinsIsr)
        {
            return refuse("it is fenced or shutting down, or its data directory is offline, stalled or full");
        }
        Ok(())
    }

    // ---- elections ----

    pub(super) fn elect_leaders(
        &self,
        batch: &mut Batch,
        request: &ElectLeadersRequest,
        now: Duration,
    ) -> ControllerResult {
        let election = match request.election {
            ElectionRequest::Preferred => Election::Preferred,
            ElectionRequest::Unclean => Election::Any,
        };
        let image = batch.image().clone();
        let partitions = request.partitions.clone().unwrap_or_else(|| partitions_needing(&image, election));
        let (mut seen, mut changes, mut results) = (BTreeSet::new(), Vec::new(), Vec::with_capacity(partitions.len()));
        for partition in partitions {
            if !seen.insert(partition.clone()) {
                continue;
            }
            let elected = self.elect_one(&image, &partition, election, now).and_then(|(elected, change)| {
                if changes.len() >= ELECTIONS_MAX {
                    return Err(ControllerError::NotReady(format!(
                        "a request can elect at most {ELECTIONS_MAX} leaders"
                    )));
                }
                changes.push(MetadataRecord::PartitionChange(change));
                Ok(elected)
            });
            results.push((partition, elected));
        }
        batch.push(Cause::ElectionRequested { unclean: election == Election::Any }, changes)?;
        Ok(ControllerResponse::ElectLeaders(results))
    }

    fn elect_one(
        &self,
        image: &MetadataImage,
        name: &TopicPartition,
        election: Election,
        now: Duration,
    ) -> Result<(ElectedLeader, PartitionChange), ControllerError> {
        let topic = image.topics.by_name(&name.topic).ok_or(ControllerError::UnknownTopicOrPartition)?;
        let partition = topic.partition(name.partition).ok_or(ControllerError::UnknownTopicOrPartition)?;
        if !needs_election(partition, election) {
            return Err(ControllerError::ElectionNotNeeded);
        }
        let id = TopicIdPartition { topic_id: topic.id, partition: name.partition };
        let mut builder = TopicRules::of(image, &topic.name).builder(id, partition).election(election);
        if election == Election::Any && self.cluster.log_reports.are_required(image, partition) {
            builder = self.cluster.with_best_log(image, id, partition, builder, now)?;
        }
        let built = self.cluster.decide(image, partition, builder);
        let elected = built.as_ref().and_then(|built| built.change.leader).filter(|leader| *leader != NodeId::NONE);
        match (elected, built) {
            (Some(leader), Some(built)) if election != Election::Preferred || partition.replicas[0] == leader => {
                if built.unclean {
                    tracing::warn!(partition = %name, leader = leader.0, "UNCLEAN leader election requested by an operator");
                }
                Ok((ElectedLeader { leader, unclean: built.unclean }, built.change))
            }
            _ if election == Election::Preferred => Err(ControllerError::PreferredLeaderNotAvailable),
            _ => Err(ControllerError::EligibleLeadersNotAvailable),
        }
    }

    /// Returns at most `limit` partitions to preferred leaders whose imbalance exceeds `percent`.
    pub(super) fn rebalance_leaders(&self, batch: &mut Batch, limit: usize, percent: u8) -> ControllerResult {
        let image = batch.image().clone();
        let imbalanced = imbalanced(&image, percent);
        let mut records = Vec::new();
        'topics: for topic in image.topics.iter().filter(|_| !imbalanced.is_empty()) {
            for (number, partition) in topic.iter().filter(|(_, p)| p.has_leader() && !p.has_preferred_leader()) {
                let preferred = partition.replicas[0];
                if !imbalanced.contains(&preferred) {
                    continue;
                }
                let suits = self.cluster.suitability(&image, partition, preferred) == Suitability::Good;
                if !partition.isr.contains(&preferred) || !suits {
                    continue;
                }
                let id = TopicIdPartition { topic_id: topic.id, partition: number };
                let builder = TopicRules::of(&image, &topic.name).builder(id, partition);
                records.extend(self.cluster.build(&image, id, partition, builder.election(Election::Preferred)));
                if records.len() >= limit {
                    break 'topics;
                }
            }
        }
        let count = u32::try_from(records.len()).unwrap_or(u32::MAX);
        batch.push(Cause::LeaderBalance, records)?;
        Ok(ControllerResponse::Rebalanced(count))
    }

    // ---- configs ----

    /// The partition changes that a config change requires: clears ELRs that it invalidates, and
    /// elects missing leaders if it enables unclean elections.
    pub(super) fn follow_configs(
        &self,
        before: &MetadataImage,
        after: &MetadataImage,
        resource: &ConfigResource,
    ) -> Vec<MetadataRecord> {
        let one = match resource.kind {
            ConfigResourceType::Topic => after.topics.by_name(&resource.name),
            _ => None,
        };
        let all = (*resource == ConfigResource::cluster()).then(|| after.topics.iter());
        let mut records = Vec::new();
        for topic in one.into_iter().chain(all.into_iter().flatten()) {
            let (old, new) = (TopicRules::of(before, &topic.name), TopicRules::of(after, &topic.name));
            if old == new {
                continue;
            }
            for (number, partition) in topic.iter() {
                let id = TopicIdPartition { topic_id: topic.id, partition: number };
                records.extend(self.cluster.build(after, id, partition, new.builder(id, partition)));
            }
        }
        records
    }
}

/// Active brokers for which more than `percent` of their preferred partitions are not led by them.
fn imbalanced(image: &MetadataImage, percent: u8) -> BTreeSet<NodeId> {
    let mut of_broker: BTreeMap<NodeId, (usize, usize)> = BTreeMap::new();
    // At 0 percent only the missing partitions matter, which saves a lookup for each other one.
    for (_, partition) in image.topics.partitions().filter(|(_, p)| percent > 0 || !p.has_preferred_leader()) {
        if let Some(preferred) = partition.replicas.first() {
            let (preferred_count, missing) = of_broker.entry(*preferred).or_default();
            *preferred_count += 1;
            *missing += usize::from(!partition.has_preferred_leader());
        }
    }
    let lacks = |(preferred_count, missing): &(usize, usize)| missing * 100 > preferred_count * usize::from(percent);
    let lacking = of_broker.into_iter().filter(|(_, counts)| lacks(counts)).map(|(id, _)| id);
    lacking.filter(|id| image.cluster.is_active(*id)).collect()
}

fn needs_election(partition: &PartitionRegistration, election: Election) -> bool {
    if election == Election::Preferred { !partition.has_preferred_leader() } else { !partition.has_leader() }
}

/// The partitions that need an election of this kind.
fn partitions_needing(image: &MetadataImage, election: Election) -> Vec<TopicPartition> {
    let of_topic = |topic: &'_ std::sync::Arc<crate::image::TopicImage>| {
        let partitions = topic.iter().filter(|(_, p)| needs_election(p, election)).map(|(number, _)| number);
        let name = topic.name.clone();
        partitions.map(|partition| TopicPartition { topic: name.clone(), partition }).collect::<Vec<_>>()
    };
    image.topics.iter_by_name().flat_map(of_topic).collect()
}
