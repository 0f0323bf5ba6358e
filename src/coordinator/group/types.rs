//! The group coordinator's requests and responses, as plain structs. The handlers convert them from
//! and to wire messages.
//!
//! An error that concerns a whole request is the `Err` of its call. Fields named `error` stand for
//! the parts of Kafka's responses that have their own error code.

use crate::CoordinatorError;
use bytes::Bytes;
use rookery_raft::ids::{TopicId, TopicName};
use std::sync::Arc;

/// A group's id.
pub type GroupId = Arc<str>;
/// A member's id, chosen by the coordinator.
pub type MemberId = Arc<str>;

/// An assignment protocol that a member supports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinProtocol {
    /// For instance `range`.
    pub name: Arc<str>,
    /// Opaque to the coordinator; for consumers, the subscription.
    pub metadata: Bytes,
}

/// JoinGroup, versions 0–9.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinGroupRequest {
    pub group_id: GroupId,
    pub session_timeout_ms: i32,
    /// Milliseconds; version 0 has none and uses the session timeout.
    pub rebalance_timeout_ms: i32,
    /// Empty for a new member.
    pub member_id: MemberId,
    /// `group.instance.id` (KIP-345), from version 5.
    pub group_instance_id: Option<Arc<str>>,
    /// For instance `consumer`.
    pub protocol_type: Arc<str>,
    /// The protocols that the member supports, in order of preference.
    pub protocols: Vec<JoinProtocol>,
    /// From the request header.
    pub client_id: Arc<str>,
    /// As Kafka prints it: `/10.0.0.1`.
    pub client_host: Arc<str>,
    /// From version 4, a new dynamic member gets MEMBER_ID_REQUIRED and must join again with its id
    /// (KIP-394).
    pub requires_known_member_id: bool,
    /// From version 9, the response can make the leader skip the assignment (KIP-814).
    pub supports_skipping_assignment: bool,
}

/// A member in the leader's JoinGroup response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    pub member_id: MemberId,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<Arc<str>>,
    /// Its metadata for the chosen protocol.
    pub metadata: Bytes,
}

/// The response to a JoinGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinGroupResponse {
    /// `None` if the member has joined.
    pub error: Option<CoordinatorError>,
    /// -1 on an error.
    pub generation: i32,
    /// `None` on an error.
    pub protocol_type: Option<Arc<str>>,
    /// `None` on an error; versions below 7 send the empty string.
    pub protocol_name: Option<Arc<str>>,
    /// The leader's member id; empty on an error.
    pub leader: MemberId,
    /// The leader must skip the assignment, because the group keeps its current one.
    pub skip_assignment: bool,
    /// The member's id, also with MEMBER_ID_REQUIRED.
    pub member_id: MemberId,
    /// All members, for the leader only.
    pub members: Vec<JoinedMember>,
}

impl JoinGroupResponse {
    /// An error response.
    pub fn refused(member_id: MemberId, error: CoordinatorError) -> Self {
        Self {
            error: Some(error),
            generation: -1,
            protocol_type: None,
            protocol_name: None,
            leader: "".into(),
            skip_assignment: false,
            member_id,
            members: Vec::new(),
        }
    }
}

/// SyncGroup, versions 0–5.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncGroupRequest {
    pub group_id: GroupId,
    /// From the JoinGroup response.
    pub generation: i32,
    /// From the JoinGroup response.
    pub member_id: MemberId,
    /// From version 3.
    pub group_instance_id: Option<Arc<str>>,
    /// From version 5.
    pub protocol_type: Option<Arc<str>>,
    /// From version 5.
    pub protocol_name: Option<Arc<str>>,
    /// The assignment of each member. Empty unless the leader sends the request.
    pub assignments: Vec<(MemberId, Bytes)>,
}

/// The response to a SyncGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncGroupResponse {
    /// The group's protocol type.
    pub protocol_type: Option<Arc<str>>,
    /// The chosen protocol.
    pub protocol_name: Option<Arc<str>>,
    /// This member's assignment.
    pub assignment: Bytes,
}

/// Heartbeat, versions 0–4. The response has no fields but the error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatRequest {
    pub group_id: GroupId,
    /// The member's generation.
    pub generation: i32,
    pub member_id: MemberId,
    /// From version 3.
    pub group_instance_id: Option<Arc<str>>,
}

/// A member in a LeaveGroup request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberIdentity {
    /// Empty when an administrator removes a static member by its instance id.
    pub member_id: MemberId,
    /// From version 3.
    pub group_instance_id: Option<Arc<str>>,
}

/// LeaveGroup, versions 0–5; one member before version 3.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaveGroupRequest {
    pub group_id: GroupId,
    /// The members that leave.
    pub members: Vec<MemberIdentity>,
}

/// The result of a LeaveGroup for one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftMember {
    /// As in the request.
    pub identity: MemberIdentity,
    /// `None` if the member has left.
    pub error: Option<CoordinatorError>,
}

/// The offset to commit for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedPartition {
    pub partition: i32,
    /// The next offset to read.
    pub offset: i64,
    /// Leader epoch of the last record read, -1 for unknown (KIP-320).
    pub leader_epoch: i32,
    /// The client's metadata, stored unchanged.
    pub metadata: Arc<str>,
}

/// The offsets of one topic. The handler has resolved its name and id; an unknown id is
/// [`TopicId::NONE`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedTopic {
    pub name: TopicName,
    pub topic_id: TopicId,
    pub partitions: Vec<CommittedPartition>,
}

/// OffsetCommit, versions 2–10 (and older ones, as version 2).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetCommitRequest {
    pub group_id: GroupId,
    /// -1 if the client is not a member: an administrator, or a consumer that assigns its own
    /// partitions.
    pub generation: i32,
    /// Empty with generation -1.
    pub member_id: MemberId,
    /// From version 7.
    pub group_instance_id: Option<Arc<str>>,
    /// The offsets' retention in milliseconds, in versions 2–4 only. With `None`, the broker's
    /// setting applies.
    pub retention_ms: Option<i64>,
    /// From version 9, a missing group is GROUP_ID_NOT_FOUND. Older versions get
    /// ILLEGAL_GENERATION.
    pub knows_group_id_not_found: bool,
    /// The offsets to commit.
    pub topics: Vec<CommittedTopic>,
}

/// The error of each partition, by topic; `None` for success.
pub type PartitionErrors = Vec<(TopicName, Vec<(i32, Option<CoordinatorError>)>)>;

/// One topic of an OffsetFetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchTopic {
    pub name: TopicName,
    /// Its id, or [`TopicId::NONE`]. With an id, offsets that were committed to an older topic of
    /// that name are not returned.
    pub topic_id: TopicId,
    pub partitions: Vec<i32>,
}

/// OffsetFetch for one group, versions 1–10.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetFetchRequest {
    pub group_id: GroupId,
    /// `None`: every offset the group has.
    pub topics: Option<Vec<FetchTopic>>,
    /// Whether to wait for commits in progress (KIP-447), instead of returning the last committed
    /// offsets.
    pub require_stable: bool,
}

/// The offset of one partition; -1 if there is none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedOffset {
    pub partition: i32,
    /// The next offset to read, -1 for none.
    pub offset: i64,
    /// -1 for unknown.
    pub leader_epoch: i32,
    /// The metadata that was committed with the offset.
    pub metadata: Arc<str>,
}

/// The offsets of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedTopic {
    pub name: TopicName,
    /// As in the request; if that was for all topics, as stored with the offsets.
    pub topic_id: TopicId,
    pub partitions: Vec<FetchedOffset>,
}

/// OffsetDelete, version 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetDeleteRequest {
    pub group_id: GroupId,
    /// The partitions whose offsets to delete, by topic.
    pub topics: Vec<(TopicName, Vec<i32>)>,
}

/// A member as DescribeGroups shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    pub member_id: MemberId,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<Arc<str>>,
    /// The client id of its last JoinGroup.
    pub client_id: Arc<str>,
    /// The client host of its last JoinGroup.
    pub client_host: Arc<str>,
    /// Empty unless the group is stable.
    pub metadata: Bytes,
    pub assignment: Bytes,
}

/// DescribeGroups, versions 0–6, for one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedGroup {
    pub group_id: GroupId,
    /// GROUP_ID_NOT_FOUND is sent only from version 6. Older versions show a missing group as
    /// `Dead`, without an error.
    pub error: Option<CoordinatorError>,
    /// `Empty`, `PreparingRebalance`, `CompletingRebalance`, `Stable`, `Dead`.
    pub state: &'static str,
    pub is_paused: bool,
    /// Empty if no member has ever joined.
    pub protocol_type: Arc<str>,
    /// The chosen protocol, empty unless the group is stable.
    pub protocol: Arc<str>,
    pub members: Vec<DescribedMember>,
}

/// ListGroups, versions 0–5. An empty filter matches every group. Filters ignore case.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ListGroupsFilter {
    /// From version 4.
    pub states: Vec<String>,
    /// From version 5.
    pub types: Vec<String>,
}

impl ListGroupsFilter {
    /// ListGroups has no pages, so the admin API sends the position as one more type filter. An
    /// older broker ignores it, and lists all groups.
    pub const PAGE_PREFIX: &str = "rookery.page:";

    /// The type filter for the first `limit` groups from the id `first` on.
    pub fn page_filter(first: &str, limit: usize) -> String {
        format!("{}{limit}:{first}", Self::PAGE_PREFIX)
    }

    /// The first id and the most groups to list.
    pub(super) fn page(&self) -> (&str, usize) {
        let page = self.types.iter().find_map(|filter| {
            let (limit, first) = filter.strip_prefix(Self::PAGE_PREFIX)?.split_once(':')?;
            Some((first, limit.parse::<usize>().ok()?))
        });
        page.unwrap_or(("", usize::MAX))
    }
}

/// One group of a ListGroups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedGroup {
    pub group_id: GroupId,
    /// Empty if no member has ever joined.
    pub protocol_type: Arc<str>,
    pub state: &'static str,
    /// `classic`, `consumer`, `share` or `streams`.
    pub group_type: &'static str,
}

/// A request to one shard, the state machine of a partition of `__consumer_offsets`.
#[derive(Debug, Clone)]
pub enum GroupRequest {
    Join(JoinGroupRequest),
    Sync(SyncGroupRequest),
    Heartbeat(HeartbeatRequest),
    Leave(LeaveGroupRequest),
    FetchOffsets(OffsetFetchRequest),
    DeleteOffsets(OffsetDeleteRequest),
    Describe(Vec<GroupId>),
    List(ListGroupsFilter),
    DeleteGroups(Vec<GroupId>),
}

/// A shard's response: the variant with the same name as the request's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupResponse {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
    Heartbeat,
    Leave(Vec<LeftMember>),
    FetchOffsets(Vec<FetchedTopic>),
    DeleteOffsets(PartitionErrors),
    Describe(Vec<DescribedGroup>),
    List(Vec<ListedGroup>),
    DeleteGroups(Vec<(GroupId, Option<CoordinatorError>)>),
}

/// A string in Kafka's records has an i16 length. Ids must be shorter, because a member id adds a
/// suffix of 37 bytes.
pub(super) const STRING_BYTES_MAX: usize = i16::MAX as usize;
const ID_BYTES_MAX: usize = STRING_BYTES_MAX - 64;

impl GroupRequest {
    /// Whether all its strings fit into Kafka's records. Flexible request versions allow longer
    /// strings than the records do.
    pub(super) fn is_well_formed(&self) -> bool {
        let fits = |text: &str| text.len() <= ID_BYTES_MAX;
        match self {
            Self::Join(join) => {
                fits(&join.group_id)
                    && fits(&join.member_id)
                    && join.group_instance_id.as_deref().is_none_or(|id| !id.is_empty() && fits(id))
                    && fits(&join.protocol_type)
                    && join.protocols.iter().all(|protocol| fits(&protocol.name))
                    && fits(&join.client_id)
                    && fits(&join.client_host)
            }
            // Other requests write no new strings; they only name existing state.
            _ => true,
        }
    }
}

impl OffsetCommitRequest {
    /// Whether its group id and topic names fit into a record's key.
    pub(super) fn is_well_formed(&self) -> bool {
        self.group_id.len() <= ID_BYTES_MAX && self.topics.iter().all(|topic| topic.name.len() <= ID_BYTES_MAX)
    }
}
