//! Decides for every API whether a request is a change to audit, and what it changes.

use super::Item;
use crate::handlers::Handlers;
use crate::handlers::apis::unsupported_request;
use crate::handlers::broker_loggers::LEVELS;
use rookery_base::secret::without_url_credentials;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::alter_client_quotas::RequestEntryData;
use rookery_protocol::messages::create_acls::AclCreation;
use rookery_protocol::messages::create_topics::CreatableTopic;
use rookery_protocol::messages::delete_acls::{DeleteAclsFilter, DeleteAclsMatchingAcl};
use rookery_protocol::messages::leave_group::MemberIdentity;
use rookery_protocol::messages::{
    AlterUserScramCredentialsRequest, DeleteTopicsRequest, ElectLeadersRequest, OffsetCommitRequest, RequestKind,
};
use rookery_raft::ids::TopicId;
use rookery_raft::image::config_def::{self, ConfigType};
use rookery_raft::record::{
    AclOperation, AclPermission, ConfigResourceType, PatternType, ResourceType, ScramMechanism,
};
use rookery_security::audit::CHANGE_TEXT_BYTES_MAX;
use std::fmt::Debug;

/// The default reason of Java's `Admin.removeMembersFromConsumerGroup`.
const ADMIN_LEAVE_REASON: &str = "member was removed by an admin";

pub(super) enum Decision<'a> {
    NoChange,
    Changes(Vec<Item>),
    /// A change that needs only rights on a group, and succeeds however often it is repeated.
    OffsetChange(Item),
    /// The HMAC is the token's password, so the entry shows the token's id instead.
    TokenChange {
        hmac: &'a [u8],
        period_ms: i64,
    },
    /// A removal of members. A static member that leaves by itself may send the same request.
    MemberRemoval(Item),
    /// A change if this transactional id has an open transaction, which the request aborts.
    Fencing(&'a str),
    /// A commit from outside the group: an offset reset, unless the client commits routinely.
    OutsideCommit(&'a OffsetCommitRequest),
    /// No change, but a reset of these groups may follow.
    GroupInspection(&'a [SmolStr]),
}

pub(super) fn decide<'a>(handlers: &Handlers, request: &'a RequestKind) -> Decision<'a> {
    use RequestKind::*;
    Decision::Changes(match request {
        CreateTopics(r) if !r.validate_only => each(&r.topics, new_topic),
        DeleteTopics(r) => deleted_topics(handlers, r),
        CreatePartitions(r) if !r.validate_only => {
            each(&r.topics, |t| topic(&t.name, format!("partitions={}", t.count)))
        }
        DeleteRecords(r) => {
            each(&r.topics, |t| topic(&t.name, list(&t.partitions, |p| format!("{}={}", p.partition_index, p.offset))))
        }
        AlterPartitionReassignments(r) => each(&r.topics, |t| {
            let target = |replicas: Option<&Vec<i32>>| replicas.map_or("cancel".to_owned(), |ids| format!("{ids:?}"));
            topic(&t.name, list(&t.partitions, |p| format!("{}={}", p.partition_index, target(p.replicas.as_ref()))))
        }),
        AlterReplicaLogDirs(r) => {
            let moves: Vec<_> = r.dirs.iter().flat_map(|dir| dir.topics.iter().map(move |t| (&dir.path, t))).collect();
            numbered(&moves, |(path, t)| {
                topic(&t.name, format!("partitions=[{}] log_dir={path:.256}", list(&t.partitions, |p| p.to_string())))
            })
        }
        ElectLeaders(r) => elections(r),
        AlterConfigs(r) if !r.validate_only => each(&r.resources, |altered| {
            configs(
                altered.resource_type,
                &altered.resource_name,
                list(&altered.configs, |c| config(&c.name, 0, c.value.as_deref())),
            )
        }),
        IncrementalAlterConfigs(r) if !r.validate_only => each(&r.resources, |altered| {
            let detail = list(&altered.configs, |c| config(&c.name, c.config_operation, c.value.as_deref()));
            configs(altered.resource_type, &altered.resource_name, detail)
        }),
        CreateAcls(r) => numbered(&r.creations, new_acl),
        DeleteAcls(r) => numbered(&r.filters, acl_filter),
        AlterClientQuotas(r) if !r.validate_only => numbered(&r.entries, quota),
        AlterUserScramCredentials(r) => credentials(r),
        CreateDelegationToken(r) => token(format!(
            "owner={} renewers=[{}]",
            r.owner_principal_name.as_deref().filter(|name| !name.is_empty()).unwrap_or("(caller)"),
            list(&r.renewers, |renewer| renewer.principal_name.to_string())
        )),
        RenewDelegationToken(r) => return Decision::TokenChange { hmac: &r.hmac, period_ms: r.renew_period_ms },
        ExpireDelegationToken(r) => return Decision::TokenChange { hmac: &r.hmac, period_ms: r.expiry_time_period_ms },
        DeleteGroups(r) => each(&r.groups_names, |name| Item::new("Group", name, String::new())),
        OffsetDelete(r) => {
            return Decision::OffsetChange(offsets(&r.group_id, &r.topics, |t| {
                format!("{} partitions=[{}]", t.name, list(&t.partitions, |p| p.partition_index.to_string()))
            }));
        }
        AlterShareGroupOffsets(r) => {
            return Decision::OffsetChange(offsets(&r.group_id, &r.topics, |t| {
                format!(
                    "{} {}",
                    t.topic_name,
                    list(&t.partitions, |p| format!("{}={}", p.partition_index, p.start_offset))
                )
            }));
        }
        DeleteShareGroupOffsets(r) => {
            return Decision::OffsetChange(offsets(&r.group_id, &r.topics, |t| t.topic_name.to_string()));
        }
        WriteTxnMarkers(r) => each(&r.markers, |marker| {
            let topics = list(&marker.topics, |t| format!("{}={:?}", t.name, t.partition_indexes));
            let result = if marker.transaction_result { "commit" } else { "abort" };
            Item::new("Producer", &marker.producer_id.to_string(), format!("{result} {topics}"))
        }),
        UpdateFeatures(r) if !r.validate_only => {
            each(&r.feature_updates, |u| Item::new("Feature", &u.feature, format!("level={}", u.max_version_level)))
        }
        AddRaftVoter(r) => node(r.voter_id),
        RemoveRaftVoter(r) => node(r.voter_id),
        UnregisterBroker(r) => node(r.broker_id),
        OffsetCommit(r) if r.generation_id_or_member_epoch < 0 => return Decision::OutsideCommit(r),
        DescribeGroups(r) => return Decision::GroupInspection(&r.groups),
        ConsumerGroupDescribe(r) => return Decision::GroupInspection(&r.group_ids),
        StreamsGroupDescribe(r) => return Decision::GroupInspection(&r.group_ids),
        InitProducerId(r) => {
            return r.transactional_id.as_deref().map_or(Decision::NoChange, Decision::Fencing);
        }
        LeaveGroup(r) if r.members.iter().any(is_removed) => {
            let members = list(&r.members, |m| m.group_instance_id.as_ref().unwrap_or(&m.member_id).to_string());
            return Decision::MemberRemoval(Item::new("Group", &r.group_id, format!("members=[{members}]")).keyed(""));
        }
        // With `validate_only`.
        AlterClientQuotas(_)
        | AlterConfigs(_)
        | CreatePartitions(_)
        | CreateTopics(_)
        | IncrementalAlterConfigs(_)
        | UpdateFeatures(_) => return Decision::NoChange,
        // Their handlers record the topics that they create.
        Metadata(_) | StreamsGroupHeartbeat(_) => return Decision::NoChange,
        // `net::authenticator` records logins.
        SaslAuthenticate(_) | SaslHandshake(_) => return Decision::NoChange,
        // The work of producers and consumers.
        AddOffsetsToTxn(_)
        | AddPartitionsToTxn(_)
        | ConsumerGroupHeartbeat(_)
        | EndTxn(_)
        | Fetch(_)
        | Heartbeat(_)
        | JoinGroup(_)
        | LeaveGroup(_)
        | OffsetCommit(_)
        | Produce(_)
        | ShareAcknowledge(_)
        | ShareFetch(_)
        | ShareGroupHeartbeat(_)
        | SyncGroup(_)
        | TxnOffsetCommit(_) => return Decision::NoChange,
        // Reads.
        ApiVersions(_)
        | DescribeAcls(_)
        | DescribeClientQuotas(_)
        | DescribeCluster(_)
        | DescribeConfigs(_)
        | DescribeDelegationToken(_)
        | DescribeLogDirs(_)
        | DescribeProducers(_)
        | DescribeQuorum(_)
        | DescribeShareGroupOffsets(_)
        | DescribeTopicPartitions(_)
        | DescribeTransactions(_)
        | DescribeUserScramCredentials(_)
        | FindCoordinator(_)
        | ListConfigResources(_)
        | ListGroups(_)
        | ListOffsets(_)
        | ListPartitionReassignments(_)
        | ListTransactions(_)
        | OffsetFetch(_)
        | OffsetForLeaderEpoch(_)
        | ShareGroupDescribe(_) => return Decision::NoChange,
        unsupported_request!() => return Decision::NoChange,
    })
}

/// Whether an admin removes the member. One that leaves by itself sends its member id.
fn is_removed(member: &MemberIdentity) -> bool {
    member.member_id.is_empty() || member.reason.as_deref() == Some(ADMIN_LEAVE_REASON)
}

fn each<T>(entries: &[T], item: impl Fn(&T) -> Item) -> Vec<Item> {
    entries.iter().map(item).collect()
}

/// Items keyed by their index, for a response that has its results in request order.
fn numbered<T>(entries: &[T], item: impl Fn(&T) -> Item) -> Vec<Item> {
    entries.iter().enumerate().map(|(index, entry)| item(entry).keyed(index)).collect()
}

/// Joins the entries' texts, and stops at the length at which the audit log truncates them.
fn list<T>(entries: &[T], text: impl Fn(&T) -> String) -> String {
    let mut list = String::new();
    for entry in entries {
        if list.len() > CHANGE_TEXT_BYTES_MAX {
            break;
        }
        if !list.is_empty() {
            list.push(' ');
        }
        list.push_str(&text(entry));
    }
    list
}

fn topic(name: &str, detail: String) -> Item {
    Item::new("Topic", name, detail)
}

fn node(id: i32) -> Vec<Item> {
    vec![Item::new("Node", &id.to_string(), String::new())]
}

/// The item for a new delegation token, without its id, which only the response has.
fn token(detail: String) -> Vec<Item> {
    vec![Item { key: String::new(), resource: "DelegationToken".to_owned(), detail }]
}

fn offsets<T>(group: &str, topics: &[T], text: impl Fn(&T) -> String) -> Item {
    Item::new("Group", group, list(topics, |topic| format!("topic={}", text(topic)))).keyed("")
}

pub(super) fn committed_offsets(handlers: &Handlers, request: &OffsetCommitRequest) -> Item {
    let image = handlers.broker.image();
    offsets(&request.group_id, &request.topics, |t| {
        let name = image.topics.by_id(TopicId(t.topic_id)).map_or(t.name.as_str(), |known| &*known.name);
        format!("{name} {}", list(&t.partitions, |p| format!("{}={}", p.partition_index, p.committed_offset)))
    })
}

fn new_topic(new: &CreatableTopic) -> Item {
    let configs = list(&new.configs, |c| config(&c.name, 0, c.value.as_deref()));
    let detail = format!("partitions={} replicas={} {configs}", new.num_partitions, new.replication_factor);
    topic(&new.name, detail.trim_end().to_owned())
}

fn deleted_topics(handlers: &Handlers, request: &DeleteTopicsRequest) -> Vec<Item> {
    let image = handlers.broker.image();
    let mut items = each(&request.topic_names, |name| topic(name, String::new()));
    items.extend(request.topics.iter().map(|deleted| match &deleted.name {
        Some(name) => topic(name, String::new()),
        None => {
            let id = TopicId(deleted.topic_id);
            let name = image.topics.by_id(id).map(|known| known.name.to_string()).unwrap_or_default();
            topic(&name, format!("id={id}")).keyed(deleted.topic_id)
        }
    }));
    items
}

fn elections(request: &ElectLeadersRequest) -> Vec<Item> {
    let kind = if request.election_type == 0 { "preferred" } else { "unclean" };
    match &request.topic_partitions {
        Some(topics) => each(topics, |t| topic(&t.topic, format!("{kind} {:?}", t.partitions))),
        None => vec![topic("*", kind.to_owned()).keyed("")],
    }
}

fn configs(resource_type: i8, name: &str, detail: String) -> Item {
    // Kafka's `ConfigResource.Type`.
    let type_name = match resource_type {
        2 => "Topic",
        4 => "Broker",
        8 => "BrokerLogger",
        16 => "ClientMetrics",
        32 => "Group",
        _ => "Unknown",
    };
    Item::new(type_name, name, detail).keyed(format!("{resource_type}:{name}"))
}

/// Shows a value only if its config is known not to be a password, or if it is a log level.
fn config(name: &str, operation: i8, value: Option<&str>) -> String {
    let definition = [ConfigResourceType::Topic, ConfigResourceType::Broker, ConfigResourceType::Group]
        .into_iter()
        .find_map(|kind| config_def::definition(kind, name));
    let is_level = LEVELS.iter().any(|(level, _)| value == Some(*level));
    let is_public = definition.map_or(is_level, |definition| !matches!(definition.kind, ConfigType::Password));
    let value = if is_public { value.unwrap_or_default().trim() } else { "[hidden]" };
    let value = without_url_credentials(name, value);
    // Kafka's `AlterConfigOp.OpType`: 0 is SET, 1 DELETE, 2 APPEND and 3 SUBTRACT.
    match operation {
        1 => format!("-{name}"),
        2 => format!("{name}+={value}"),
        3 => format!("{name}-={value}"),
        _ => format!("{name}={value}"),
    }
}

fn new_acl(acl: &AclCreation) -> Item {
    acl_filter(&DeleteAclsFilter {
        resource_type_filter: acl.resource_type,
        resource_name_filter: Some(acl.resource_name.clone()),
        pattern_type_filter: acl.resource_pattern_type,
        principal_filter: Some(acl.principal.clone()),
        host_filter: Some(acl.host.clone()),
        operation: acl.operation,
        permission_type: acl.permission_type,
    })
}

pub(super) fn deleted_acls(acls: &[DeleteAclsMatchingAcl]) -> String {
    let shown = list(acls, |acl| {
        let Item { resource, detail, .. } = new_acl(&AclCreation {
            resource_type: acl.resource_type,
            resource_name: acl.resource_name.clone(),
            resource_pattern_type: acl.pattern_type,
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission_type,
        });
        format!("[{resource} {detail}]")
    });
    format!("deleted={} {shown}", acls.len())
}

fn acl_filter(filter: &DeleteAclsFilter) -> Item {
    let [name, principal, host] = [&filter.resource_name_filter, &filter.principal_filter, &filter.host_filter]
        .map(|text| text.as_deref().unwrap_or("(any)"));
    let detail = format!(
        "permission={} operation={} pattern={} host={host} principal={principal}",
        id_name(filter.permission_type, AclPermission::from_id),
        id_name(filter.operation, AclOperation::from_id),
        id_name(filter.pattern_type_filter, PatternType::from_id),
    );
    Item::new(&id_name(filter.resource_type_filter, ResourceType::from_id), name, detail)
}

/// The name of an enum's wire id. In ACL filters, 1 stands for ANY and 2 for MATCH.
fn id_name<T: Debug>(id: i8, from_id: fn(u8) -> Option<T>) -> String {
    match (from_id(id.cast_unsigned()), id) {
        (Some(value), _) => format!("{value:?}"),
        (None, 1) => "Any".to_owned(),
        (None, 2) => "Match".to_owned(),
        (None, _) => "Unknown".to_owned(),
    }
}

fn quota(entry: &RequestEntryData) -> Item {
    let entity = list(&entry.entity, |part| {
        format!("{}={}", part.entity_type, part.entity_name.as_deref().unwrap_or("(default)"))
    });
    let values =
        list(&entry.ops, |op| if op.remove { format!("-{}", op.key) } else { format!("{}={}", op.key, op.value) });
    Item::new("Quota", &entity, values)
}

fn credentials(request: &AlterUserScramCredentialsRequest) -> Vec<Item> {
    let item = |user: &str, verb: &str, mechanism| {
        Item::new("User", user, format!("{verb} {}", id_name(mechanism, ScramMechanism::from_id)))
    };
    let deleted = request.deletions.iter().map(|deletion| item(&deletion.name, "delete", deletion.mechanism));
    deleted
        .chain(request.upsertions.iter().map(|upsertion| item(&upsertion.name, "set", upsertion.mechanism)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_values_of_passwords_and_unknown_configs_are_hidden() {
        for name in ["ssl.keystore.password", "sasl.jaas.config", "listener.name.a.ssl.key.password", "ssl.pasword"] {
            assert_eq!(config(name, 0, Some("hunter2")), format!("{name}=[hidden]"));
        }
        assert_eq!(config("retention.ms", 0, Some("5")), "retention.ms=5");
        assert!(!config("sasl.oauthbearer.jwks.endpoint.url", 0, Some("https://u:hunter2@host")).contains("hunter2"));
        assert_eq!(config("rookery.net", 0, Some("FATAL")), "rookery.net=FATAL");
    }
}
