//! How much clients write into each topic at this broker, and read of it: for whoever asks for metrics by topic.
//!
//! By topic, not by replica: a sum over the replicas that are here would fall when one moves away, and Prometheus takes a counter that falls for one that
//! began anew. What is counted of a topic stays until the topic is deleted.
//!
//! The lock is held for arithmetic only, once for each partition of a request that has records.

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::TopicId;
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;

/// What went one way since this broker started, in whole batches as they are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flow {
    /// With their headers, and compressed as they are.
    pub bytes: u64,
    /// In these batches.
    pub records: u64,
}

impl Flow {
    fn count(&mut self, batch: &RecordBatchHeader) {
        self.bytes += batch.size() as u64;
        self.records += u64::try_from(batch.records_count).unwrap_or(0);
    }
}

/// One topic's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// From producers.
    pub received: Flow,
    /// To consumers.
    pub sent: Flow,
}

/// That of every topic that had any.
#[derive(Debug, Default)]
pub struct TopicTraffic(Mutex<BTreeMap<TopicId, Traffic>>);

impl TopicTraffic {
    /// A producer's batch was appended.
    pub fn received(&self, topic: TopicId, batch: &RecordBatchHeader) {
        self.0.lock().entry(topic).or_default().received.count(batch);
    }

    /// A consumer was answered with these batches.
    pub fn sent(&self, topic: TopicId, batches: &[Bytes]) {
        let mut flow = Flow::default();
        batches.iter().filter_map(|batch| RecordBatchHeader::parse(batch).ok()).for_each(|batch| flow.count(&batch));
        let mut topics = self.0.lock();
        let sent = &mut topics.entry(topic).or_default().sent;
        sent.bytes += flow.bytes;
        sent.records += flow.records;
    }

    /// What was counted so far.
    pub fn by_topic(&self) -> BTreeMap<TopicId, Traffic> {
        self.0.lock().clone()
    }

    /// Topics that are gone are counted no more.
    pub fn forget_deleted(&self, image: &MetadataImage) {
        self.0.lock().retain(|topic, _| image.topics.by_id(*topic).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::testing::{TOPIC, batch};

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
