//! What a produce may have to unpack a batch for: the keys that a compacted topic requires, and the codec that a topic asks for (`compression.type`).
//!
//! That is left to the node's [`Unpackers`]. The connection waits meanwhile: its appends must keep their order. `None` always means that the process is ending.

use crate::replica::Unpackers;
use bytes::Bytes;
use rookery_protocol::batch::{BatchError, ProduceRules, RecordBatch};
use rookery_protocol::compression::Compression;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::topic_configs::TopicConfigs;

/// A batch that unpacks to no more is checked on the spot: that is quicker than to hand it over.
const PLAIN_BYTES_AT_ONCE: usize = 256 << 10;

/// How a topic's batches are packed.
#[derive(Clone, Copy, Debug)]
pub struct Packing {
    codec: Compression,
    level: Option<i32>,
}

impl Packing {
    /// What a topic asks for; `None` where its batches stay as they are sent.
    pub fn of(configs: &TopicConfigs, image: &MetadataImage, topic: &str) -> Option<Packing> {
        let codec = match configs.text(image, topic, "compression.type") {
            "producer" => return None,
            "uncompressed" => Compression::None,
            name => Compression::ALL.into_iter().find(|codec| codec.name() == name)?,
        };
        let level = |name| i32::try_from(configs.number(image, topic, name)).ok();
        let level = match codec {
            Compression::Gzip => level("compression.gzip.level").filter(|level| *level >= 0),
            Compression::Zstd => level("compression.zstd.level"),
            Compression::None | Compression::Snappy | Compression::Lz4 => None,
        };
        Some(Packing { codec, level })
    }
}

/// The batch of a produce, if it keeps the rules.
pub async fn check(
    unpackers: &Unpackers,
    records: Bytes,
    rules: ProduceRules,
) -> Option<Result<RecordBatch, BatchError>> {
    let within = |records, rules, plain_bytes_max| {
        RecordBatch::from_produce(records, &ProduceRules { plain_bytes_max, ..rules })
    };
    match within(records.clone(), rules.clone(), PLAIN_BYTES_AT_ONCE) {
        Err(error) if error.is_beyond_limit() => {
            unpackers.run(move |limit| within(records, rules, limit), BatchError::is_beyond_limit).await
        }
        checked => Some(checked),
    }
}

/// The batch in the topic's codec, in which it may have `max` bytes.
pub async fn pack(
    unpackers: &Unpackers,
    batch: RecordBatch,
    Packing { codec, level }: Packing,
    max: usize,
) -> Option<Result<RecordBatch, BatchError>> {
    if matches!(batch.header().compression(), Ok(present) if present == codec) {
        return Some(Ok(batch));
    }
    let repack = move |limit| match batch.repack(codec, level, limit)? {
        packed if packed.size() > max => Err(BatchError::TooLarge { size: packed.size(), max }),
        packed => Ok(packed),
    };
    unpackers.run(repack, BatchError::is_beyond_limit).await
}
