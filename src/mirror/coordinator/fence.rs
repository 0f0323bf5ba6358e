//! Stops writes to the source's topics during a promotion.
//!
//! A Rookery source, which has the topic config `read.only`, is always fenced with it. Any other
//! source gets a Deny ACL, and only on request.
//!
//! 1. The metadata records a fence before it is set, and until it is lifted.
//! 2. A fence that exists without that record belongs to an operator, and is never lifted.
//! 3. A fence counts once the leader of every partition reports it.
//! 4. A fence is never a topic's first ACL, which would end `allow.everyone.if.no.acl.found`.

use super::{LocalTopic, MirrorRun, names_of, problem};
use crate::error::MirrorError;
use crate::remote::Remote;
use crate::sync::acls::{Acls, read as read_acls};
use crate::sync::listing::Listing;
use futures_util::future::join_all;
use rookery_api::{AclBinding, MirrorFinding};
use rookery_client::acls::{self, Filter};
use rookery_client::{ClientError, check, configs};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use rookery_raft::ids::TopicId;
use rookery_raft::mirror::{READ_ONLY, SourceFence, TopicChange, TopicState};
use rookery_raft::record::ConfigResource;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const TOPICS_PER_REQUEST: usize = 1000;
/// Each refused attempt writes metadata twice.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(5);
const NOT_APPLIED: &str = "every leader on the source to apply the fence; check the source's brokers if this lasts";
const WITHOUT_ACL: &str = "an ACL for the source's topic, since a fence as its only ACL would also deny reads; allow \
                           its clients and the mirror's user there, or `resume` and promote without --fence";

/// What one leader reports about one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaderView {
    /// Not Rookery, and no ACL was requested.
    Unfenceable,
    Open(SourceFence),
    Fenced(SourceFence),
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Proceed(Option<SourceFence>),
    Wait,
    Set(SourceFence),
}

/// Each topic's confirmed fence, or what it waits for.
type FenceStates = BTreeMap<TopicId, Result<Option<SourceFence>, String>>;

#[derive(Default)]
pub(super) struct Fencer {
    refusals: BTreeMap<TopicId, (Instant, String)>,
}

pub fn deny_writes(topic: &str) -> AclBinding {
    AclBinding {
        resource_type: "TOPIC".to_owned(),
        resource_name: topic.to_owned(),
        pattern_type: "LITERAL".to_owned(),
        principal: "User:*".to_owned(),
        host: "*".to_owned(),
        operation: "WRITE".to_owned(),
        permission: "DENY".to_owned(),
    }
}

impl Fencer {
    /// Sets the missing fences, which a later call confirms. Returns a state for each topic.
    pub async fn advance(&mut self, run: &MirrorRun, listing: &Listing, topics: &[LocalTopic]) -> FenceStates {
        self.refusals.retain(|_, (at, _)| at.elapsed() < REFUSAL_BACKOFF);
        let mut views = read_views(&run.source, listing, topics).await;
        let mut states = FenceStates::new();
        let mut missing = Vec::new();
        for topic in topics {
            let views: Result<Vec<_>, _> = views.remove(&topic.id).unwrap_or_default().into_iter().collect();
            let state = match views.map(|views| step(&views)) {
                Ok(Step::Proceed(fence)) => Ok(fence),
                Ok(Step::Wait) => Err(NOT_APPLIED.to_owned()),
                Ok(Step::Set(fence)) => match self.refusals.get(&topic.id) {
                    Some((_, refusal)) => Err(refusal.clone()),
                    None => {
                        missing.push((topic, fence));
                        Err(NOT_APPLIED.to_owned())
                    }
                },
                Err(error) => Err(explain(&error)),
            };
            states.insert(topic.id, state);
        }
        if missing.iter().any(|(_, fence)| *fence == SourceFence::DenyAcl) {
            let existing = read_acls(&run.source).await;
            missing.retain(|(topic, _)| {
                let refusal = match &existing {
                    Ok(Some(existing)) if !has_acl(existing, &topic.name) => WITHOUT_ACL.to_owned(),
                    Ok(_) => return true,
                    Err(error) => explain(error),
                };
                self.refusals.insert(topic.id, (Instant::now(), refusal.clone()));
                states.insert(topic.id, Err(refusal));
                false
            });
        }
        let mut never_set = Vec::new();
        for (topic, result) in apply(run, missing, true).await {
            let Err(error) = result else { continue };
            states.insert(topic.id, Err(explain(&error)));
            if is_refusal(&error) {
                self.refusals.insert(topic.id, (Instant::now(), explain(&error)));
                // An earlier attempt may still take effect, so its record stays.
                never_set.extend(topic.mirrored.fence.is_none().then(|| topic.change(TopicChange::Fence(None))));
            }
        }
        if let Err(error) = run.change(never_set).await {
            tracing::debug!(mirror = run.name, %error, "cannot remove the record of a refused fence");
        }
        states
    }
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
        LeaderView::Unfenceable => Step::Proceed(None),
        LeaderView::Fenced(fence) => Step::Proceed(Some(fence)),
        LeaderView::Open(fence) => Step::Set(fence),
    }
}

/// Whether the request certainly had no effect.
fn is_refusal(error: &MirrorError) -> bool {
    error.kafka().is_some_and(|code| !code.is_retriable() && code != ErrorCode::UnknownServerError)
}

fn explain(error: &MirrorError) -> String {
    let remedy = match error.kafka() {
        Some(ErrorCode::SecurityDisabled) => {
            "the source has no authorizer, so stop the producers, `resume` and promote without --fence"
        }
        Some(ErrorCode::ClusterAuthorizationFailed) => {
            "allow the mirror's user Alter on the source cluster, or `resume` and promote without --fence"
        }
        Some(ErrorCode::TopicAuthorizationFailed) => {
            "allow the mirror's user DescribeConfigs on the source's topic, and on Rookery also AlterConfigs, for \
             _schemas in a literal ACL"
        }
        _ => "repair the source, or use `failover`",
    };
    format!("the source's fence ({error}); {remedy}")
}

/// A repeated `promote` without `--fence` keeps the fence.
fn uses_acl(topic: &LocalTopic) -> bool {
    topic.mirrored.state == TopicState::Promoting { fence: true } || topic.mirrored.fence == Some(SourceFence::DenyAcl)
}

async fn read_views(
    source: &Remote,
    listing: &Listing,
    topics: &[LocalTopic],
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
    let requests: Vec<_> = by_leader.iter().map(|(leader, led)| views_of(source, *leader, led)).collect();
    for (id, view) in join_all(requests).await.into_iter().flatten() {
        views.entry(id).or_default().push(view);
    }
    views
}

async fn views_of(
    source: &Remote,
    leader: i32,
    topics: &[LocalTopic],
) -> Vec<(TopicId, Result<LeaderView, MirrorError>)> {
    let mut request = DescribeConfigsRequest::default();
    for name in names_of(topics) {
        request.resources.extend(configs::describe(&ConfigResource::topic(name), Some(READ_ONLY)).resources);
    }
    let response = match source.node(leader, &request).await {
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
        let result = results.get(topic.name.as_str()).ok_or_else(|| ClientError::nothing_said_of("the configs"))?;
        check(result.error_code, result.error_message.as_ref())?;
        let (fence, is_set) = if needs_acl(topic) {
            (SourceFence::DenyAcl, denied.as_ref().map_err(MirrorError::clone)?.contains(&deny_writes(&topic.name)))
        } else if let Some(config) = result.configs.iter().find(|config| config.name == READ_ONLY) {
            (SourceFence::ReadOnly, config.value.as_deref() == Some("true"))
        } else {
            return Ok(LeaderView::Unfenceable);
        };
        Ok(if is_set { LeaderView::Fenced(fence) } else { LeaderView::Open(fence) })
    };
    topics.iter().map(|topic| (topic.id, view(topic))).collect()
}

async fn denied_on(source: &Remote, leader: i32) -> Result<BTreeSet<AclBinding>, MirrorError> {
    let request = acls::describe(Filter { resource_name: None, ..Filter::exact(&deny_writes("")) })?;
    Ok(acls::described(&source.node(leader, &request).await?)?.into_iter().collect())
}

/// Records and sets the fences, or lifts them. A replaced coordinator does neither.
async fn apply<'a>(
    run: &MirrorRun,
    fences: Vec<(&'a LocalTopic, SourceFence)>,
    is_set: bool,
) -> Vec<(&'a LocalTopic, Result<(), MirrorError>)> {
    if fences.is_empty() {
        return Vec::new();
    }
    let permitted = if is_set {
        let records = fences.iter().map(|(topic, fence)| topic.change(TopicChange::Fence(Some(*fence)))).collect();
        run.change(records).await
    } else {
        run.command(Vec::new()).await
    };
    let mut refusals = match permitted {
        Ok(refusals) => BTreeMap::from_iter(refusals),
        Err(error) => return fences.into_iter().map(|(topic, _)| (topic, Err(error.clone()))).collect(),
    };
    let mut results = Vec::new();
    let mut by_config = Vec::new();
    let mut by_acl = Vec::new();
    for (index, (topic, fence)) in fences.into_iter().enumerate() {
        match (refusals.remove(&index), fence) {
            (Some(cause), _) => results.push((topic, Err(MirrorError::Unavailable(cause)))),
            (None, SourceFence::ReadOnly) => by_config.push(topic),
            (None, SourceFence::DenyAcl) => by_acl.push(topic),
        }
    }
    for (fence, topics) in [(SourceFence::ReadOnly, by_config), (SourceFence::DenyAcl, by_acl)] {
        for chunk in topics.chunks(TOPICS_PER_REQUEST) {
            let names: Vec<String> = chunk.iter().map(|topic| topic.name.clone()).collect();
            let mut sent = send(&run.source, &names, fence, is_set).await;
            for &topic in chunk {
                let result = sent.as_mut().map_err(|error| error.clone()).and_then(|sent| {
                    let result = sent.remove(&topic.name).ok_or_else(|| ClientError::nothing_said_of("the fence"))?;
                    result.map_err(MirrorError::from)
                });
                results.push((topic, result));
            }
        }
    }
    results
}

async fn send(
    source: &Remote,
    names: &[String],
    fence: SourceFence,
    is_set: bool,
) -> Result<BTreeMap<String, Result<(), ClientError>>, MirrorError> {
    if fence == SourceFence::ReadOnly {
        let mut request = IncrementalAlterConfigsRequest::default();
        for name in names {
            let change = (SmolStr::new(READ_ONLY), is_set.then(|| SmolStr::new("true")));
            request.resources.extend(configs::alter(&ConfigResource::topic(name), [change], false).resources);
        }
        let results = source.any(&request).await?.responses.into_iter();
        return Ok(results
            .map(|r| (r.resource_name.to_string(), check(r.error_code, r.error_message.as_ref())))
            .collect());
    }
    let bindings: Vec<AclBinding> = names.iter().map(|name| deny_writes(name)).collect();
    let results: Vec<_> = if is_set {
        let request = acls::create(&bindings)?;
        let response = source.any(&request).await?;
        response.results.iter().map(|result| check(result.error_code, result.error_message.as_ref())).collect()
    } else {
        let request = acls::delete(bindings.iter().map(Filter::exact))?;
        let results = source.any(&request).await?.filter_results.into_iter().map(|result| {
            check(result.error_code, result.error_message.as_ref())?;
            result.matching_acls.iter().try_for_each(|acl| check(acl.error_code, acl.error_message.as_ref()))
        });
        results.collect()
    };
    Ok(names.iter().cloned().zip(results).collect())
}

/// Lifts the fences that this mirror has set on the topics. Returns the first error.
pub async fn lift(run: &MirrorRun, ids: &[TopicId]) -> Result<(), MirrorError> {
    let mut topics = run.topics(|_| true);
    topics.retain(|topic| ids.contains(&topic.id));
    lift_each(run, &topics).await.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
}

/// Lifts the fences of promotions that were cancelled or have stopped.
pub(super) async fn lift_cancelled(run: &MirrorRun) -> Vec<MirrorFinding> {
    let topics = run.topics(|state| state.is_mirrored() && !matches!(state, TopicState::Promoting { .. }));
    let failures = lift_each(run, &topics).await.into_iter();
    failures.map(|(name, error)| problem("topic", name, format!("cannot lift the source's fence: {error}"))).collect()
}

/// Returns the failures by topic name.
async fn lift_each(run: &MirrorRun, topics: &[LocalTopic]) -> Vec<(String, MirrorError)> {
    let fences = topics.iter().filter_map(|topic| Some((topic, topic.mirrored.fence?))).collect();
    let mut failures = Vec::new();
    let mut lifted = Vec::new();
    for (topic, result) in apply(run, fences, false).await {
        match result {
            Err(error)
                if !matches!(error.kafka(), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::SecurityDisabled)) =>
            {
                failures.push((topic.name.clone(), error));
            }
            _ => lifted.push(topic),
        }
    }
    let records = lifted.iter().map(|topic| topic.change(TopicChange::Fence(None))).collect();
    if let Err(error) = run.change_all(records).await {
        failures.extend(lifted.iter().map(|topic| (topic.name.clone(), error.clone())));
    }
    failures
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
        assert_eq!(step(&[Fenced(ReadOnly), Unfenceable]), Step::Wait);
        assert_eq!(step(&[Fenced(ReadOnly), Fenced(ReadOnly)]), Step::Proceed(Some(ReadOnly)));
        assert_eq!(step(&[Unfenceable]), Step::Proceed(None));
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

    #[test]
    fn a_request_that_may_have_taken_effect_is_no_refusal() {
        assert!(is_refusal(&ErrorCode::ClusterAuthorizationFailed.into()));
        assert!(!is_refusal(&ErrorCode::RequestTimedOut.into()));
        assert!(!is_refusal(&ErrorCode::UnknownServerError.into()));
        assert!(!is_refusal(&MirrorError::Unavailable(String::new())));
    }
}
