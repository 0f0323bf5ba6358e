//! The file format of a saved tail: the records that a follower has truncated from its log.
//!
//! A file is `MAGIC`, a frame with the [`TailHeader`] as JSON, one frame per batch in Kafka's
//! wire format, and a frame with [`END`]. A frame is the length of its payload, the payload's
//! CRC-32C (both big-endian `u32`) and the payload. A batch that was damaged in the log is saved as
//! it was read, so a reader must check each batch too.

use bytes::{BufMut, Bytes};
use rookery_protocol::checksum::crc32c;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

const MAGIC: &[u8] = b"rookery saved tail 1\n";
/// The payload of the last frame. Not empty, so that a block of zeros cannot end a file.
pub const END: &[u8] = b"end";
/// In place of batches that the store could not read. To a reader, it is one damaged batch.
pub(crate) const UNREADABLE: &[u8] = b"unreadable";
const HEADER_BYTES_MAX: u32 = 4096;
/// More than any batch.
const FRAME_BYTES_MAX: u32 = 1 << 30;

/// Which records a saved tail holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailHeader {
    pub topic: String,
    pub id: TopicIdPartition,
    /// The first batch may begin below this.
    pub start_offset: i64,
    /// Exclusive.
    pub end_offset: i64,
    /// The leader epoch of the last record.
    pub last_epoch: LeaderEpoch,
    /// The records below this were committed. Later ones may have been.
    pub high_watermark: i64,
    /// Milliseconds since 1970.
    pub saved_ms: i64,
    /// In the file, so that a restored copy and an offline reader need no settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_ms: Option<i64>,
    /// The records belong to the log, and return to it once it has been rebuilt from remote
    /// storage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_set_aside: bool,
}

/// The start of a tail's file name. Uses the topic id, because a topic name can be almost as long
/// as a file name.
pub(super) fn name_prefix(id: TopicIdPartition, start_offset: i64) -> String {
    format!("{}-{}-{start_offset}-", id.topic_id.0.simple(), id.partition)
}

impl TailHeader {
    pub(super) fn name(&self) -> String {
        format!("{}{}-{}", name_prefix(self.id, self.start_offset), self.end_offset, self.last_epoch.0)
    }

    pub fn expires_ms(&self) -> i64 {
        self.saved_ms.saturating_add(self.retention_ms.unwrap_or(super::RETENTION_MS))
    }

    pub fn has_committed_records(&self) -> bool {
        self.high_watermark > self.start_offset
    }

    /// The beginning of a file.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        put_frame(&mut out, &serde_json::to_vec(self).expect("a header is plain data"));
        out
    }
}

pub fn put_frame(out: &mut Vec<u8>, payload: &[u8]) {
    out.put_u32(payload.len() as u32);
    out.put_u32(crc32c(payload));
    out.extend(payload);
}

/// Reads a saved tail, one batch at a time.
pub struct TailReader {
    pub header: TailHeader,
    input: Box<dyn Read + Send>,
}

impl TailReader {
    pub fn open(path: &Path) -> io::Result<Self> {
        if !path.metadata()?.is_file() {
            return Err(invalid("it is not a regular file"));
        }
        Self::new(Box::new(BufReader::new(File::open(path)?)))
    }

    pub(super) fn new(mut input: Box<dyn Read + Send>) -> io::Result<Self> {
        let mut magic = Vec::new();
        input.by_ref().take(MAGIC.len() as u64).read_to_end(&mut magic)?;
        if magic != MAGIC {
            return Err(invalid("it is not a saved tail, or a newer version of Rookery wrote it"));
        }
        let header = serde_json::from_slice(&read_frame(&mut input, HEADER_BYTES_MAX)?)?;
        Ok(Self { header, input })
    }

    /// `None` after the last batch.
    pub fn next_batch(&mut self) -> io::Result<Option<Bytes>> {
        let payload = read_frame(&mut self.input, FRAME_BYTES_MAX)?;
        if payload != END {
            return Ok(Some(payload.into()));
        }
        match self.input.read(&mut [0])? {
            0 => Ok(None),
            _ => Err(invalid("the file has data after its end")),
        }
    }
}

fn read_frame(input: &mut impl Read, bytes_max: u32) -> io::Result<Vec<u8>> {
    let mut read = |length: u32| {
        let mut bytes = Vec::new();
        let found = input.by_ref().take(length.into()).read_to_end(&mut bytes)?;
        if found == length as usize { Ok(bytes) } else { Err(invalid("the file is incomplete")) }
    };
    let number = |bytes: Vec<u8>| u32::from_be_bytes(bytes.try_into().expect("four bytes were read"));
    let length = number(read(4)?);
    let checksum = number(read(4)?);
    if length > bytes_max {
        return Err(invalid("the file is damaged: a length is too large"));
    }
    let payload = read(length)?;
    if crc32c(&payload) != checksum {
        return Err(invalid("the file is damaged: a checksum does not match"));
    }
    Ok(payload)
}

fn invalid(cause: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}
