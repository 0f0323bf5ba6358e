//! Sends the changes of a plan in batches: first as a dry run, then for real.
//!
//! A *mark* is the hash by which the cluster records that a set of files owns a resource. A change
//! *claims* the marks of what it creates, and *releases* those of what it deletes. A *round* is the
//! batches whose claims are stored together.

use crate::admin::{Admin, Method, batches, unless};
use crate::change::{Action, Change, Phase, Refusal, Step};
use crate::marks::{ConfigKey, Kind, Mark};
use crate::plan::Plan;
use crate::{Error, members, schemas};
use rookery_client::queue_setup::{self, Mode, QueueSetup};
use rookery_client::retry::Repeat;
use rookery_client::{ClientError, acls, check, configs, quotas, users};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::create_partitions::CreatePartitionsTopic;
use rookery_protocol::messages::delete_topics::DeleteTopicState;
use rookery_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteTopicsRequest, IncrementalAlterConfigsRequest,
};
use rookery_raft::controller::topic_rules;
use rookery_raft::ids::TopicId;
use serde_json::json;
use std::collections::{BTreeMap, VecDeque};
use uuid::Uuid;

/// The weight of a batch, which is about its number of entries and partitions. The controller
/// takes 10,000 of either, and handles no heartbeat during a request.
const BATCH_WEIGHT: usize = 4000;
/// The most changes in a round of several batches. A round's marks are stored before it is sent.
const ROUND_MAX: usize = 200;
/// The weight of a topic whose number of partitions the plan does not know.
const DEFAULT_PARTITIONS: usize = 4;
/// Part of Kafka's error message for a request with too many partitions.
const OVER_BUDGET: &str = "Excessively large number of partitions";
/// The `timeout_ms` of the requests, below the client's request timeout.
const TIMEOUT_MS: i32 = 25_000;

/// The result of one change, with the id of a topic that it created.
type Outcome = Result<Option<Uuid>, ClientError>;

/// The most marks that a change adds.
pub fn marks(change: &Change) -> usize {
    change.claims.len() + if let Step::CreateTopic(topic) = &change.step { topic.configs.len() } else { 0 }
}

fn weight(change: &Change) -> usize {
    let text = change.name.len() + change.details.iter().map(String::len).sum::<usize>();
    let entries = match &change.step {
        Step::CreateTopic(topic) => {
            3 + topic.configs.len() + usize::try_from(topic.num_partitions).unwrap_or(DEFAULT_PARTITIONS)
        }
        Step::Grow(count) => usize::try_from(*count).unwrap_or(0),
        Step::CreateAcl(_) | Step::DeleteAcl(_) => 1,
        Step::DeleteTopic(_) => DEFAULT_PARTITIONS,
        Step::Configure(..) | Step::Credentials(_) | Step::SetQuota(..) => 4 + change.details.len(),
        // These take requests of their own.
        Step::SetUpQueue { .. } | Step::DeleteQueue { .. } | Step::Register { .. } | Step::DeleteSubject => {
            BATCH_WEIGHT
        }
        Step::JoinGroups(_) | Step::LeaveGroups(_) | Step::ResetCompatibility => BATCH_WEIGHT,
    };
    entries + text / 256
}

fn all_batches(changes: &[Change]) -> Vec<&[Change]> {
    changes.chunk_by(|a, b| a.phase() == b.phase()).flat_map(|phase| batches(phase, BATCH_WEIGHT, weight)).collect()
}

/// Whether the plan changes the topic rules before its topics. A dry run uses the old rules.
pub fn changes_rules(changes: &[Change]) -> bool {
    changes.iter().filter(|change| change.phase() != Phase::NewRules).any(|change| {
        matches!(&change.step, Step::Configure(_, values) if values.keys().any(|name| name.starts_with(topic_rules::PREFIX)))
    })
}

/// The changes that the cluster refuses in a dry run.
pub async fn validate(admin: &mut impl Admin, changes: &[Change]) -> Result<Vec<Refusal>, Error> {
    let changes_rules = changes_rules(changes);
    let mut problems = Vec::new();
    let mut done = 0;
    for batch in all_batches(changes) {
        admin.progress("changes checked", done, changes.len());
        done += batch.len();
        let is_dry = true;
        for (change, outcome) in batch.iter().zip(send(admin, batch, is_dry, &mut Vec::new()).await) {
            let Err(error) = outcome else { continue };
            if error.is_retriable() {
                return Err(Error::cannot(format!("check the change of {}", change.title()))(error));
            }
            // The dry run has judged the topic by rules that this plan replaces.
            if !(changes_rules && change.kind == "topic" && error.kafka() == Some(ErrorCode::PolicyViolation)) {
                problems.push(change.refusal(error));
            }
        }
    }
    Ok(problems)
}

impl Plan {
    /// Makes all changes, also those that lose records. Stops after the first batch with a failure,
    /// because later changes may depend on it. Calls `on_change` for each change that succeeds.
    pub async fn apply(&mut self, admin: &mut impl Admin, mut on_change: impl FnMut(&Change)) -> Result<(), Error> {
        let total = self.changes.len();
        let mut done = 0;
        while done < total {
            let outcomes = self.make_round(admin, done).await?;
            let mut failures = Vec::new();
            let mut first_error = None;
            for (change, outcome) in self.changes[done..].iter().zip(outcomes) {
                if let Err(error) = outcome {
                    failures.push(change.problem(&error));
                    first_error.get_or_insert(error);
                } else {
                    done += 1;
                    on_change(change);
                }
            }
            if let Some(source) = first_error {
                if !source.is_retriable() {
                    // The failure matters more, and the next run corrects the marks.
                    let _ = self.ownership.save(admin).await;
                }
                return Err(Error::Incomplete { done, total, failures, source });
            }
        }
        match self.ownership.save(admin).await {
            // The caller may have pruned its own access. The next run drops the remaining marks.
            Err(error) if self.changes.last().is_some_and(|change| change.phase() >= Phase::OldUsers) => {
                self.warnings.push(error.to_string());
                Ok(())
            }
            other => other,
        }
    }

    /// Stores the marks of some changes from index `from` on, and makes them. Returns the outcome
    /// of each attempted change, at least one. A batch with a failure is the last.
    pub(crate) async fn make_round(
        &mut self,
        admin: &mut impl Admin,
        from: usize,
    ) -> Result<Vec<Result<(), ClientError>>, Error> {
        let Self { changes, warnings, ownership, created_topics, .. } = self;
        let ahead = &changes[from..changes.len().min(from + BATCH_WEIGHT)];
        let ahead = &ahead[..ahead.partition_point(|change| change.phase() == ahead[0].phase())];
        let ahead = batches(ahead, BATCH_WEIGHT, weight);
        let round = batches(&ahead, ROUND_MAX, |batch| batch.len())[0];
        let claims = || round.iter().copied().flatten().map(|change| &change.claims);
        claims().flatten().for_each(|mark| ownership.insert(*mark));
        ownership.save(admin).await?;
        let mut outcomes = Vec::new();
        for batch in round {
            admin.progress("changes made", from + outcomes.len(), changes.len());
            let is_dry = false;
            for (change, outcome) in batch.iter().zip(send(admin, batch, is_dry, warnings).await) {
                if let (Ok(Some(id)), Step::CreateTopic(topic)) = (&outcome, &change.step) {
                    created_topics.insert(change.name.clone(), TopicId(*id));
                    change.claims.iter().for_each(|mark| ownership.remove(*mark));
                    ownership.insert(Mark::with_id(Kind::Topic, *id));
                    let base = Mark::with_id(Kind::TopicConfig, *id);
                    topic.configs.iter().for_each(|set| ownership.insert(base.config(ConfigKey::of(&set.name))));
                }
                // Recording the topic as the queue's makes retention wait for the queue. A topic
                // named like the queue waits anyway, and must not be deleted with the queue,
                // because the files own it.
                if let (Ok(_), Step::SetUpQueue { topic, .. }) = (&outcome, &change.step)
                    && let Some(&id) = created_topics.get(topic).filter(|_| *topic != change.name)
                {
                    warnings.extend(queue_setup::record_created(admin.queues(), &change.name, topic, id).await);
                }
                let dropped = match &outcome {
                    Ok(_) => &change.releases[..],
                    // The change may have been applied, so its marks stay.
                    Err(error) if error.is_retriable() => &[],
                    Err(_) => &change.claims[..],
                };
                dropped.iter().for_each(|mark| ownership.remove(*mark));
                outcomes.push(outcome.map(drop));
            }
            if outcomes.iter().any(Result::is_err) {
                claims().skip(outcomes.len()).flatten().for_each(|mark| ownership.remove(*mark));
                break;
            }
        }
        Ok(outcomes)
    }
}

/// Sends a batch, and again those changes that fail with a retriable error.
async fn send<A: Admin>(admin: &mut A, batch: &[Change], is_dry: bool, warnings: &mut Vec<String>) -> Vec<Outcome> {
    if let [change] = batch
        && let Some(result) = send_alone(admin, change, is_dry, warnings).await
    {
        return vec![result.map(|()| None)];
    }
    let mut outcomes: Vec<Outcome> = vec![Ok(None); batch.len()];
    let mut may_be_applied = vec![false; batch.len()];
    let mut pending: Vec<usize> = (0..batch.len()).collect();
    let mut retries = admin.retries();
    loop {
        let changes: Vec<&Change> = pending.iter().map(|index| &batch[*index]).collect();
        let results = attempt(admin, &changes, is_dry).await.unwrap_or_else(|error| vec![Err(error); pending.len()]);
        let mut results = results.into_iter();
        for &index in &pending {
            let result = results.next().unwrap_or_else(|| Err(ClientError::omitted("a change")));
            // The topic is gone already, or an earlier attempt has created or grown it.
            outcomes[index] = match result.as_ref().err().and_then(ClientError::kafka) {
                Some(ErrorCode::UnknownTopicId) if batch[index].action == Action::Delete => Ok(None),
                Some(ErrorCode::TopicAlreadyExists | ErrorCode::InvalidPartitions) if may_be_applied[index] => Ok(None),
                _ => result,
            };
            let error = outcomes[index].as_ref().err();
            may_be_applied[index] |= !is_dry && error.is_some_and(|error| !Repeat::IfNotApplied.allows(error, false));
        }
        let pending_before = pending.len();
        // The cluster's default number of partitions can make a batch too large for one request.
        let has_progressed = pending.iter().any(|index| outcomes[*index].is_ok());
        let needs_retry =
            |error: &ClientError| error.is_retriable() || (has_progressed && error.to_string().contains(OVER_BUDGET));
        pending.retain(|index| outcomes[*index].as_ref().is_err_and(needs_retry));
        // Under a quota for mutations, each attempt gets a part of the batch through.
        if pending.len() < pending_before {
            retries = admin.retries();
        }
        if pending.is_empty() || !retries.back_off().await {
            return outcomes;
        }
    }
}

/// Sends a change that has its own request and retries; `None` for one that goes in a batch.
async fn send_alone<A: Admin>(
    admin: &mut A,
    change: &Change,
    is_dry: bool,
    warnings: &mut Vec<String>,
) -> Option<Result<(), ClientError>> {
    let name = &change.name;
    Some(match &change.step {
        Step::SetUpQueue { topic, configs } if !is_dry => {
            let topic = Some(topic.clone());
            let setup = QueueSetup {
                queue: name.clone(),
                topic,
                partitions: None,
                replication_factor: None,
                configs: configs.clone(),
            };
            let mode = if change.action == Action::Create { Mode::Create } else { Mode::Configure };
            setup.run(admin.queues(), mode).await.map(|queue| warnings.extend(queue.warnings)).map_err(A::queue_error)
        }
        Step::DeleteQueue { path, .. } => {
            let deleted = admin.http(Method::Post(json!({ "keep_topics": true, "dry_run": is_dry })), path).await;
            unless(ErrorCode::ResourceNotFound, deleted).map(drop)
        }
        Step::Register { .. } | Step::DeleteSubject | Step::JoinGroups(_) | Step::LeaveGroups(_) if is_dry => Ok(()),
        Step::ResetCompatibility if is_dry => Ok(()),
        Step::ResetCompatibility => schemas::reset_compatibility(admin, name).await,
        Step::JoinGroups(groups) => members::alter(admin, name, json!({ "add": groups })).await,
        Step::LeaveGroups(groups) => members::alter(admin, name, json!({ "remove": groups })).await,
        Step::Register { compatibility, schema } => {
            schemas::register(admin, name, *compatibility, schema.as_deref()).await
        }
        Step::DeleteSubject => schemas::delete(admin, name).await,
        _ => return None,
    })
}

fn outcome(code: i16, message: Option<&SmolStr>) -> Outcome {
    check(code, message).map(|()| None)
}

/// The outcome of each change, from results that may come in any order.
fn matched<K: Ord>(keys: impl Iterator<Item = K>, results: impl Iterator<Item = (K, Outcome)>) -> Vec<Outcome> {
    let mut results: BTreeMap<K, Outcome> = results.collect();
    keys.map(|key| results.remove(&key).unwrap_or_else(|| Err(ClientError::omitted("a change")))).collect()
}

/// One request for changes of one phase. Deletions, ACLs and users have no dry run.
async fn attempt(admin: &mut impl Admin, changes: &[&Change], is_dry: bool) -> Result<Vec<Outcome>, ClientError> {
    let names = || changes.iter().map(|change| SmolStr::new(&change.name));
    let mut topics = CreateTopicsRequest { topics: Vec::new(), timeout_ms: TIMEOUT_MS, validate_only: is_dry };
    let mut growth = CreatePartitionsRequest { topics: Vec::new(), timeout_ms: TIMEOUT_MS, validate_only: is_dry };
    let mut deletion = DeleteTopicsRequest { timeout_ms: TIMEOUT_MS, ..Default::default() };
    let mut edits = IncrementalAlterConfigsRequest { resources: Vec::new(), validate_only: is_dry };
    let mut limits = AlterClientQuotasRequest { entries: Vec::new(), validate_only: is_dry };
    let mut bindings = Vec::new();
    for change in changes {
        match &change.step {
            Step::CreateTopic(topic) => topics.topics.push(topic.clone()),
            Step::Grow(count) => {
                growth.topics.push(CreatePartitionsTopic {
                    name: SmolStr::new(&change.name),
                    count: *count,
                    assignments: None,
                });
            }
            // Evidence: the id is that of the topic which the owner created.
            Step::DeleteTopic(id) => deletion.topics.push(DeleteTopicState { name: None, topic_id: *id }),
            Step::Configure(resource, values) => {
                edits.resources.extend(configs::alter(resource, values.clone(), is_dry).resources)
            }
            Step::SetUpQueue { configs: values, .. } => {
                edits.resources.extend(queue_setup::set(&configs::of_group(&change.name), values, is_dry).resources);
            }
            Step::SetQuota(entity, values) => limits.entries.extend(quotas::alter(entity, values, is_dry).entries),
            Step::CreateAcl(acl) | Step::DeleteAcl(acl) if !is_dry => bindings.push(acl.clone()),
            _ => {}
        }
    }
    Ok(match changes.first().map(|change| &change.step) {
        Some(Step::CreateTopic(_)) => {
            let results = admin.send(None, &topics).await?.topics.into_iter();
            let results =
                results.map(|r| (r.name, check(r.error_code, r.error_message.as_ref()).map(|()| Some(r.topic_id))));
            matched(names(), results)
        }
        Some(Step::Grow(_)) => {
            let results = admin.send(None, &growth).await?.results.into_iter();
            matched(names(), results.map(|r| (r.name, outcome(r.error_code, r.error_message.as_ref()))))
        }
        Some(Step::Configure(..) | Step::SetUpQueue { .. }) => {
            let results = admin.send(None, &edits).await?.responses.into_iter();
            let results =
                results.map(|r| ((r.resource_type, r.resource_name), outcome(r.error_code, r.error_message.as_ref())));
            matched(edits.resources.into_iter().map(|edit| (edit.resource_type, edit.resource_name)), results)
        }
        Some(Step::SetQuota(..)) => admin
            .send(None, &limits)
            .await?
            .entries
            .iter()
            .map(|r| outcome(r.error_code, r.error_message.as_ref()))
            .collect(),
        Some(Step::DeleteTopic(_)) if !is_dry => {
            let results = admin.send(None, &deletion).await?.responses.into_iter();
            let results = results.map(|r| (r.topic_id, outcome(r.error_code, r.error_message.as_ref())));
            matched(deletion.topics.iter().map(|topic| topic.topic_id), results)
        }
        Some(Step::CreateAcl(_)) if !is_dry => {
            let results = admin.send(None, &acls::create(&bindings)?).await?.results;
            results.iter().map(|r| outcome(r.error_code, r.error_message.as_ref())).collect()
        }
        Some(Step::DeleteAcl(_)) if !is_dry => {
            let request = acls::delete(bindings.iter().map(acls::Filter::exact))?;
            let results = admin.send(None, &request).await?.filter_results;
            results.iter().map(|r| outcome(r.error_code, r.error_message.as_ref())).collect()
        }
        Some(Step::Credentials(_)) if !is_dry => credentials(admin, changes).await?,
        _ => vec![Ok(None); changes.len()],
    })
}

/// Sends the first request of each user, and then the next ones.
async fn credentials(admin: &mut impl Admin, changes: &[&Change]) -> Result<Vec<Outcome>, ClientError> {
    let mut remaining = BTreeMap::new();
    for change in changes {
        if let Step::Credentials(requests) = &change.step {
            remaining.insert(change.name.as_str(), VecDeque::from(requests.clone()));
        }
    }
    let mut failures = BTreeMap::new();
    loop {
        let parts = BTreeMap::from_iter(remaining.iter_mut().filter_map(|(user, own)| Some((*user, own.pop_front()?))));
        if parts.is_empty() {
            return Ok(changes.iter().map(|it| failures.remove(it.name.as_str()).map_or(Ok(None), Err)).collect());
        }
        let request = AlterUserScramCredentialsRequest {
            deletions: parts.values().flat_map(|part| part.deletions.clone()).collect(),
            upsertions: parts.values().flat_map(|part| part.upsertions.clone()).collect(),
            ..users::request()
        };
        for result in admin.send(None, &request).await?.results {
            let Some((user, part)) = parts.get_key_value(result.user.as_str()) else { continue };
            match unless(ErrorCode::ResourceNotFound, check(result.error_code, result.error_message.as_ref())) {
                Ok(_) => {}
                Err(error) if users::refuses_pair(&error) && part.upsertions.len() > 1 => {
                    remaining.insert(*user, users::one_by_one(part).into());
                }
                Err(error) => {
                    remaining.remove(user);
                    failures.insert(*user, error);
                }
            }
        }
    }
}
