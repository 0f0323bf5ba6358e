//! The history lines of the administration workload.

use crate::history::{Offset, Time, Value};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use uuid::Uuid;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum Event {
    /// A Produce request has ended.
    Batch(Batch),
    /// A DeleteRecords request has ended.
    Deletion(Deletion),
    /// The topic's retention is about to be shortened.
    Expiry { topic: String },
    /// A DeleteTopics request has ended.
    TopicDeletion { id: Uuid, is_confirmed: bool },
    /// A partition was read from its leader.
    Log(Log),
    /// A request to change the offsets of a group without members has ended; -1 deletes an offset.
    GroupChange { group: String, offsets: Vec<(i32, Offset)>, is_confirmed: bool },
    /// The offsets of such a group were read, from partition 0 on.
    GroupOffsets { group: String, offsets: Vec<Offset> },
    /// A consumer has released its partitions in a pause. No value from `first` on was sent yet.
    Pause { consumer: String, first: Value },
    /// A consumer's group is about to be resumed.
    Resumption { consumer: String },
    /// A rewind of a consumer's group, which was requested after `since`, was accepted.
    Rewind { consumer: String, since: Time },
    /// A consumer's group was deleted while it had no members, with any pause and rewind.
    GroupDeletion { consumer: String },
    /// The cluster showed the result of an operation.
    Effect { operation: Operation },
    /// A consumer got records.
    Delivery { consumer: String, topic: String, p: i32, rows: Vec<(Offset, Value)> },
    /// How many Fetch requests a consumer has sent, by its library's own count.
    Fetches { consumer: String, total: u64 },
}

/// A partition of one incarnation of a topic, which its topic id identifies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Partition {
    pub topic: String,
    pub id: Uuid,
    /// The partition index.
    pub p: i32,
}

impl std::fmt::Display for Partition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{} (id {})", self.topic, self.p, self.id)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Batch {
    /// Where it was sent.
    pub partition: Partition,
    pub values: Range<Value>,
    /// The acknowledged base offset; `None` if the outcome is unknown.
    pub o: Option<Offset>,
}

/// A request to move the log start.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Deletion {
    /// The request names only the topic, not its id.
    pub partition: Partition,
    /// A time before the request was sent.
    pub since: Time,
    /// The requested log start.
    pub o: Offset,
    /// `None` if the outcome is unknown.
    pub confirmed: Option<Confirmation>,
}

/// The leader's view of a partition just after it has confirmed a deletion.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Confirmation {
    /// The leader epoch.
    pub epoch: i32,
    /// The size of the ISR.
    pub in_sync: usize,
}

/// The result of reading a whole partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Log {
    /// The leader named this id both before and after the read.
    pub partition: Partition,
    /// Whether all writes and faults were over. Otherwise the leader may have been a deposed one.
    pub is_final: bool,
    /// A time before the first request was sent.
    pub since: Time,
    /// The node that served the read.
    pub leader: i32,
    /// The leader epoch before the read.
    pub epoch: i32,
    /// From the log start to the high watermark.
    pub offsets: Range<Offset>,
    /// The offset and value of every record.
    pub rows: Vec<(Offset, Value)>,
    /// Whether a fetch below the log start succeeded. Only final reads try it.
    pub serves_deleted: bool,
}

/// The operations that must take effect during the faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// DeleteRecords moved a log start.
    DeleteRecords,
    /// A replica that was away or new had to copy a log that starts inside a batch.
    CopySplitBatch,
    /// Retention emptied a log.
    Expire,
    /// A topic has a new id.
    Recreate,
    /// A topic has more partitions.
    AddPartition,
    /// A partition has other replicas.
    Reassign,
    /// ElectLeaders changed a leader.
    Elect,
    /// A topic config has a new value.
    Configure,
    /// A group that had offsets is gone.
    DeleteGroup,
    /// A group has lost one offset.
    DeleteOffset,
    /// A group has new offsets.
    ResetGroup,
}
