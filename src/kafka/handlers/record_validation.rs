//! Validates the records of produced batches, and converts them to the topic's `compression.type`.
//!
//! A small batch is validated on the connection's task, which costs less than a change of thread.
//! The others go to the node's [`Decompressors`]. The connection waits meanwhile, because its
//! appends must keep their order.

use super::produce_config::ProduceConfig;
use rookery_base::clock;
use rookery_protocol::batch::{
    BatchError, InvalidRecords, ProduceRules, RecordBatch, RecordInspector, TimestampType, ValidatedBatch,
};
use rookery_protocol::compression::{Compression, DecompressionLimits};
use rookery_replica::Decompressors;
use std::time::Duration;
// Simulations pause this clock, so that the load of their machine cannot cause a yield.
use tokio::time::Instant;

/// The largest uncompressed batch that is validated on the connection's task.
const INLINE_BYTES: usize = 2 << 20;
/// The largest compressed batch that is tried on that task, and the most it may decompress to.
const INLINE_COMPRESSED_BYTES: usize = 64 << 10;
const INLINE_PLAIN_BYTES: usize = 512 << 10;
/// The task yields after validating for this long.
const INLINE_TIME: Duration = Duration::from_millis(1);

/// What a topic's configs require of the records of a batch.
#[derive(Clone, Debug)]
pub struct RecordRules {
    rules: ProduceRules,
    /// `max.decompressed.message.bytes`.
    record_bytes_max: usize,
    /// `None` keeps the producer's codec.
    codec: Option<Compression>,
    level: Option<i32>,
}

impl RecordRules {
    /// The rules for a batch that arrives at this moment.
    pub fn new(config: &ProduceConfig) -> Self {
        let now = clock::unix_ms();
        let timestamps = match config.timestamp_type {
            // The broker overwrites the producer's timestamps.
            TimestampType::LogAppendTime => i64::MIN..=i64::MAX,
            TimestampType::CreateTime => {
                now.saturating_sub(config.timestamp_before_max_ms)..=now.saturating_add(config.timestamp_after_max_ms)
            }
        };
        let rules =
            ProduceRules { batch_bytes_max: config.batch_bytes_max, timestamps, keys_required: config.is_compacted };
        Self { rules, record_bytes_max: config.record_bytes_max, codec: config.codec, level: config.level }
    }

    fn validate<I: RecordInspector>(
        &self,
        batch: RecordBatch,
        limits: DecompressionLimits,
        mut inspector: I,
    ) -> Result<(ValidatedBatch, I), InvalidRecords> {
        let limits = DecompressionLimits { record_bytes: self.record_bytes_max, ..limits };
        Ok((batch.validate_records(&self.rules, limits, &mut inspector)?, inspector))
    }
}

/// Divides the memory of one [`Decompressors`] job between the codec and an inspector's copy of a
/// record.
pub fn for_inspection(limits: DecompressionLimits) -> DecompressionLimits {
    DecompressionLimits { memory_bytes: limits.memory_bytes / 2, ..limits }
}

/// Validates the batches of one request.
pub struct RecordValidator<'a> {
    decompressors: &'a Decompressors,
    /// Time spent validating on this task since it last yielded.
    inline_time: Duration,
}

impl<'a> RecordValidator<'a> {
    pub fn new(decompressors: &'a Decompressors) -> Self {
        Self { decompressors, inline_time: Duration::ZERO }
    }

    /// The batch as the log stores it, and `inspector` after one pass over its records. `None`
    /// means that the process is ending.
    pub async fn validate<I: RecordInspector + Clone + Send + 'static>(
        &mut self,
        batch: RecordBatch,
        rules: RecordRules,
        inspector: I,
    ) -> Option<Result<(RecordBatch, I), InvalidRecords>> {
        let sent = match batch.header().compression() {
            Ok(codec) => codec,
            Err(error) => return Some(Err(error.into())),
        };
        let codec = rules.codec.unwrap_or(sent);
        let (level, batch_bytes_max) = (rules.level, rules.rules.batch_bytes_max);
        let store = move |valid: ValidatedBatch, inspector: I, limits| {
            Ok((valid.into_stored(codec, level, batch_bytes_max, limits)?, inspector))
        };
        let needs_more = |invalid: &InvalidRecords| BatchError::is_beyond_limit(&invalid.error);

        let inline_max = if sent == Compression::None { INLINE_BYTES } else { INLINE_COMPRESSED_BYTES };
        if codec == sent && batch.size() <= inline_max {
            // One request can hold thousands of batches. Their sizes do not predict their cost: a
            // gzip stream of empty blocks takes long and decompresses to nothing.
            if self.inline_time >= INLINE_TIME {
                self.inline_time = Duration::ZERO;
                tokio::task::yield_now().await;
            }
            let limits = DecompressionLimits::of(INLINE_PLAIN_BYTES);
            let started = Instant::now();
            let validated = rules.validate(batch.clone(), limits, inspector.clone());
            self.inline_time += started.elapsed();
            match validated {
                Ok((valid, inspector)) if !valid.needs_rewrite(codec) => return Some(store(valid, inspector, limits)),
                Err(invalid) if !needs_more(&invalid) => return Some(Err(invalid)),
                _ => {}
            }
        }
        let work = move |limits| {
            let scan_limits = if I::IS_ACTIVE { for_inspection(limits) } else { limits };
            let (valid, inspector) = rules.validate(batch, scan_limits, inspector)?;
            store(valid, inspector, limits)
        };
        // Boxed, because every request allocates and copies the future that contains this one.
        Box::pin(self.decompressors.stream(None, work, needs_more)).await
    }
}
