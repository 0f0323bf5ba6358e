//! Why a share group does not make progress: which record, which key and which consumer.
//!
//! [`share_group`] collects the state, and the rest of the file puts it into words. HTTP receivers
//! are not members, so an empty group is judged by the age of its records.

use super::chain::Chain;
use super::disclosure::{add_omission, shows_topic};
use super::{Reason, Scene, Why};
use crate::backlog::OVERDUE_MINUTES;
use crate::positions::lag_seconds;
use crate::queues::{self, Report, describe_stall, holder_name, ordering_key, unread};
use crate::record_reader::RecordReader;
use crate::{Api, Caller, Problem};
use rookery_api::inert;
use rookery_base::text::escape;
use rookery_client::group_description::GroupDescription;
use rookery_client::share_groups::WITHOUT_LAG;
use rookery_raft::ids::TopicPartition;
use rookery_raft::record::AclOperation;
use rookery_raft::shell;
use rookery_security::acl::Action;
use rookery_share::manager::PartitionReport;
use rookery_share::partition::{Counts, Holder, RecordState, RecordSummary, Stall};
use std::cmp::Reverse;
use std::time::Duration;
use tokio::time::timeout;

/// The number of partitions that are described, the worst first.
const PARTITIONS_MAX: usize = 5;
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const OVERDUE_MS: i64 = OVERDUE_MINUTES * 60_000;
/// The duration from which a state write counts as slow. It normally takes milliseconds.
const SLOW_WRITE_MS: i64 = 2_000;

struct Trouble {
    label: &'static str,
    cause: String,
    remedy: String,
}

/// A share-partition, with what only the log knows about its records.
struct PartitionFacts {
    id: TopicPartition,
    report: Report,
    oldest_key: Option<String>,
    /// The ordering key that has the most records blocked behind it.
    hot_key: Option<String>,
    /// The age of the next record to deliver.
    next_age_ms: i64,
}

pub(crate) async fn share_group(
    api: &Api,
    caller: &Caller,
    scene: &Scene,
    group: &GroupDescription,
) -> Result<Why, Problem> {
    let id = &group.common.group_id;
    let mut offsets = caller.kafka().share_offsets(id, WITHOUT_LAG).await?;
    let hides_topics = offsets.keys().any(|id| !shows_topic(caller, &id.topic));
    offsets.retain(|id, _| shows_topic(caller, &id.topic));
    let reports = queues::reports(caller, id, offsets.into_keys().collect()).await;
    let facts = |(id, report)| PartitionFacts { id, report, oldest_key: None, hot_key: None, next_age_ms: 0 };
    let mut partitions: Vec<_> = reports.into_iter().map(facts).collect();
    partitions.sort_by_cached_key(|partition| Reverse((partition.trouble().is_some(), partition.unfinished())));
    let mut reader = RecordReader::new(api, caller.kafka());
    // The explanation is still true without the keys.
    let _ = timeout(READ_TIMEOUT, async {
        for partition in partitions.iter_mut().take(PARTITIONS_MAX) {
            partition.read_records(&mut reader, caller, group).await;
        }
    })
    .await;
    for partition in
        partitions.iter_mut().filter(|partition| !caller.may(Action::topic(AclOperation::Read, &partition.id.topic)))
    {
        partition.oldest_key = None;
        partition.hot_key = None;
    }
    let risks = caller.share_router()?.retention_risks(Some(id.as_str())).await;
    let risk = risks.iter().find(|risk| shows_topic(caller, queues::topic_name(&scene.image, risk.topic_id)));
    let risk = risk.map(|risk| queues::describe_risk(risk, &scene.image));
    let mut why = explain(scene, group, &partitions, risk.as_deref());
    if hides_topics {
        add_omission(&mut why, "the topics that you may not describe");
    }
    Ok(why)
}

fn explain(scene: &Scene, group: &GroupDescription, partitions: &[PartitionFacts], risk: Option<&str>) -> Why {
    let unfinished: i64 = partitions.iter().map(PartitionFacts::unfinished).sum();
    let trouble = partitions.iter().find_map(|partition| Some((&partition.id, partition.trouble()?)));
    let state = match &trouble {
        Some((id, Trouble { label, cause, .. })) => format!("{label}: {id}: {cause}"),
        None if risk.is_some() => "at risk".to_owned(),
        None if unfinished == 0 => "healthy: no record is waiting".to_owned(),
        None => "behind: records are waiting, but nothing blocks their delivery".to_owned(),
    };
    let state = risk.map(|risk| format!("{state}; {risk}")).unwrap_or(state);
    let summary = format!("{state}; unfinished records: {unfinished}; members: {}", group.common.members.len());
    let mut chain = Chain::default();
    for partition in partitions.iter().take(PARTITIONS_MAX) {
        partition.describe(group).into_iter().for_each(|line| chain.now(format!("{}: {line}", partition.id)));
    }
    let mut why = chain.into_why(scene, format!("share group {}", inert(&group.common.group_id)), summary, None);
    if queues::dead_letter_topic(&scene.image, &group.common.group_id).is_none() {
        let text = "the group has no dead-letter topic, so it discards rejected and exhausted records".to_owned();
        why.context.push(Reason { time: None, event: None, text });
    }
    let what_to_do = trouble.map(|(_, trouble)| trouble.remedy).or(risk.map(|_| queues::RETENTION_REMEDY.to_owned()));
    Why { healthy: what_to_do.is_none(), what_to_do, ..why }
}

impl PartitionFacts {
    fn unfinished(&self) -> i64 {
        self.report.iter().flatten().flat_map(counts).map(|(count, _)| count).sum()
    }

    async fn read_records(&mut self, reader: &mut RecordReader<'_>, caller: &Caller, group: &GroupDescription) {
        let Ok(Some(report)) = &self.report else { return };
        let inspection = &report.inspection;
        if let Some(oldest) = inspection.oldest.first() {
            self.oldest_key = ordering_key(reader, &self.id, oldest.offset).await;
        }
        if let Some(hot) = &inspection.hot_key {
            self.hot_key = ordering_key(reader, &self.id, hot.head.offset).await;
        }
        let available = inspection.oldest.iter().find(|record| record.state == RecordState::Available);
        let next = available.map_or(inspection.end_offset, |record| record.offset);
        if next < report.log_end {
            let ages = lag_seconds(caller, group, vec![(self.id.clone(), Some(next))]).await;
            self.next_age_ms = ages.get(&self.id).map_or(0, |seconds| (seconds * 1000.0) as i64);
        }
    }

    fn trouble(&self) -> Option<Trouble> {
        let trouble = |label, cause: &str, remedy: &str| {
            Some(Trouble { label, cause: escape(cause).into(), remedy: remedy.to_owned() })
        };
        let report = match &self.report {
            Ok(report) => report.as_ref()?,
            Err(problem) => {
                let why = shell::command("rookery why partition {} {}", &[&self.id.topic, &self.id.partition]);
                return trouble("unavailable", &problem.detail, &format!("`{why}`"));
            }
        };
        let inspection = &report.inspection;
        if let Some(ms) = report.write_pending_ms.filter(|ms| *ms > SLOW_WRITE_MS) {
            let cause = format!("a state write has waited {} s for the group's coordinator", ms / 1000);
            return trouble("stalled", &cause, "check __consumer_offsets with `rookery health --cluster`");
        }
        if let Some(error) = &report.dead_letter_error {
            let remedy = "repair the dead-letter topic; `rookery queue configure` creates a missing one";
            return trouble("stalled", &format!("dead letters cannot be written: {error}"), remedy);
        }
        if let Some(error) = &report.read_error {
            return trouble(
                "stalled",
                error,
                "check `rookery health` on the leader; with the consumers stopped, `rookery group reset` skips records",
            );
        }
        // A configured delivery delay is no trouble, and neither is a limit that nothing waits for.
        let limit = inspection.stall.filter(|stall| *stall != Stall::GroupDelay);
        if let Some(limit) = limit.filter(|_| unread(report) > 0 || inspection.counts.available > 0) {
            return trouble(
                "stalled",
                describe_stall(limit),
                "finish the records that are named above, or raise the limit",
            );
        }
        let mut known = inspection.oldest.iter().chain(inspection.hot_key.as_ref().map(|hot| &hot.head));
        if let Some(record) = known.clone().find(|record| record.has_malformed_delay()) {
            let cause = format!("offset {} has a malformed rookery.deliver.at, and is never due", record.offset);
            let remedy = "run `rookery queue configure` with --dead-letter-topic to move such records there, or with \
                          --no-dead-letter-topic to discard them";
            return trouble("stalled", &cause, remedy);
        }
        if let Some(stuck) = known.find(|record| record.held_ms > Some(OVERDUE_MS)) {
            let cause = format!("offset {} has been locked for over {OVERDUE_MINUTES} minutes", stuck.offset);
            return trouble("lagging", &cause, "check its consumer; stopping that releases the record");
        }
        if self.next_age_ms > OVERDUE_MS && inspection.stall.is_none() {
            let cause = format!("the next record is {} minutes old", self.next_age_ms / 60_000);
            return trouble("lagging", &cause, "start more consumers");
        }
        None
    }

    fn describe(&self, group: &GroupDescription) -> Vec<String> {
        let report = match &self.report {
            Ok(Some(_)) if self.unfinished() == 0 => return Vec::new(),
            Ok(Some(report)) => report,
            Ok(None) => return vec!["not started; the first fetch applies share.auto.offset.reset".to_owned()],
            Err(problem) => return vec![escape(&problem.detail).into()],
        };
        let inspection = &report.inspection;
        let counts = counts(report).into_iter().filter(|(count, _)| *count > 0);
        let mut lines = vec![counts.map(|(count, state)| format!("{count} {state}")).collect::<Vec<_>>().join(", ")];
        lines.extend(inspection.stall.map(|stall| describe_stall(stall).to_owned()));
        if let Some(oldest) = inspection.oldest.first() {
            let key = self.oldest_key.as_ref().map(|key| format!(" with key `{key}`")).unwrap_or_default();
            lines.push(format!("the oldest record, offset {}{key}, {}", oldest.offset, record_state(oldest, group)));
        }
        if let Some(hot) = inspection.hot_key.as_ref().filter(|hot| hot.blocked > 0) {
            let key = self.hot_key.as_ref().map_or("one key".to_owned(), |key| format!("key `{key}`"));
            let is_oldest = hot.head.offset == inspection.start_offset;
            let state = if is_oldest { String::new() } else { format!(", which {}", record_state(&hot.head, group)) };
            lines.push(format!("{key} has {} blocked behind offset {}{state}", hot.blocked, hot.head.offset));
        }
        if let Some((holder, locks)) = inspection.holders.first().filter(|(_, locks)| *locks > 1) {
            lines.push(format!("{} holds the most locks: {locks}", consumer(holder, group)));
        }
        lines
    }
}

fn counts(report: &PartitionReport) -> [(i64, &'static str); 7] {
    let Counts { available, acquired, delayed, backing_off, blocked, archiving } = report.inspection.counts;
    [
        (unread(report), "unread"),
        (available as i64, "available"),
        (acquired as i64, "locked"),
        (delayed as i64, "delayed"),
        (backing_off as i64, "backing off"),
        (blocked as i64, "blocked by their key"),
        (archiving as i64, "being moved to the dead-letter topic"),
    ]
}

fn record_state(record: &RecordSummary, group: &GroupDescription) -> String {
    let [held, remaining] = [record.held_ms, record.remaining_ms].map(|ms| ms.unwrap_or_default() / 1000);
    let delivery = record.delivery_count;
    match record.state {
        RecordState::Available => "waits for a consumer".to_owned(),
        RecordState::Acquired => {
            let holder = record.holder.as_ref().map_or("a consumer".to_owned(), |holder| consumer(holder, group));
            format!("has been locked by {holder} for {held} s (delivery {delivery}, {remaining} s left)")
        }
        RecordState::Delayed if record.has_malformed_delay() => "has a malformed delay".to_owned(),
        RecordState::Delayed => format!("is delayed for another {remaining} s"),
        RecordState::BackingOff => format!("failed delivery {delivery} and is retried in {remaining} s"),
        RecordState::Blocked => "waits for an earlier record of its key".to_owned(),
        RecordState::Archiving => "has failed, and is being moved to the dead-letter topic".to_owned(),
    }
}

fn consumer(holder: &Holder, group: &GroupDescription) -> String {
    let name = holder_name(holder);
    let member = group.common.members.iter().find(|member| member.member_id == name);
    let name = inert(name);
    match (holder, member) {
        (Holder::Receiver(_), _) => format!("HTTP consumer \"{name}\""),
        (_, Some(member)) => format!("member {name} of client {} at {}", inert(&member.client_id), member.client_host),
        (_, None) => format!("former member {name}"),
    }
}
