//! The state of a record search between two pages. The client holds it, so any node can continue.

use crate::Problem;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use rookery_raft::ids::TopicId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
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
pub struct Unread {
    pub low: i64,
    pub high: i64,
    /// The timestamp of the next match if that is known, otherwise of the last scanned record.
    pub timestamp: Option<i64>,
    /// How far below `high` the next backward fetch starts.
    pub window: u32,
}

impl Unread {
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

#[derive(Debug, Serialize, Deserialize)]
pub struct Cursor {
    pub topic_id: TopicId,
    pub order: RecordOrder,
    pub started_ms: i64,
    /// What is left of each partition. Lacks those whose leaders have not responded yet.
    pub partitions: BTreeMap<i32, Unread>,
}

impl Cursor {
    pub fn encode(&self) -> String {
        BASE64.encode(rmp_serde::to_vec(self).expect("a cursor holds only numbers"))
    }

    /// Parses and validates a client's cursor. It grants nothing, so it needs no signature.
    pub fn decode(text: &str, topic_id: TopicId, order: RecordOrder) -> Result<Self, Problem> {
        let cursor = BASE64.decode(text).ok().and_then(|bytes| rmp_serde::from_slice::<Self>(&bytes).ok());
        let is_valid = |unread: &Unread| unread.low >= 0 && unread.high >= 0 && unread.window > 0;
        let cursor = cursor
            .filter(|cursor| cursor.order == order && cursor.partitions.values().all(is_valid))
            .ok_or_else(|| Problem::bad_request("cursor: it does not come from a search in this order"))?;
        if cursor.topic_id != topic_id {
            return Err(Problem::conflict("cursor: it belongs to another topic, or the topic was recreated"));
        }
        Ok(cursor)
    }
}
