//! Reads which fences a mirror's source has, and whether the missing ones can be set. Changes
//! nothing.
//!
//! A *fence* is the `read.only` config or a Deny ACL. It stops writes to a source topic during a
//! *promotion*, the planned move of that topic's producers to this cluster.

use super::{NOT_APPLIED, TOPICS_PER_REQUEST, deny_writes, explain, read_only_request};
use crate::coordinator::{LocalTopic, Obstacles, names_of};
use crate::error::MirrorError;
use crate::plan::lacks_operation;
use crate::remote::Remote;
use crate::sync::acls::{Acls, read as read_acls};
use crate::sync::listing::Listing;
use futures_util::future::join_all;
use rookery_api::AclBinding;
use rookery_client::acls::{self, Filter};
use rookery_client::{ClientError, check, configs};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{DescribeClusterRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use rookery_raft::ids::TopicId;
use rookery_raft::mirror::{READ_ONLY, SourceFence, TopicState};
use rookery_raft::record::{AclOperation, ConfigResource};
use std::collections::{BTreeMap, BTreeSet};

const NO_AUTHORIZER: &str = "the source has no authorizer";
const MAY_NOT_ALTER: &str = "the mirror's user lacks Alter on the source cluster";
const WITHOUT_ACL: &str = "the topic has no ACL there, so a fence would also deny reads";

/// What one leader reports about one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaderView {
    /// Not Rookery, and the operator has declined the ACL.
    Declined,
    Open(SourceFence),
    Fenced(SourceFence),
}

/// What a promotion does next about one topic's fence.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// The fence is confirmed, or (`None`) the operator has declined it.
    Proceed(Option<SourceFence>),
    /// The source cannot be fenced, for this cause. It must not have been written recently.
    Unfenceable(&'static str),
    /// The source's leaders do not agree yet.
    Wait,
    Set(SourceFence),
}

pub type Steps = BTreeMap<TopicId, Result<Step, MirrorError>>;

/// The next step for the fence of each promoting topic.
pub async fn steps(source: &Remote, listing: &Listing, topics: &[LocalTopic]) -> Steps {
    let uses_acl = |topic: &LocalTopic| topic.mirrored.state == TopicState::Promoting { fence: true };
    let views = read_views(source, listing, topics, uses_acl).await.into_iter();
    let views = views.map(|(id, views)| (id, views.into_iter().collect::<Result<Vec<_>, _>>()));
    let mut steps: Steps =
        views.map(|(id, views)| (id, views.map(|views| step(&views)).or_else(unfenceable))).collect();
    let lacks_acl = |topic: &&LocalTopic| steps.get(&topic.id) == Some(&Ok(Step::Set(SourceFence::DenyAcl)));
    let by_acl = Vec::from_iter(topics.iter().filter(lacks_acl));
    if !by_acl.is_empty() {
        let existing = alterable_acls(source).await;
        steps.extend(by_acl.into_iter().map(|topic| {
            let step = match &existing {
                Ok(existing) if has_acl(existing, &topic.name) => Ok(Step::Set(SourceFence::DenyAcl)),
                Ok(_) => Ok(Step::Unfenceable(WITHOUT_ACL)),
                Err(error) => unfenceable(error.clone()),
            };
            (topic.id, step)
        }));
    }
    steps
}

/// Turns an error that rules out a Deny ACL into `Step::Unfenceable`, and returns any other.
fn unfenceable(error: MirrorError) -> Result<Step, MirrorError> {
    match error.kafka() {
        Some(ErrorCode::SecurityDisabled) => Ok(Step::Unfenceable(NO_AUTHORIZER)),
        Some(ErrorCode::ClusterAuthorizationFailed) => Ok(Step::Unfenceable(MAY_NOT_ALTER)),
        _ => Err(error),
    }
}

/// The topics whose recorded fence any leader reports. The polls report an unreachable source.
pub(super) async fn fenced(source: &Remote, mut topics: Vec<LocalTopic>) -> Vec<LocalTopic> {
    if topics.is_empty() {
        return topics;
    }
    let Ok(listing) = Listing::read(source, Some(&names_of(&topics))).await else { return Vec::new() };
    let views = read_views(source, &listing, &topics, |topic| topic.mirrored.fence == Some(SourceFence::DenyAcl)).await;
    topics.retain(|topic| {
        views.get(&topic.id).into_iter().flatten().any(|view| matches!(view, Ok(LeaderView::Fenced(_))))
    });
    topics
}

/// Why the source would not accept the missing fences.
pub async fn obstacles(source: &Remote, topics: &[LocalTopic], steps: &Steps) -> Obstacles {
    let mut by_config = Vec::new();
    let mut found = Obstacles::default();
    for topic in topics {
        match steps.get(&topic.id) {
            Some(Ok(Step::Proceed(_) | Step::Unfenceable(_) | Step::Set(SourceFence::DenyAcl))) => {}
            Some(Ok(Step::Set(SourceFence::ReadOnly))) => by_config.push(topic.name.clone()),
            Some(Ok(Step::Wait)) | None => found.add(&topic.name, NOT_APPLIED.to_owned()),
            Some(Err(error)) => found.add(&topic.name, explain(error)),
        }
    }
    for names in by_config.chunks(TOPICS_PER_REQUEST) {
        let request = IncrementalAlterConfigsRequest { validate_only: true, ..read_only_request(names, true) };
        let results = match source.any(&request).await {
            Ok(response) => response.responses,
            Err(error) => return found.and(Obstacles::shared([explain(&error)])),
        };
        for result in results.iter().take(names.len()) {
            if let Err(error) = check(result.error_code, result.error_message.as_ref()) {
                found.add(&result.resource_name, explain(&error.into()));
            }
        }
    }
    found
}

/// The source's ACLs, unless the mirror's user is known to lack Alter on the cluster. CreateAcls
/// has no dry run, and Kafka before 2.8 has no DescribeCluster. There a missing permission shows
/// only when the fences are set, and refuses all of them.
async fn alterable_acls(source: &Remote) -> Result<Acls, MirrorError> {
    let request = DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
    let cluster = source.any(&request).await;
    if cluster.is_ok_and(|response| lacks_operation(response.cluster_authorized_operations, AclOperation::Alter)) {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    }
    read_acls(source).await?.ok_or_else(|| ErrorCode::SecurityDisabled.into())
}

fn has_acl(existing: &Acls, topic: &str) -> bool {
    existing.iter().filter(|acl| acl.resource_type == "TOPIC").any(|acl| match acl.pattern_type.as_str() {
        "PREFIXED" => topic.starts_with(&acl.resource_name),
        _ => acl.resource_name == topic || acl.resource_name == "*",
    })
}

fn step(views: &[LeaderView]) -> Step {
    let Some(&first) = views.first() else { return Step::Wait };
    let is_unanimous = views.iter().all(|view| *view == first);
    match first {
        _ if !is_unanimous => Step::Wait,
        LeaderView::Declined => Step::Proceed(None),
        LeaderView::Fenced(fence) => Step::Proceed(Some(fence)),
        LeaderView::Open(fence) => Step::Set(fence),
    }
}

async fn read_views(
    source: &Remote,
    listing: &Listing,
    topics: &[LocalTopic],
    uses_acl: fn(&LocalTopic) -> bool,
) -> BTreeMap<TopicId, Vec<Result<LeaderView, MirrorError>>> {
    let mut by_leader: BTreeMap<i32, Vec<LocalTopic>> = BTreeMap::new();
    let mut views: BTreeMap<TopicId, Vec<Result<LeaderView, MirrorError>>> = BTreeMap::new();
    for topic in topics {
        let Some(listed) = listing.topics.get(&topic.name) else { continue };
        for leader in BTreeSet::from_iter(listed.partitions.iter().map(|partition| partition.leader_id)) {
            if listing.brokers.contains(&leader) {
                by_leader.entry(leader).or_default().push(topic.clone());
            } else {
                views.entry(topic.id).or_default().push(Err(ErrorCode::LeaderNotAvailable.into()));
            }
        }
    }
    let requests: Vec<_> =
        by_leader.iter().map(|(leader, its_topics)| views_of(source, *leader, its_topics, uses_acl)).collect();
    for (id, view) in join_all(requests).await.into_iter().flatten() {
        views.entry(id).or_default().push(view);
    }
    views
}

async fn views_of(
    source: &Remote,
    leader: i32,
    topics: &[LocalTopic],
    uses_acl: fn(&LocalTopic) -> bool,
) -> Vec<(TopicId, Result<LeaderView, MirrorError>)> {
    let mut request = DescribeConfigsRequest::default();
    for name in names_of(topics) {
        request.resources.extend(configs::describe(&ConfigResource::topic(name), Some(READ_ONLY)).resources);
    }
    let response = match source.node(leader, &request, i16::MAX).await {
        Ok(response) => response,
        Err(error) => return topics.iter().map(|topic| (topic.id, Err(error.clone()))).collect(),
    };
    let has_read_only =
        response.results.iter().flat_map(|result| &result.configs).any(|config| config.name == READ_ONLY);
    let needs_acl =
        |topic: &LocalTopic| uses_acl(topic) && (!has_read_only || topic.mirrored.fence == Some(SourceFence::DenyAcl));
    let denied = if topics.iter().any(needs_acl) { denied_on(source, leader).await } else { Ok(BTreeSet::new()) };
    let results: BTreeMap<_, _> =
        response.results.iter().map(|result| (result.resource_name.as_str(), result)).collect();
    let view = |topic: &LocalTopic| -> Result<LeaderView, MirrorError> {
        let result = results.get(topic.name.as_str()).ok_or_else(|| ClientError::omitted("the configs"))?;
        check(result.error_code, result.error_message.as_ref())?;
        let (fence, is_set) = if needs_acl(topic) {
            (SourceFence::DenyAcl, denied.as_ref().map_err(MirrorError::clone)?.contains(&deny_writes(&topic.name)))
        } else if let Some(config) = result.configs.iter().find(|config| config.name == READ_ONLY) {
            (SourceFence::ReadOnly, config.value.as_deref() == Some("true"))
        } else {
            return Ok(LeaderView::Declined);
        };
        Ok(if is_set { LeaderView::Fenced(fence) } else { LeaderView::Open(fence) })
    };
    topics.iter().map(|topic| (topic.id, view(topic))).collect()
}

async fn denied_on(source: &Remote, leader: i32) -> Result<BTreeSet<AclBinding>, MirrorError> {
    let request = acls::describe(Filter { resource_name: None, ..Filter::exact(&deny_writes("")) })?;
    Ok(acls::described(&source.node(leader, &request, i16::MAX).await?)?.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::LeaderView::*;
    use super::*;
    use SourceFence::{DenyAcl, ReadOnly};

    #[test]
    fn a_fence_is_set_only_if_no_leader_has_one_and_counts_only_if_all_have_it() {
        assert_eq!(step(&[Open(DenyAcl), Open(DenyAcl)]), Step::Set(DenyAcl));
        assert_eq!(step(&[Open(ReadOnly), Fenced(ReadOnly)]), Step::Wait);
        assert_eq!(step(&[Fenced(ReadOnly), Declined]), Step::Wait);
        assert_eq!(step(&[Fenced(ReadOnly), Fenced(ReadOnly)]), Step::Proceed(Some(ReadOnly)));
        assert_eq!(step(&[Declined]), Step::Proceed(None));
        assert_eq!(step(&[]), Step::Wait);
    }

    #[test]
    fn literal_wildcard_and_prefixed_acls_count_for_a_topic() {
        for (pattern, name, counts) in
            [("LITERAL", "orders", true), ("LITERAL", "*", true), ("PREFIXED", "or", true), ("LITERAL", "or", false)]
        {
            let acl = AclBinding { pattern_type: pattern.into(), ..deny_writes(name) };
            assert_eq!(has_acl(&[acl].into(), "orders"), counts, "{pattern} {name}");
        }
    }
}
