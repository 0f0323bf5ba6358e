//! `POST …/redrive`: delivers a share group's dead letters again, one bounded step per request. The
//! group's *cursor* in the dead-letter topic records the progress.
//!
//! A source record that is still in its log is *revived*: it becomes deliverable again, for this
//! group only. If it is gone, the dead letter's copy goes to a topic that the operator names, or
//! the redrive stops.
//!
//! # Invariants
//!
//! 1. The cursor passes a dead letter only after its revival or its copy is durable, or if the
//!    operator skips it. A crash in between repeats dead letters and loses none.
//! 2. A dead letter is visible before its source is archived. Such a source is waited for, because
//!    it would be archived after the cursor has passed.
//! 3. A redrive ends where the topic ended at its first step, so failing records do not loop.
//! 4. The dead-letter topic is only read.

use super::cursor::Cursors;
use super::dead_letters::{Letter, PendingRange, pending};
use super::{RECORDS_MAX, Scope, authorize_read, existing_group, in_range};
use crate::extract::JsonBody;
use crate::producers::NewRecord;
use crate::queues::dead_letter_topic;
use crate::record_reader::RecordReader;
use crate::{Api, Caller, Problem, named};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use rookery_api::RedriveResponse;
use rookery_client::share_groups::{self, DEAD_LETTER_TOPIC, WITHOUT_LAG};
use rookery_client::{now_ms, partition_of_key};
use rookery_coordinator::group::share::StateEnd;
use rookery_raft::ids::{TopicIdPartition, TopicPartition};
use rookery_raft::image::TopicImage;
use rookery_raft::record::AclOperation;
use rookery_security::acl;
use rookery_share::dead_letter::Origin;
use rookery_share::manager::Revival;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use utoipa::ToSchema;

/// A step starts no new work after this time.
const STEP_TIME: Duration = Duration::from_secs(5);
const ARCHIVING_TIMEOUT: Duration = Duration::from_secs(5);
const ARCHIVING_PAUSE: Duration = Duration::from_millis(50);

/// One step of a redrive.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RedriveRequest {
    /// The maximum number of dead letters, from 1 to 500 (default 500).
    max_records: Option<usize>,
    /// The `until` of the previous step.
    until: Option<String>,
    /// The topic for the copies of source records that were deleted.
    republish_to: Option<String>,
    /// Pass over the dead letters without delivering them.
    skip: Option<bool>,
    /// Only return `remaining` and `until`, so that later steps affect no newer dead letter.
    #[serde(default)]
    dry_run: bool,
}

/// Deliver a share group's dead letters again
///
/// Repeat the request with the `until` of the response, up to `done` or `blocked`. The cluster
/// stores the progress. Other groups are not affected, even if they share the topics. Also needs
/// Read on the dead-letter topic and the source topics, and Write on `republish_to`.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/redrive",
    request_body = RedriveRequest,
    responses((status = 200, body = RedriveResponse))
)]
pub async fn redrive(
    State(api): State<Api>,
    scope: Scope,
    JsonBody(body): JsonBody<RedriveRequest>,
) -> Result<Json<RedriveResponse>, Problem> {
    let RedriveRequest { max_records, until, republish_to, skip, dry_run } = body;
    let max_records = in_range("max_records", max_records.unwrap_or(RECORDS_MAX), 1..=RECORDS_MAX)?;
    let until = until.map(|ends| ends.split(',').map(str::parse).collect::<Result<Vec<i64>, _>>()).transpose();
    let until = until.map_err(|_| Problem::bad_request("until: expected the `until` of the previous response"))?;
    let group = existing_group(&scope).await?.id().to_string();
    let unset = || Problem::conflict(format!("group `{group}` has no dead-letter topic ({DEAD_LETTER_TOPIC})"));
    let topic = dead_letter_topic(&scope.image, &group).ok_or_else(unset)?;
    authorize_read(&scope.caller, topic)?;
    if let Some(target) = &republish_to {
        scope.caller.authorize(acl::Action::topic(AclOperation::Write, target))?;
    }
    let topic = named::topic(&scope.image, topic)?.clone();
    let republish_to = republish_to.map(|name| named::topic(&scope.image, &name).cloned()).transpose()?;
    let skip = skip.unwrap_or(false);
    if republish_to.as_ref().is_some_and(|target| skip || target.id == topic.id) {
        return Err(Problem::bad_request("republish_to: cannot be the dead-letter topic, or be used with skip"));
    }
    // Unfiltered, so that a topic that the caller cannot describe does not look deleted.
    let node = scope.caller.acting_as_node();
    let consumed = share_groups::start_offsets(node.kafka().share_offsets(&group, WITHOUT_LAG).await?)?;
    let turn = api.redrive.clone().lock_owned().await;
    let step = Step {
        api,
        caller: scope.caller,
        group,
        consumed: consumed.into_keys().collect(),
        republish_to,
        skip,
        max_records: if dry_run { 0 } else { max_records },
        deadline: Instant::now() + STEP_TIME,
        revived: BTreeSet::new(),
        response: RedriveResponse::default(),
    };
    // A task, so that the cursor is stored even if the client disconnects.
    let task = tokio::spawn(async move {
        let _turn = turn;
        step.run(&topic, until).await
    });
    task.await.map_err(|_| Problem::unavailable("the redrive was interrupted: retry"))?.map(Json)
}

struct Step {
    api: Api,
    caller: Caller,
    group: String,
    /// The partitions in which the group has delivery state.
    consumed: BTreeSet<TopicPartition>,
    republish_to: Option<Arc<TopicImage>>,
    skip: bool,
    max_records: usize,
    deadline: Instant,
    /// The source records that were revived. A failover can write a dead letter twice.
    revived: BTreeSet<(TopicIdPartition, i64)>,
    response: RedriveResponse,
}

/// What to do with a dead letter.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Revive(TopicIdPartition),
    Republish,
    Skip,
    Stop,
}

/// One result for each dead letter of a run: consecutive ones that get the same action.
type Outcomes = Vec<Result<(), Problem>>;

impl Step {
    async fn run(mut self, topic: &TopicImage, until: Option<Vec<i64>>) -> Result<RedriveResponse, Problem> {
        let mut partitions = pending(&self.caller, &self.group, topic).await?;
        for (index, pending) in partitions.iter_mut().enumerate() {
            if let Some(ends) = &until {
                pending.offsets.end = pending.offsets.end.min(ends.get(index).copied().unwrap_or(0));
            }
            while !pending.offsets.is_empty() && self.may_continue() {
                let cursor = pending.offsets.start;
                self.response.blocked = self.advance(pending).await.err().map(Into::into);
                if pending.offsets.start > cursor {
                    let end = StateEnd { offset: pending.offsets.start, epoch: pending.epoch };
                    Cursors::read(&self.caller, &self.group).await?.store(&pending.id, end).await?;
                }
            }
        }
        let ends: Vec<_> = partitions.iter().map(|pending| pending.offsets.end.to_string()).collect();
        let done = partitions.iter().all(|pending| pending.offsets.is_empty());
        let remaining = partitions.iter().map(|pending| (pending.offsets.end - pending.offsets.start).max(0)).sum();
        Ok(RedriveResponse { remaining, done, until: ends.join(","), ..self.response })
    }

    fn remaining(&self) -> usize {
        self.max_records - self.response.redriven - self.response.republished - self.response.skipped
    }

    fn may_continue(&self) -> bool {
        self.response.blocked.is_none() && self.remaining() > 0 && Instant::now() < self.deadline
    }

    /// Handles the dead letters of one fetch, and moves the start of `pending` past those it has.
    async fn advance(&mut self, pending: &mut PendingRange) -> Result<(), Problem> {
        let mut reader = RecordReader::new(&self.api, self.caller.kafka());
        let page = reader.page(&pending.id, pending.offsets.start).await?;
        pending.epoch = page.last_epoch;
        let mut end = page.offsets.end.min(pending.offsets.end);
        let mut runs: Vec<(Action, Vec<Letter>)> = Vec::new();
        let letters: Vec<_> =
            page.records.into_iter().filter_map(|record| Letter::parse(record, &self.group)).collect();
        for (count, letter) in letters.into_iter().enumerate() {
            if letter.record.offset >= end || count == self.remaining() || (count > 0 && !self.may_continue()) {
                end = end.min(letter.record.offset);
                break;
            }
            let action = self.choose(&mut reader, &letter.origin).await?;
            match runs.last_mut() {
                Some((last, letters)) if *last == action => letters.push(letter),
                _ => runs.push((action, vec![letter])),
            }
        }
        for (action, letters) in runs {
            let (outcomes, counter) = match action {
                Action::Revive(partition) => (self.revive(partition, &letters).await?, &mut self.response.redriven),
                Action::Republish => (self.republish(&letters).await?, &mut self.response.republished),
                Action::Skip => (vec![Ok(()); letters.len()], &mut self.response.skipped),
                Action::Stop => return Err(gone(&letters[0].origin)),
            };
            for (letter, outcome) in letters.iter().zip(outcomes) {
                outcome?;
                *counter += 1;
                pending.offsets.start = letter.record.offset + 1;
            }
        }
        pending.offsets.start = end;
        Ok(())
    }

    /// Decides what to do with a dead letter. Reads its source, which compaction may have removed
    /// and an unclean election replaced.
    async fn choose(&self, reader: &mut RecordReader<'_>, origin: &Origin) -> Result<Action, Problem> {
        let id = TopicPartition { topic: origin.topic.as_str().into(), partition: origin.partition };
        // Any producer of the dead-letter topic can write an origin. A false one can be skipped.
        if !self.skip || self.consumed.contains(&id) {
            authorize_read(&self.caller, &origin.topic)?;
        }
        if self.skip {
            return Ok(Action::Skip);
        }
        let topic_id = self.caller.image().topics.id_of(&origin.topic);
        // Revived only if it is the same record in the same topic, which the group still consumes.
        if let Some(topic_id) = topic_id.filter(|current| origin.topic_id == Some(*current))
            && self.consumed.contains(&id)
            && let Some(source) = reader.record(&id, origin.offset).await?
            && origin.timestamp.is_none_or(|timestamp| timestamp == source.timestamp)
        {
            return Ok(Action::Revive(TopicIdPartition { topic_id, partition: origin.partition }));
        }
        Ok(if origin.is_copy { Action::Republish } else { Action::Stop })
    }

    async fn revive(&mut self, partition: TopicIdPartition, letters: &[Letter]) -> Result<Outcomes, Problem> {
        let deadline = Instant::now() + ARCHIVING_TIMEOUT;
        // In the order of the dead letters, so that those that do not fit are the last ones.
        let mut offsets: Vec<i64> = letters.iter().map(|letter| letter.origin.offset).collect();
        let mut refusal = None;
        offsets.retain(|offset| !self.revived.contains(&(partition, *offset)));
        while !offsets.is_empty() && refusal.is_none() && Instant::now() < deadline {
            let sent = offsets.clone();
            let results =
                self.caller.share_router()?.revive(&self.caller.origin(), &self.group, partition, sent.clone()).await?;
            for (offset, result) in sent.into_iter().zip(results) {
                match result {
                    Revival::Revived | Revival::Unfinished => {
                        offsets.retain(|other| *other != offset);
                        self.revived.insert((partition, offset));
                    }
                    Revival::Archiving => {}
                    Revival::Gone => refusal = Some("was deleted during the redrive"),
                    Revival::Full => refusal = Some("does not fit until consumers finish waiting records"),
                }
            }
            if !offsets.is_empty() {
                sleep(ARCHIVING_PAUSE).await;
            }
        }
        let refusal = refusal.unwrap_or("is still being dead-lettered");
        let outcomes = letters.iter().map(|Letter { origin, .. }| match offsets.contains(&origin.offset) {
            true => Err(Problem::unavailable(format!("{} {refusal}", source_name(origin)))),
            false => Ok(()),
        });
        Ok(outcomes.collect())
    }

    /// Writes the copies with the current time, so that retention does not delete them at once.
    async fn republish(&self, letters: &[Letter]) -> Result<Outcomes, Problem> {
        let topic = self.republish_to.as_ref().ok_or_else(|| gone(&letters[0].origin))?;
        let records: Vec<_> = letters.iter().map(|letter| copy(letter, topic)).collect();
        let results = self.caller.producer().write(topic, &records).await;
        Ok(results.into_iter().map(|result| result.map(drop).map_err(Problem::from)).collect())
    }
}

/// The record to republish, and its partition in `topic`.
fn copy(Letter { record, origin }: &Letter, topic: &TopicImage) -> (i32, NewRecord) {
    let owned = |bytes: &Option<bytes::Bytes>| bytes.as_deref().map(<[u8]>::to_vec);
    let count = u32::try_from(topic.partitions.len()).expect("partition numbers are i32");
    let partition = partition_of_key(record.key.as_deref().unwrap_or(&origin.partition.to_be_bytes()), count);
    let headers = record.headers.iter().map(|header| (header.key.to_string(), owned(&header.value))).collect();
    (
        partition.cast_signed(),
        NewRecord { timestamp: now_ms(), key: owned(&record.key), value: owned(&record.value), headers },
    )
}

fn source_name(origin: &Origin) -> String {
    format!("record {}-{}@{}", origin.topic, origin.partition, origin.offset)
}

fn gone(origin: &Origin) -> Problem {
    let copy = if origin.is_copy { "but its dead letter has a copy" } else { "and its dead letter has no copy" };
    Problem::new(StatusCode::GONE, format!("{} is no longer in the group's topics, {copy}", source_name(origin)))
}
