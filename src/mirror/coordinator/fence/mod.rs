//! Sets and lifts *fences*, which stop writes to a source topic during a *promotion*: the planned
//! move of that topic's producers to this cluster.
//!
//! A Rookery source, which has the topic config `read.only`, is always fenced with it. Any other
//! source gets a Deny ACL if it can have one, unless the operator declines that.
//!
//! 1. The metadata records a fence before it is set, and until it is lifted.
//! 2. A fence that exists without that record belongs to an operator, and is never lifted.
//! 3. A fence counts once the leader of every partition reports it.
//! 4. A fence is never a topic's first ACL, which would end `allow.everyone.if.no.acl.found`.
//! 5. A request without a response may take effect after the promotion is cancelled, and so may one
//!    of an earlier coordinator. Such a fence keeps its record for [`LATE_REQUEST_MAX`] after it is
//!    lifted, and is lifted again if it appears.

mod checks;

pub(super) use checks::{Step, Steps, obstacles, steps};

use super::{LocalTopic, MirrorRun, Obstacles, problem};
use crate::error::MirrorError;
use crate::remote::Remote;
use rookery_api::{AclBinding, MirrorFinding};
use rookery_client::acls::{self, Filter};
use rookery_client::{ClientError, check, configs};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::IncrementalAlterConfigsRequest;
use rookery_raft::ids::TopicId;
use rookery_raft::mirror::{READ_ONLY, SourceFence, TopicChange, TopicState};
use rookery_raft::record::ConfigResource;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const TOPICS_PER_REQUEST: usize = 1000;
/// The pause after the source refuses a fence, because each attempt writes metadata twice.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(5);
/// How long a request without a response may still take effect: twice the time for which Linux
/// retransmits. Without a limit, the mirror would lift an equal fence that an operator or another
/// mirror sets much later.
const LATE_REQUEST_MAX: Duration = Duration::from_secs(30 * 60);
const NOT_APPLIED: &str = "every leader on the source to apply the fence; check the source's brokers if this lasts";

#[derive(Default)]
pub(super) struct Fencer {
    refusals: BTreeMap<TopicId, (Instant, String)>,
    /// The recorded fences for which the source has responded to every request.
    settled: BTreeSet<TopicId>,
    /// When each other fence of a cancelled promotion was first lifted.
    watched: BTreeMap<TopicId, Instant>,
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
    /// Returns the fences once all are confirmed. Sets the missing ones, unless any topic has a
    /// known obstacle. [`obstacles`] must have found none.
    pub async fn advance(
        &mut self,
        run: &MirrorRun,
        topics: &[LocalTopic],
        steps: &Steps,
    ) -> Result<BTreeMap<TopicId, SourceFence>, Obstacles> {
        self.refusals.retain(|_, (at, _)| at.elapsed() < REFUSAL_BACKOFF);
        let mut waits = Obstacles::default();
        let mut confirmed = BTreeMap::new();
        let mut missing = Vec::new();
        for topic in topics {
            match (steps.get(&topic.id), self.refusals.get(&topic.id)) {
                (Some(Ok(Step::Proceed(fence))), _) => confirmed.extend(fence.map(|fence| (topic.id, fence))),
                (Some(Ok(Step::Unfenceable(_))), _) => {}
                (Some(Ok(Step::Set(fence))), None) => missing.push((topic, *fence)),
                (Some(Ok(Step::Set(_))), Some((_, refusal))) => waits.add(&topic.name, refusal.clone()),
                (Some(Ok(Step::Wait)) | None, _) => waits.add(&topic.name, NOT_APPLIED.to_owned()),
                (Some(Err(error)), _) => waits.add(&topic.name, explain(error)),
            }
        }
        waits.into_result()?;
        if missing.is_empty() { Ok(confirmed) } else { Err(self.set(run, missing).await) }
    }

    async fn set(&mut self, run: &MirrorRun, missing: Vec<(&LocalTopic, SourceFence)>) -> Obstacles {
        let mut waits = Obstacles::default();
        let mut never_set = Vec::new();
        let is_set = true;
        for (topic, result) in apply(run, missing, is_set).await {
            self.watched.remove(&topic.id);
            let is_first = topic.mirrored.fence.is_none();
            let error = result.err();
            waits.add(&topic.name, error.as_ref().map_or_else(|| NOT_APPLIED.to_owned(), explain));
            match error {
                None => self.settled.extend(is_first.then_some(topic.id)),
                Some(error) if is_refusal(&error) => {
                    self.refusals.insert(topic.id, (Instant::now(), explain(&error)));
                    // An earlier attempt may still take effect, so its record stays.
                    never_set.extend(is_first.then(|| topic.change(TopicChange::Fence(None))));
                }
                Some(_) => {
                    self.settled.remove(&topic.id);
                }
            }
        }
        if let Err(error) = run.change(never_set).await {
            tracing::debug!(mirror = run.name, %error, "cannot remove the record of a refused fence");
        }
        waits
    }

    /// Lifts the fences of promotions that were cancelled or have stopped.
    pub async fn lift_cancelled(&mut self, run: &MirrorRun) -> Vec<MirrorFinding> {
        let mut topics = run.topics(|state| state.is_mirrored());
        topics.retain(|topic| topic.mirrored.fence.is_some());
        let recorded: BTreeSet<TopicId> = topics.iter().map(|topic| topic.id).collect();
        self.settled.retain(|id| recorded.contains(id));
        self.watched.retain(|id, _| recorded.contains(id));
        // A running promotion keeps its fence, unless that is an ACL which it now declines.
        topics.retain(|topic| match topic.mirrored.state {
            TopicState::Promoting { fence } => !fence && topic.mirrored.fence == Some(SourceFence::DenyAcl),
            _ => true,
        });
        let (watched, mut due): (Vec<_>, Vec<_>) = topics
            .into_iter()
            .partition(|topic| self.watched.get(&topic.id).is_some_and(|at| at.elapsed() < LATE_REQUEST_MAX));
        for topic in checks::fenced(&run.source, watched).await {
            tracing::warn!(mirror = run.name, topic = topic.name, "lifting a late fence of a cancelled promotion");
            due.push(topic);
        }
        let is_final = |id| {
            self.settled.contains(&id)
                || self.watched.entry(id).or_insert_with(Instant::now).elapsed() >= LATE_REQUEST_MAX
        };
        let failures = lift_each(run, &due, is_final).await.into_iter();
        failures
            .map(|(name, error)| problem("topic", name, format!("cannot lift the source's fence: {error}")))
            .collect()
    }
}

/// Whether the request certainly had no effect.
fn is_refusal(error: &MirrorError) -> bool {
    error.kafka().is_some_and(|code| !code.is_retriable() && code != ErrorCode::UnknownServerError)
}

fn explain(error: &MirrorError) -> String {
    let remedy = match error.kafka() {
        Some(ErrorCode::ClusterAuthorizationFailed) => {
            "allow the mirror's user Alter on the source cluster, or stop the producers and promote with --no-fence"
        }
        Some(ErrorCode::TopicAuthorizationFailed) => {
            "allow the mirror's user DescribeConfigs on the source's topic, and on Rookery also AlterConfigs, for \
             _schemas in a literal ACL"
        }
        _ => "repair the source, or use `failover`; for Kafka, --no-fence also goes ahead",
    };
    format!("the source's fence ({error}); {remedy}")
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
                    let result = sent.remove(&topic.name).ok_or_else(|| ClientError::omitted("the fence"))?;
                    result.map_err(MirrorError::from)
                });
                results.push((topic, result));
            }
        }
    }
    results
}

fn read_only_request(names: &[String], is_set: bool) -> IncrementalAlterConfigsRequest {
    let mut request = IncrementalAlterConfigsRequest::default();
    for name in names {
        let change = (SmolStr::new(READ_ONLY), is_set.then(|| SmolStr::new("true")));
        request.resources.extend(configs::alter(&ConfigResource::topic(name), [change], false).resources);
    }
    request
}

async fn send(
    source: &Remote,
    names: &[String],
    fence: SourceFence,
    is_set: bool,
) -> Result<BTreeMap<String, Result<(), ClientError>>, MirrorError> {
    if fence == SourceFence::ReadOnly {
        let request = read_only_request(names, is_set);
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
    lift_each(run, &topics, |_| true).await.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
}

/// Lifts the fences, and removes the metadata record of each one for which `is_final` holds.
/// Returns the failures by topic name.
async fn lift_each(
    run: &MirrorRun,
    topics: &[LocalTopic],
    mut is_final: impl FnMut(TopicId) -> bool,
) -> Vec<(String, MirrorError)> {
    let fences = topics.iter().filter_map(|topic| Some((topic, topic.mirrored.fence?))).collect();
    let mut failures = Vec::new();
    let mut lifted = Vec::new();
    let is_set = false;
    for (topic, result) in apply(run, fences, is_set).await {
        match result {
            Err(error)
                if !matches!(error.kafka(), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::SecurityDisabled)) =>
            {
                failures.push((topic.name.clone(), error));
            }
            _ => lifted.extend(is_final(topic.id).then_some(topic)),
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
    use super::*;

    #[test]
    fn a_request_that_may_have_taken_effect_is_no_refusal() {
        assert!(is_refusal(&ErrorCode::ClusterAuthorizationFailed.into()));
        assert!(!is_refusal(&ErrorCode::RequestTimedOut.into()));
        assert!(!is_refusal(&ErrorCode::UnknownServerError.into()));
        assert!(!is_refusal(&MirrorError::Unavailable(String::new())));
    }
}
