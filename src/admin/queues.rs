//! Collects the delivery state of a share group (a *queue*) from the partition leaders.

use super::record_reader::RecordReader;
use super::{Caller, Problem, named};
use futures_util::{StreamExt, stream};
use rookery_base::text::escape_bytes;
use rookery_client::share_groups::DEAD_LETTER_TOPIC;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{TopicId, TopicIdPartition, TopicPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::{AclOperation, FeatureLevel};
use rookery_security::acl::Action;
use rookery_share::manager::{PartitionReport, RecordQuery, RetentionRisk, Threat};
use rookery_share::partition::{Holder, ORDERING_KEY_HEADER, Stall};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

pub use rookery_share::dead_letter::dead_letter_topic;

/// Concurrent requests to leaders for one HTTP request.
pub const CONCURRENCY: usize = 16;
/// The time limit for the leaders' reports, so that one that hangs does not hide the other
/// partitions.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(5);
pub const RETENTION_REMEDY: &str = "start more consumers, raise the topic's retention, or delete an unused queue";
/// Bytes of a key in a sentence.
const KEY_BYTES_MAX: usize = 64;

/// The state of one share-partition; `None` if the group has not started to consume it.
pub type Report = Result<Option<PartitionReport>, Problem>;

/// Fails while a leader may be too old to purge a queue.
pub fn check_purgeable(image: &MetadataImage) -> Result<(), Problem> {
    if image.features.is_finalized(FeatureLevel::METADATA_7) {
        return Ok(());
    }
    let detail = "a purge needs metadata.version 7: run `rookery cluster finalize-upgrade`";
    Err(Problem::bad_request(detail).kafka(ErrorCode::UnsupportedVersion))
}

pub async fn report(caller: &Caller, group: &str, id: &TopicPartition, query: RecordQuery) -> Report {
    let topic_id = named::topic(&caller.image(), &id.topic)?.id;
    match caller.share_router()?.inspect(group, TopicIdPartition { topic_id, partition: id.partition }, query).await {
        Err(error) if error.code == ErrorCode::GroupIdNotFound => Ok(None),
        report => Ok(Some(report?)),
    }
}

/// The reports of `partitions`, in their order, without lists of records.
pub async fn reports(caller: &Caller, group: &str, partitions: Vec<TopicPartition>) -> Vec<(TopicPartition, Report)> {
    let deadline = Instant::now() + REPORTS_TIMEOUT;
    let reports = stream::iter(partitions).map(|id| async move {
        let report = timeout_at(deadline, report(caller, group, &id, RecordQuery::default())).await;
        (id, report.unwrap_or_else(|_| Err(Problem::unavailable("its leader did not respond in time"))))
    });
    reports.buffered(CONCURRENCY).collect().await
}

/// The number of offsets that the leader has not read for the group yet.
pub fn unread(report: &PartitionReport) -> i64 {
    (report.log_end - report.inspection.end_offset).max(0)
}

/// The dead letters that await a redrive, which sends them back for delivery. `None` if the queue
/// has no dead-letter topic, if they are unknown, or if the caller may not describe that topic.
pub async fn pending_dead_letters(caller: &Caller, group: &str) -> Option<i64> {
    let image = caller.image();
    dead_letter_topic(&image, group).filter(|topic| caller.may(Action::topic(AclOperation::Describe, topic)))?;
    caller.share_router().ok()?.pending_dead_letters(&image, group).await
}

/// Whether [`pending_dead_letters`] may include those of other queues.
pub fn shares_dead_letter_topic(image: &MetadataImage, group: &str) -> bool {
    let own = dead_letter_topic(image, group);
    let topics = image.configs.iter().filter_map(|(_, configs)| configs.get(DEAD_LETTER_TOPIC));
    topics.filter(|topic| Some(topic.trim()) == own).nth(1).is_some()
}

/// A member id, or the name that an HTTP receiver gave.
pub fn holder_name(holder: &Holder) -> &str {
    let (Holder::Member(name) | Holder::Receiver(name)) = holder;
    name
}

pub fn describe_stall(stall: Stall) -> &'static str {
    match stall {
        Stall::LockLimit => "its consumers hold all locks (share.partition.max.record.locks)",
        Stall::WaitingLimit => "too many records are waiting (rookery.share.max.waiting.records)",
        Stall::Memory => "memory for waiting records is used up (share.state.max.bytes or group.state.max.bytes)",
        Stall::GroupDelay => "the next records are not due yet (rookery.share.delivery.delay.ms)",
    }
}

pub fn topic_name(image: &MetadataImage, id: TopicId) -> &str {
    image.topics.by_id(id).map_or("(deleted)", |topic| &topic.name)
}

pub fn describe_risk(risk: &RetentionRisk, image: &MetadataImage) -> String {
    let topic = topic_name(image, risk.topic_id);
    let near = |percent: u8, limit: &str| {
        format!("unfinished records in topic {topic} have reached {percent}% of {limit}, at which they are deleted")
    };
    match risk.threat {
        Threat::Age { percent } => near(percent, "retention.ms"),
        Threat::Size { percent } => near(percent, "retention.bytes"),
        Threat::Deleted { records } => {
            format!("retention or an admin has deleted at least {records} of its unfinished records in topic {topic}")
        }
    }
}

/// The key that orders a record, shortened and escaped; `None` if absent or unreadable.
pub async fn ordering_key(reader: &mut RecordReader<'_>, id: &TopicPartition, offset: i64) -> Option<String> {
    let record = reader.record(id, offset).await.ok()??;
    let header = record.headers.iter().rfind(|header| header.key == ORDERING_KEY_HEADER);
    let key = header.and_then(|header| header.value.as_ref()).or(record.key.as_ref())?;
    Some(if key.len() > KEY_BYTES_MAX { escape_bytes(&key[..KEY_BYTES_MAX]) + "…" } else { escape_bytes(key) })
}
