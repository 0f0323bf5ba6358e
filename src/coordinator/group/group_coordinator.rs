//! [`GroupCoordinator`]: routes each request to the *shard* of its group, the state machine of its
//! partition of `__consumer_offsets`.

use super::config::GroupConfig;
use super::modern::{GroupError, GroupType, ProtocolConfigs};
use super::record_limit::RecordLimit;
use super::shard::GroupShard;
use super::types::*;
use crate::{
    Access, Coordinator, CoordinatorError, CoordinatorLog, CoordinatorRuntime, Elections, Now, ReplicaLog,
    RuntimeConfig, ShardOutput,
};
use futures_util::future::join_all;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rookery_base::state_budget::StateBudget;
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::delta::MetadataDelta;
use rookery_raft::ids::{LeaderEpoch, NodeId};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::topic_configs::TopicConfigs;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The partition of `__consumer_offsets` that holds `group_id`: the absolute value of Java's
/// `String.hashCode` (over UTF-16), modulo the number of partitions.
///
/// The hash `i32::MIN` counts as 0, as in Kafka's `Utils.abs`. Kafka's `toPositive`, which clears
/// the sign bit, is for record keys and gives other partitions.
pub fn partition_of(group_id: &str, partitions: i32) -> i32 {
    let hash = group_id.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    hash.checked_abs().unwrap_or(0) % partitions.max(1)
}

/// The leader of the group's partition of `__consumer_offsets`, if there is one.
pub fn coordinator_of(image: &MetadataImage, group: &str) -> Option<NodeId> {
    let topic = image.topics.by_name(GROUP_METADATA_TOPIC)?;
    let partition = topic.partition(partition_of(group, i32::try_from(topic.partitions.len()).ok()?))?;
    partition.has_leader().then_some(partition.leader)
}

/// All groups that this broker coordinates. Cheap to share behind an `Arc`.
pub struct GroupCoordinator<L> {
    pub(crate) runtime: CoordinatorRuntime<GroupShard, L>,
    record_limit: RecordLimit,
    protocol_configs: Arc<ProtocolConfigs>,
}

/// Extracts the expected variant of a response. A shard responds with the variant of the request.
macro_rules! expect {
    ($response:expr, $pattern:pat => $value:expr) => {
        match $response {
            $pattern => $value,
            other => unreachable!("the response does not match the request: {other:?}"),
        }
    };
}

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// Creates a coordinator without shards. `random` seeds the member ids. The groups and offsets
    /// of all shards count against `budget`.
    pub fn new(
        config: GroupConfig,
        protocol_configs: ProtocolConfigs,
        random: impl Fn() -> u64 + Send + Sync + 'static,
        budget: StateBudget,
    ) -> Self {
        let mut runtime = RuntimeConfig::new(GROUP_METADATA_TOPIC, config.memory_bytes);
        runtime.limits.write_timeout = config.offset_commit_timeout;
        let config = Arc::new(config);
        let record_limit = RecordLimit::default();
        let shared = record_limit.clone();
        let protocol_configs = Arc::new(protocol_configs);
        let shared_configs = protocol_configs.clone();
        let factory = move |_partition| {
            GroupShard::new(config.clone(), StdRng::seed_from_u64(random()), &budget)
                .with_record_limit(shared.clone())
                .with_protocol_configs(shared_configs.clone())
        };
        Self { runtime: CoordinatorRuntime::new(factory, runtime), record_limit, protocol_configs }
    }

    pub fn protocol_configs(&self) -> &ProtocolConfigs {
        &self.protocol_configs
    }

    /// UNSUPPORTED_VERSION unless the protocol is finalized in the cluster and enabled here.
    pub fn check_enabled(&self, image: &MetadataImage, group_type: GroupType) -> Result<(), GroupError> {
        self.protocol_configs.check_enabled(image, group_type)
    }

    /// Applies `max.message.bytes` of `__consumer_offsets` to the records that groups write next.
    pub(crate) fn set_max_message_bytes(&self, bytes: usize) {
        self.record_limit.set_max_message_bytes(bytes);
    }

    /// The partition whose leader coordinates `group_id`.
    pub(super) fn partition_for(&self, group_id: &str) -> Result<i32, CoordinatorError> {
        let partitions = self.runtime.partition_count().ok_or(CoordinatorError::NotCoordinator)?;
        Ok(partition_of(group_id, partitions))
    }

    /// Loads a partition of `__consumer_offsets` from `log`, after this broker has become its
    /// leader in `epoch`.
    pub fn elected(&self, log: &Arc<L>, partition: i32, epoch: LeaderEpoch) {
        self.runtime.elected(log, partition, epoch);
    }

    /// Unloads a partition that this broker no longer leads.
    pub fn resigned(&self, partition: i32) {
        self.runtime.resigned(partition);
    }

    /// Unloads all partitions.
    pub async fn shutdown(&self) {
        self.runtime.shutdown().await;
    }

    async fn route(&self, group_id: &str, request: GroupRequest) -> Result<GroupResponse, CoordinatorError> {
        if group_id.is_empty() {
            return Err(CoordinatorError::InvalidGroupId);
        }
        self.route_any_id(group_id, request).await
    }

    /// Routes a request even with the empty group id, which Kafka still allows for offsets and
    /// DescribeGroups.
    async fn route_any_id(&self, group_id: &str, request: GroupRequest) -> Result<GroupResponse, CoordinatorError> {
        self.runtime.request(self.partition_for(group_id)?, request).await
    }

    /// Runs `operation` on the shard of `group_id`; see [`CoordinatorRuntime::call`].
    pub(super) async fn call<T: Send + 'static>(
        &self,
        group_id: &str,
        access: Access,
        operation: impl FnOnce(&mut GroupShard, Now, &mut ShardOutput<GroupShard>) -> T + Send + 'static,
    ) -> Result<T, CoordinatorError> {
        let counted = move |shard: &mut GroupShard, now, out: &mut ShardOutput<GroupShard>| {
            let result = operation(shard, now, out);
            shard.report_usage();
            result
        };
        self.runtime.call(self.partition_for(group_id)?, access, counted).await
    }

    /// JoinGroup. Returns when the group has a new generation, which can take up to the rebalance
    /// timeout.
    pub async fn join_group(&self, request: JoinGroupRequest) -> JoinGroupResponse {
        let (group_id, member_id) = (request.group_id.clone(), request.member_id.clone());
        match self.route(&group_id, GroupRequest::Join(request)).await {
            Ok(response) => expect!(response, GroupResponse::Join(joined) => joined),
            Err(error) => JoinGroupResponse::refused(member_id, error),
        }
    }

    /// SyncGroup. Returns when the leader's assignment is committed.
    pub async fn sync_group(&self, request: SyncGroupRequest) -> Result<SyncGroupResponse, CoordinatorError> {
        let group_id = request.group_id.clone();
        match self.route(&group_id, GroupRequest::Sync(request)).await {
            Ok(response) => Ok(expect!(response, GroupResponse::Sync(synced) => synced)),
            // Java's `poll` throws on this code from SyncGroup, but retries it in JoinGroup.
            Err(CoordinatorError::CoordinatorLoadInProgress) => Err(CoordinatorError::RebalanceInProgress),
            Err(error) => Err(error),
        }
    }

    /// Heartbeat. Succeeds while the coordinator loads, because the load restarts all sessions.
    pub async fn heartbeat(&self, request: HeartbeatRequest) -> Result<(), CoordinatorError> {
        let group_id = request.group_id.clone();
        match self.route(&group_id, GroupRequest::Heartbeat(request)).await {
            Ok(_) | Err(CoordinatorError::CoordinatorLoadInProgress) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// LeaveGroup, of one or several members.
    pub async fn leave_group(&self, request: LeaveGroupRequest) -> Result<Vec<LeftMember>, CoordinatorError> {
        let (group_id, members) = (request.group_id.clone(), request.members.clone());
        match self.route(&group_id, GroupRequest::Leave(request)).await {
            Ok(response) => Ok(expect!(response, GroupResponse::Leave(left) => left)),
            // The group does not exist. The response reports that for each member.
            Err(error @ CoordinatorError::UnknownMemberId) => {
                Ok(members.into_iter().map(|identity| LeftMember { identity, error: Some(error) }).collect())
            }
            Err(error) => Err(error),
        }
    }

    /// OffsetFetch for one group.
    pub async fn fetch_offsets(&self, request: OffsetFetchRequest) -> Result<Vec<FetchedTopic>, CoordinatorError> {
        let group_id = request.group_id.clone();
        let result = self.route_any_id(&group_id, GroupRequest::FetchOffsets(request)).await;
        let response = result.map_err(|error| match error {
            // Consumers before 3.9 treat COORDINATOR_NOT_AVAILABLE as fatal here.
            CoordinatorError::CoordinatorNotAvailable => CoordinatorError::CoordinatorLoadInProgress,
            error => error,
        })?;
        Ok(expect!(response, GroupResponse::FetchOffsets(topics) => topics))
    }

    /// OffsetDelete (KIP-496).
    pub async fn delete_offsets(&self, request: OffsetDeleteRequest) -> Result<PartitionErrors, CoordinatorError> {
        let group_id = request.group_id.clone();
        let response = self.route(&group_id, GroupRequest::DeleteOffsets(request)).await?;
        Ok(expect!(response, GroupResponse::DeleteOffsets(result) => result))
    }

    /// DescribeGroups. Returns one result per group, in the order of the request. Responses below
    /// version 6 must omit the error GROUP_ID_NOT_FOUND.
    pub async fn describe_groups(&self, group_ids: Vec<GroupId>) -> Vec<DescribedGroup> {
        let one = |group_id: GroupId| async move {
            match self.route_any_id(&group_id, GroupRequest::Describe(vec![group_id.clone()])).await {
                Ok(response) => expect!(response, GroupResponse::Describe(groups) => groups),
                Err(error) => vec![DescribedGroup {
                    group_id,
                    error: Some(error),
                    state: "",
                    is_paused: false,
                    protocol_type: "".into(),
                    protocol: "".into(),
                    members: Vec::new(),
                }],
            }
        };
        join_all(group_ids.into_iter().map(one)).await.into_iter().flatten().collect()
    }

    /// ListGroups: the groups this broker coordinates.
    pub async fn list_groups(&self, filter: &ListGroupsFilter) -> Result<Vec<ListedGroup>, CoordinatorError> {
        let one = |partition| self.runtime.request(partition, GroupRequest::List(filter.clone()));
        let (mut groups, partitions) = (Vec::new(), self.runtime.partitions());
        for (partition, listed) in partitions.iter().zip(join_all(partitions.iter().copied().map(one)).await) {
            match listed {
                Ok(response) => groups.extend(expect!(response, GroupResponse::List(listed) => listed)),
                // This broker's leadership is unconfirmed, and the partition may have no other
                // leader. A client would take a list without its groups for complete.
                Err(CoordinatorError::NotCoordinator) if self.runtime.partitions().contains(partition) => {
                    return Err(CoordinatorError::CoordinatorNotAvailable);
                }
                // The leadership has moved meanwhile, so another broker lists these groups.
                Err(CoordinatorError::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        let (_, limit) = filter.page();
        if groups.len() > limit {
            groups.select_nth_unstable_by(limit, |a: &ListedGroup, b| a.group_id.cmp(&b.group_id));
            groups.truncate(limit);
        }
        Ok(groups)
    }

    /// DeleteGroups. Returns one result per group.
    pub async fn delete_groups(&self, group_ids: Vec<GroupId>) -> Vec<(GroupId, Option<CoordinatorError>)> {
        let mut by_partition: BTreeMap<i32, Vec<GroupId>> = BTreeMap::new();
        let mut refused = Vec::new();
        for group_id in group_ids {
            match self.partition_for(&group_id) {
                Ok(partition) => by_partition.entry(partition).or_default().push(group_id),
                Err(error) => refused.push((group_id, Some(error))),
            }
        }
        let one = |(partition, ids): (i32, Vec<GroupId>)| async move {
            match self.runtime.request(partition, GroupRequest::DeleteGroups(ids.clone())).await {
                Ok(response) => expect!(response, GroupResponse::DeleteGroups(result) => result),
                Err(error) => ids.into_iter().map(|id| (id, Some(error))).collect(),
            }
        };
        refused.extend(join_all(by_partition.into_iter().map(one)).await.into_iter().flatten());
        refused
    }
}

/// The elections of the group coordinator.
pub type GroupElections = Elections<GroupCoordinator<ReplicaLog>>;

impl Coordinator for GroupCoordinator<ReplicaLog> {
    type Shard = GroupShard;
    const NAME: &'static str = "groups";

    fn runtime(&self) -> &CoordinatorRuntime<GroupShard, ReplicaLog> {
        &self.runtime
    }

    fn on_metadata_update(self: &Arc<Self>, _: &MetadataDelta, image: &Arc<MetadataImage>, configs: &TopicConfigs) {
        let max_message_bytes = configs.number(image, GROUP_METADATA_TOPIC, "max.message.bytes");
        self.set_max_message_bytes(usize::try_from(max_message_bytes).unwrap_or(0));
    }
}
