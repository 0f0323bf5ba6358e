//! The Kafka requests of a record search, and where it starts in each partition.

use super::cursor::{Cursor, RecordOrder, UnreadRange};
use super::merge::RecordSource;
use crate::kafka::Kafka;
use crate::leaders::{ByLeader, PartitionResults, within};
use crate::positions::offsets_on;
use crate::record_reader::{PartitionFetch, fetch};
use crate::{Api, Problem};
use futures_util::future::BoxFuture;
use rookery_client::{ClientError, EARLIEST, IsolationLevel, LATEST};
use rookery_protocol::messages::fetch::PartitionData;
use rookery_raft::ids::{NodeId, TopicPartition};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a silent leader delays a page. Longer than the wait for a quota.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(4);

/// The first record of a search, inclusive in either direction.
#[derive(Clone, Copy)]
pub enum Seek {
    Offset(i64),
    Timestamp(i64),
}

pub struct LogOffsets {
    pub start: i64,
    pub end: i64,
    /// Where the seek splits the log.
    split: Option<i64>,
}

impl LogOffsets {
    /// Moves the split forward by up to `offsets`. Returns how many still follow it.
    pub fn look_ahead(&mut self, offsets: i64) -> i64 {
        self.split = self.split.map(|split| split.max(self.start).saturating_add(offsets).min(self.end));
        self.split.map_or(0, |split| self.end - split)
    }

    pub fn initial_range(&self, order: RecordOrder) -> UnreadRange {
        let split = self.split.map(|split| split.max(self.start));
        match order {
            RecordOrder::Newest => UnreadRange::new(self.start, split.unwrap_or(self.end).min(self.end)),
            RecordOrder::Oldest => UnreadRange::new(split.unwrap_or(self.start), self.end),
            RecordOrder::Tail => UnreadRange::new(split.unwrap_or(self.end), self.end),
        }
    }
}

pub struct TopicReader<'a> {
    pub api: &'a Api,
    pub kafka: &'a Kafka,
    pub image: &'a MetadataImage,
    pub isolation: IsolationLevel,
}

impl TopicReader<'_> {
    /// Requests the offsets of each partition. Resolves `seek` only for the partitions that
    /// `cursor` lacks.
    pub async fn offsets(
        &self,
        partitions: &BTreeSet<TopicPartition>,
        cursor: &Cursor,
        seek: Option<Seek>,
    ) -> PartitionResults<LogOffsets, TopicPartition> {
        ByLeader::in_cluster(self.image, partitions.iter())
            .view(self.kafka, &|leader, led| {
                Box::pin(within(OFFSETS_TIMEOUT, self.leader_offsets(leader, led, cursor, seek)))
            })
            .await
    }

    async fn leader_offsets(
        &self,
        leader: NodeId,
        mut ids: Vec<TopicPartition>,
        cursor: &Cursor,
        seek: Option<Seek>,
    ) -> Result<PartitionResults<LogOffsets, TopicPartition>, ClientError> {
        // A backward search includes its starting point, so the split comes just after it.
        let step = i64::from(cursor.order == RecordOrder::Newest);
        let mut starts = offsets_on(self.kafka, leader, &ids, EARLIEST, self.isolation).await?;
        let ends = offsets_on(self.kafka, leader, &ids, LATEST, self.isolation).await?;
        ids.retain(|id| !cursor.partitions.contains_key(id));
        let mut splits = match seek {
            Some(Seek::Timestamp(time)) if time <= i64::MAX - step => {
                offsets_on(self.kafka, leader, &ids, time + step, self.isolation).await?
            }
            Some(Seek::Offset(offset)) => ids.into_iter().map(|id| (id, Ok(offset.saturating_add(step)))).collect(),
            _ => Default::default(),
        };
        let mut results = PartitionResults::new();
        for (id, end) in ends {
            let Some(start) = starts.remove(&id) else { continue };
            let offsets = start.and_then(|start| {
                let end = end?.max(start);
                // -1: every record is older than the timestamp.
                let split = splits.remove(&id).transpose()?.map(|split| if split < 0 { end } else { split });
                Ok(LogOffsets { start, end, split })
            });
            results.insert(id, offsets);
        }
        Ok(results)
    }
}

impl RecordSource for TopicReader<'_> {
    fn fetch(
        &self,
        id: TopicPartition,
        offset: i64,
        max_bytes: usize,
    ) -> BoxFuture<'_, Result<PartitionData, Problem>> {
        Box::pin(async move {
            let PartitionFetch { mut data, memory, .. } =
                fetch(self.api, self.kafka, &id, Some(offset), max_bytes as i32, self.isolation).await?;
            // Released with the batches, once their matches are copied.
            data.records = data.records.map(|records| memory.attach(records.into_bytes()).into());
            Ok(data)
        })
    }
}
