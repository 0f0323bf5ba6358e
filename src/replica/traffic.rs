//! Counts what clients produce and consume on this broker, for per-topic metrics.
//!
//! The counters belong to topics, not replicas. A sum over the local replicas would drop when one
//! is reassigned, which Prometheus treats as a counter reset. They last until the topic is deleted.
//!
//! The lock is held for arithmetic only, once for each partition of a request that has records.

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::TopicId;
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;

/// The traffic in one direction since this broker started, in whole batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flow {
    /// The batches' size as stored: compressed, and with headers.
    pub bytes: u64,
    /// The number of records in the batches.
    pub records: u64,
}

impl Flow {
    fn count(&mut self, batch: &RecordBatchHeader) {
        self.bytes += batch.size() as u64;
        self.records += u64::try_from(batch.records_count).unwrap_or(0);
    }
}

/// The traffic of one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// From producers.
    pub received: Flow,
    /// To consumers.
    pub sent: Flow,
}

/// When a topic last had traffic in each direction, in Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastUse {
    pub received_ms: Option<i64>,
    pub sent_ms: Option<i64>,
}

/// The traffic of every topic that has had any.
#[derive(Debug, Default)]
pub struct TopicTraffic(Mutex<Topics>);

#[derive(Debug, Default)]
struct Topics {
    /// Only shown to users, so it need not be precise.
    now_ms: Option<i64>,
    by_id: BTreeMap<TopicId, (Traffic, LastUse)>,
}

impl TopicTraffic {
    /// Sets the time of the traffic that follows. Counting then needs no clock.
    pub fn set_time(&self, unix_ms: i64) {
        self.0.lock().now_ms = Some(unix_ms);
    }

    pub fn last_use(&self, topic: TopicId) -> LastUse {
        self.0.lock().by_id.get(&topic).map(|(_, last)| *last).unwrap_or_default()
    }

    /// Counts a batch that a producer has appended.
    pub fn received(&self, topic: TopicId, batch: &RecordBatchHeader) {
        let Topics { now_ms, by_id } = &mut *self.0.lock();
        let (traffic, last) = by_id.entry(topic).or_default();
        traffic.received.count(batch);
        last.received_ms = *now_ms;
    }

    /// Counts batches that were sent to a consumer.
    pub fn sent(&self, topic: TopicId, batches: &[Bytes]) {
        let mut flow = Flow::default();
        batches.iter().filter_map(|batch| RecordBatchHeader::parse(batch).ok()).for_each(|batch| flow.count(&batch));
        let Topics { now_ms, by_id } = &mut *self.0.lock();
        let (Traffic { sent, .. }, last) = by_id.entry(topic).or_default();
        if flow.bytes > 0 {
            last.sent_ms = *now_ms;
        }
        sent.bytes += flow.bytes;
        sent.records += flow.records;
    }

    /// A snapshot of the counters.
    pub fn by_topic(&self) -> BTreeMap<TopicId, Traffic> {
        self.0.lock().by_id.iter().map(|(topic, (traffic, _))| (*topic, *traffic)).collect()
    }

    /// Drops the counters of deleted topics.
    pub fn forget_deleted(&self, image: &MetadataImage) {
        self.0.lock().by_id.retain(|topic, _| image.topics.by_id(*topic).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TOPIC, batch};

    #[test]
    fn a_topic_is_counted_by_bytes_and_records_until_it_is_deleted() {
        let (traffic, batch) = (TopicTraffic::default(), batch(&[1, 2, 3]));
        traffic.received(TOPIC, &RecordBatchHeader::parse(&batch).unwrap());
        traffic.sent(TOPIC, &[batch.clone(), batch.clone()]);
        let flow = |batches: u64| Flow { bytes: batches * batch.len() as u64, records: batches * 3 };
        let counted = Traffic { received: flow(1), sent: flow(2) };
        assert_eq!(traffic.by_topic(), BTreeMap::from([(TOPIC, counted)]));
        traffic.forget_deleted(&MetadataImage::empty());
        assert!(traffic.by_topic().is_empty());
    }
}
