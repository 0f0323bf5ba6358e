//! Which topics a consumer group reads, and since when. Its lag in seconds depends on that:
//!
//! | partition | counts from |
//! |---|---|
//! | with a committed offset | the append of the first record from there on, even if that was deleted unread |
//! | without one, in a topic that the members read | the append of its first record, or its assignment if later |
//! | in a topic that the running members do not read | nothing: the group has left it |

use super::admin::LOOKUP_TIMEOUT;
use super::{BacklogStart, Call, LocalBroker, LogSample, ReaderKind, RpcError, ShareRouter, Target, Traffic, kind};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{TopicIdPartition, TopicName, TopicPartition};
use rookery_raft::record::FeatureLevel;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio::time::timeout;

/// The topics of a group's members. It is empty if there are no members, or their topics are
/// unknown. The serde names are a peer format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reading {
    /// When each topic was assigned, in milliseconds since 1970.
    pub assigned_ms: BTreeMap<TopicName, i64>,
}

/// What a group has to read in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReadStart {
    pub start: BacklogStart,
    /// Set if the group has no committed offset.
    pub assigned_ms: Option<i64>,
}

impl Reading {
    pub fn has_left(&self, topic: &str) -> bool {
        !self.assigned_ms.is_empty() && !self.assigned_ms.contains_key(topic)
    }

    /// `None` if the group has neither an offset nor a member for the partition.
    pub fn unread(&self, topic: &str, partition: TopicIdPartition, committed: Option<i64>) -> Option<ReadStart> {
        let assigned_ms = if committed.is_some() { None } else { Some(*self.assigned_ms.get(topic)?) };
        Some(ReadStart { start: BacklogStart { partition, offset: committed.unwrap_or(0) }, assigned_ms })
    }
}

impl ReadStart {
    /// The lag, unless it is unknown.
    pub fn lag_ms(&self, sample: &LogSample, now_ms: i64) -> Option<i64> {
        let since = |unix_ms: i64| now_ms.saturating_sub(unix_ms).max(0);
        match self.assigned_ms {
            Some(assigned_ms) => Some(sample.age_ms(now_ms)?.min(since(assigned_ms))),
            None => sample.age_ms(now_ms).max(sample.deleted.map(|deleted| since(deleted.appended_ms))),
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct DescribeReading {
    group: String,
}

impl ShareRouter {
    /// A group's lag in milliseconds, measured now, in those partitions where it is known.
    /// `offsets` has the committed offset of each partition, if there is one. Checks no ACL.
    pub async fn lags_ms(
        &self,
        reader: ReaderKind,
        group: &str,
        offsets: Vec<(TopicPartition, Option<i64>)>,
    ) -> BTreeMap<TopicPartition, i64> {
        let reading = if reader == ReaderKind::Group { self.reading(group).await } else { Reading::default() };
        let image = self.metadata.image();
        let mut lags = BTreeMap::new();
        let mut backlogs = Vec::new();
        for (id, committed) in offsets {
            let Some(topic) = image.topics.by_name(&id.topic) else { continue };
            let partition = TopicIdPartition { topic_id: topic.id, partition: id.partition };
            if reading.has_left(&id.topic) {
                lags.insert(id, 0);
            } else if let Some(unread) = reading.unread(&id.topic, partition, committed) {
                backlogs.push((id, unread));
            }
        }
        let starts: Vec<_> = backlogs.iter().map(|(_, unread)| unread.start).collect();
        let samples = self.sample_backlogs(reader, &starts).await;
        let now_ms = self.clock.wall_ms();
        let measured = backlogs.into_iter().zip(samples);
        lags.extend(measured.filter_map(|((id, unread), sample)| Some((id, unread.lag_ms(&sample?, now_ms)?))));
        lags
    }

    /// Requests the group's topics from its coordinator. Empty if that does not respond, so that
    /// every committed offset counts.
    async fn reading(&self, group: &str) -> Reading {
        if !self.metadata.image().features.is_finalized(FeatureLevel::METADATA_9) {
            return Reading::default();
        }
        let call = DescribeReading { group: group.to_owned() };
        let response = timeout(LOOKUP_TIMEOUT, self.call_once(Target::Coordinator(group), &call)).await;
        response.ok().and_then(Result::ok).unwrap_or_default()
    }
}

impl Call for DescribeReading {
    const KIND: u16 = kind::DESCRIBE_READING;
    const TRAFFIC: Traffic = Traffic::Commands;
    type Response = Reading;

    async fn serve(self, local: &LocalBroker) -> Result<Self::Response, RpcError> {
        let subscription = local.groups.subscription(&self.group).await.map_err(ErrorCode::from)?;
        Ok(local.manager()?.reading(&self.group, subscription))
    }
}
