//! The state of a record search between two pages. The client holds it, so any node can continue.

use crate::Problem;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use rookery_client::now_ms;
use rookery_raft::ids::{TopicId, TopicPartition};
use rookery_raft::image::TopicImage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

const INITIAL_WINDOW: u32 = 64;

/// `NEWEST` and `OLDEST` read the records that exist when the search starts. `TAIL` reads oldest
/// first, starts at the end by default, and waits for new records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum RecordOrder {
    Newest,
    Oldest,
    Tail,
}

/// The offsets `low..high` of one partition, which a search has neither returned nor ruled out.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct UnreadRange {
    pub low: i64,
    pub high: i64,
    /// The timestamp of the next match if that is known, otherwise of the last scanned record.
    pub timestamp: Option<i64>,
    /// How far below `high` the next backward fetch starts.
    pub window: u32,
}

impl UnreadRange {
    pub fn new(low: i64, high: i64) -> Self {
        Self { low, high, timestamp: None, window: INITIAL_WINDOW }
    }

    pub fn count(&self) -> i64 {
        self.high.saturating_sub(self.low).max(0)
    }

    /// Drops the offsets below the log start offset, and returns their number.
    pub fn skip_deleted(&mut self, log_start: i64) -> i64 {
        let before = self.count();
        self.low = self.low.max(log_start);
        before - self.count()
    }
}

/// One topic's part of a cursor's text. Dots separate the parts.
#[derive(Debug, Serialize, Deserialize)]
pub struct TopicCursor {
    pub topic_id: TopicId,
    order: RecordOrder,
    started_ms: i64,
    partitions: BTreeMap<i32, UnreadRange>,
}

impl TopicCursor {
    /// Parses and validates a client's cursor. It grants nothing, so it needs no signature.
    pub fn decode_all(text: &str, order: RecordOrder) -> Result<Vec<Self>, Problem> {
        let is_valid = |unread: &UnreadRange| unread.low >= 0 && unread.high >= 0 && unread.window > 0;
        let decode = |part: &str| {
            let cursor = rmp_serde::from_slice::<Self>(&BASE64.decode(part).ok()?).ok()?;
            (cursor.order == order && cursor.partitions.values().all(is_valid)).then_some(cursor)
        };
        let cursors: Option<Vec<_>> = text.split('.').map(decode).collect();
        cursors.ok_or_else(|| Problem::bad_request("cursor: it does not come from a search in this order"))
    }
}

pub struct Cursor {
    pub order: RecordOrder,
    pub started_ms: i64,
    /// What is left of each partition. Lacks those whose leaders have not responded yet.
    pub partitions: BTreeMap<TopicPartition, UnreadRange>,
}

impl Cursor {
    /// Continues at the `previous` page's cursor, or starts a search of `topics`.
    pub fn new(
        topics: &[Arc<TopicImage>],
        order: RecordOrder,
        previous: Option<Vec<TopicCursor>>,
    ) -> Result<Self, Problem> {
        let mut cursor = Self { order, started_ms: now_ms(), partitions: BTreeMap::new() };
        let Some(previous) = previous else { return Ok(cursor) };
        if !previous.iter().map(|part| part.topic_id).eq(topics.iter().map(|topic| topic.id)) {
            return Err(Problem::conflict("cursor: it belongs to another topic, or the topic was recreated"));
        }
        for (topic, part) in topics.iter().zip(previous) {
            let id = |partition| TopicPartition { topic: topic.name.clone(), partition };
            cursor.started_ms = part.started_ms;
            cursor.partitions.extend(part.partitions.into_iter().map(|(partition, unread)| (id(partition), unread)));
        }
        Ok(cursor)
    }

    pub fn encode(&self, topics: &[Arc<TopicImage>]) -> String {
        let encode = |topic: &Arc<TopicImage>| {
            let id = |partition| TopicPartition { topic: topic.name.clone(), partition };
            let partitions = self.partitions.range(id(0)..=id(i32::MAX)).map(|(id, unread)| (id.partition, *unread));
            let Self { order, started_ms, .. } = *self;
            let part = TopicCursor { topic_id: topic.id, order, started_ms, partitions: partitions.collect() };
            BASE64.encode(rmp_serde::to_vec(&part).expect("a cursor holds only numbers"))
        };
        topics.iter().map(encode).collect::<Vec<_>>().join(".")
    }
}
