//! Reads a cluster's current topics, configs, groups, ACLs, users and quotas, in few requests, so
//! that a plan can compare them with the declared ones.

use crate::Error;
use crate::admin::{Admin, batches, call, unless};
use crate::change::resource_name;
use rookery_api::AclBinding;
use rookery_client::queue_setup::{DescribedConfigs, QueueAdmin};
use rookery_client::quotas::{Entity, Limits};
use rookery_client::users::Credentials;
use rookery_client::{ClientError, acls, check, quotas, users};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::create_topics::CreatableTopic;
use rookery_protocol::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult};
use rookery_protocol::messages::{
    CreateTopicsRequest, DescribeConfigsRequest, ListConfigResourcesRequest, ListGroupsRequest,
    ListPartitionReassignmentsRequest, MetadataRequest,
};
use rookery_raft::record::{ConfigResource, ConfigResourceType};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Resources and config names in one request. Every broker accepts 16,384 entries.
const DESCRIBED_MAX: usize = 10_000;
/// The weight of a resource whose configs are all described.
const ALL_CONFIGS: usize = 20;
/// The group type of a queue.
pub const SHARE: &str = "share";

pub struct Metadata {
    pub cluster_id: String,
    pub brokers: Vec<i32>,
    pub topics: BTreeMap<String, LiveTopic>,
}

pub struct LiveTopic {
    pub id: Uuid,
    pub partitions: i32,
    /// The highest replica count of any partition, once its reassignment ends.
    pub replicas: i32,
}

pub async fn metadata(admin: &mut impl Admin) -> Result<Metadata, Error> {
    let request = MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    let response = call(admin, None, &request, Ok).await.map_err(Error::cannot("list the topics"))?;
    let count = |items: usize| i32::try_from(items).unwrap_or(i32::MAX);
    // Only a hint, so that neither a missing permission nor a missing controller stops a plan.
    let request = ListPartitionReassignmentsRequest { timeout_ms: 2000, topics: None };
    let moving = admin.send(None, &request).await.map(|response| response.topics).unwrap_or_default();
    let mut targets = BTreeMap::new();
    for topic in &moving {
        for partition in &topic.partitions {
            let replicas = partition.replicas.len().saturating_sub(partition.removing_replicas.len());
            targets.insert((topic.name.as_str(), partition.partition_index), replicas);
        }
    }
    let topics = response.topics.iter().filter_map(|topic| {
        let name = topic.name.as_deref()?;
        let replicas = topic.partitions.iter().map(|partition| {
            targets.get(&(name, partition.partition_index)).copied().unwrap_or(partition.replica_nodes.len())
        });
        let replicas = count(replicas.max()?);
        Some((name.to_owned(), LiveTopic { id: topic.topic_id, partitions: count(topic.partitions.len()), replicas }))
    });
    Ok(Metadata {
        cluster_id: response.cluster_id.as_deref().unwrap_or("-").to_owned(),
        brokers: response.brokers.iter().map(|broker| broker.node_id).collect(),
        topics: topics.collect(),
    })
}

/// The named configs of each resource, or all of them if it names none. A topic that has been
/// deleted meanwhile is left out.
pub async fn configs(
    admin: &mut impl Admin,
    broker: Option<i32>,
    requested: &[(ConfigResource, Vec<&str>)],
) -> Result<BTreeMap<ConfigResource, DescribedConfigs>, Error> {
    let mut found = BTreeMap::new();
    for batch in
        batches(requested, DESCRIBED_MAX, |(_, names)| if names.is_empty() { ALL_CONFIGS } else { 1 + names.len() })
    {
        admin.progress("configs read", found.len(), requested.len());
        let resources = batch.iter().map(|(resource, names)| DescribeConfigsResource {
            resource_type: resource.kind as i8,
            resource_name: SmolStr::new(&resource.name),
            configuration_keys: (!names.is_empty()).then(|| names.iter().map(SmolStr::new).collect()),
        });
        let include_synonyms = batch.iter().any(|(_, names)| !names.is_empty());
        let request = DescribeConfigsRequest { resources: resources.collect(), include_synonyms, ..Default::default() };
        for result in call(admin, broker, &request, Ok).await.map_err(Error::cannot("read configs"))?.results {
            let Some(kind) = ConfigResourceType::from_id(result.resource_type.cast_unsigned()) else { continue };
            let resource = ConfigResource { kind, name: result.resource_name.into() };
            match unless(ErrorCode::UnknownTopicOrPartition, check(result.error_code, result.error_message.as_ref())) {
                Ok(exists) => found.extend(exists.map(|()| (resource, result.configs))),
                Err(error) => {
                    return Err(Error::cannot(format!("read the configs of {}", resource_name(&resource)))(error));
                }
            }
        }
    }
    Ok(found)
}

/// [`configs`] without the inherited values, which take most of the memory.
pub async fn own_configs(
    admin: &mut impl Admin,
    requested: &[(ConfigResource, Vec<&str>)],
) -> Result<BTreeMap<ConfigResource, DescribedConfigs>, Error> {
    let mut found = BTreeMap::new();
    for batch in requested.chunks(DESCRIBED_MAX / ALL_CONFIGS) {
        for (resource, all) in configs(admin, None, batch).await? {
            let own = all.iter().filter(|config| is_own(&resource, config)).cloned().collect();
            found.insert(resource, own);
        }
    }
    Ok(found)
}

/// Whether the value is set on the resource itself, by Kafka's `ConfigSource`.
pub fn is_own(resource: &ConfigResource, config: &DescribeConfigsResourceResult) -> bool {
    config.config_source
        == match resource.kind {
            ConfigResourceType::Topic => 1, // DYNAMIC_TOPIC_CONFIG
            ConfigResourceType::Group => 8, // DYNAMIC_GROUP_CONFIG
            _ => 3,                         // DYNAMIC_DEFAULT_BROKER_CONFIG
        }
}

/// The type of each group, such as `share`.
pub async fn groups(admin: &mut impl Admin, metadata: &Metadata) -> Result<BTreeMap<String, SmolStr>, Error> {
    let mut groups = BTreeMap::new();
    let request = ListGroupsRequest::default();
    for broker in &metadata.brokers {
        let listed =
            call(admin, Some(*broker), &request, |response| check(response.error_code, None).map(|()| response));
        let listed = listed.await.map_err(Error::cannot(format!("list the groups of broker {broker}")))?;
        groups.extend(listed.groups.into_iter().map(|group| (group.group_id.into(), group.group_type)));
    }
    Ok(groups)
}

pub fn is_queue(group_type: &SmolStr) -> bool {
    group_type.eq_ignore_ascii_case(SHARE)
}

/// Why the rules for topics refuse this name for a new topic, if they do.
pub async fn name_refusal(admin: &mut impl Admin, name: &str) -> Result<Option<SmolStr>, Error> {
    let topic = CreatableTopic { name: name.into(), num_partitions: 1, replication_factor: -1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 15_000, validate_only: true };
    let response = call(admin, None, &request, Ok).await.map_err(Error::cannot(format!("check the name {name}")))?;
    let mut messages = response.topics.into_iter().filter_map(|topic| topic.error_message);
    Ok(messages.find(|message| message.contains("topic.rules.name.pattern")))
}

/// The topics of a queue, from its coordinator. `None` if the queue does not exist.
pub async fn queue_topics<A: Admin>(admin: &mut A, queue: &str) -> Result<Option<Vec<String>>, Error> {
    let group = admin.queues().group(queue).await.map_err(A::queue_error);
    Ok(group.map_err(Error::cannot(format!("describe queue {queue}")))?.map(|group| group.topics))
}

/// The groups that have configs, whether or not they exist.
pub async fn configured_groups(admin: &mut impl Admin) -> Result<BTreeSet<String>, ClientError> {
    let request = ListConfigResourcesRequest { resource_types: vec![ConfigResourceType::Group as i8] };
    let listed = call(admin, None, &request, |response| check(response.error_code, None).map(|()| response)).await?;
    Ok(listed.config_resources.into_iter().map(|group| group.resource_name.into()).collect())
}

/// `None` if the cluster has no authorizer.
pub async fn acls(admin: &mut impl Admin) -> Result<Option<Vec<AclBinding>>, Error> {
    let request = acls::describe(acls::Filter::default()).expect("a filter without values is valid");
    let listed = call(admin, None, &request, |response| acls::described(&response)).await;
    unless(ErrorCode::SecurityDisabled, listed).map_err(Error::cannot("list the ACLs"))
}

pub async fn users(admin: &mut impl Admin) -> Result<BTreeMap<String, Credentials>, Error> {
    call(admin, None, &users::describe_all(), users::described).await.map_err(Error::cannot("list the users"))
}

pub async fn quotas(admin: &mut impl Admin) -> Result<BTreeMap<Entity, Limits>, Error> {
    call(admin, None, &quotas::describe_all(), quotas::described).await.map_err(Error::cannot("list the quotas"))
}
