//! Applies batches of `_schemas` to a catalog (a node's copy of the schemas), on blocking threads.

use crate::catalog::Catalog;
use crate::context::STOPPING;
use parking_lot::RwLockWriteGuard;
use rookery_protocol::batch::{BatchError, RecordBatch};
use rookery_protocol::compression::Compression;
use rookery_replica::Decompressors;
use rookery_storage::blocking;
use std::sync::Arc;

/// The decompressed bytes after which a step releases its thread and its decompression memory.
const STEP_BYTES: usize = 1 << 20;
/// Lookups wait for at most this number of records. A smaller batch appears at once.
const RECORDS_PER_LOCK: usize = 64;

/// Applies the batches in order. Fails if the catalog exceeds `bytes_max`, or a batch the memory
/// for decompression. The catalog is then incomplete.
pub(crate) async fn replay(
    decompressors: &Decompressors,
    catalog: &Arc<Catalog>,
    batches: Vec<RecordBatch>,
    bytes_max: usize,
) -> Result<(), String> {
    let is_plain = batches.iter().all(|batch| matches!(batch.header().compression(), Ok(Compression::None)));
    let batches = Arc::new(batches);
    let mut done = 0;
    while let Some(offset) = batches.get(done).map(RecordBatch::base_offset) {
        let work = {
            let catalog = catalog.clone();
            let batches = batches.clone();
            move |plain_max| step(&catalog, &batches[done..], plain_max, bytes_max)
        };
        let applied = match is_plain {
            true => blocking(move || work(usize::MAX)).await,
            false => decompressors.run(work, BatchError::is_beyond_limit).await,
        };
        let too_large = |error| format!("cannot read offset {offset} of _schemas: {error}; raise memory.budget");
        done += applied.ok_or(STOPPING)?.map_err(too_large)?;
        if catalog.read().bytes() > bytes_max {
            return Err(format!("_schemas needs more than {bytes_max} bytes; raise schema.registry.max.bytes"));
        }
    }
    Ok(())
}

/// Applies the first batches, and returns their number. After an error it has applied none.
fn step(catalog: &Catalog, batches: &[RecordBatch], plain_max: usize, bytes_max: usize) -> Result<usize, BatchError> {
    let mut bytes = 0;
    for (index, batch) in batches.iter().enumerate() {
        let applied = match batch.plain_records(plain_max) {
            Err(error) if error.is_beyond_limit() => return if index == 0 { Err(error) } else { Ok(index) },
            plain => plain.and_then(|plain| {
                bytes += plain.len();
                apply(catalog, batch, &plain, bytes_max)
            }),
        };
        if let Err(error) = applied {
            tracing::debug!(offset = batch.base_offset(), %error, "skipping the rest of a malformed batch of _schemas");
            // The status counts it like a record without a key.
            catalog.write().apply(None, None, 0);
        }
        if bytes >= STEP_BYTES || catalog.read().bytes() > bytes_max {
            return Ok(index + 1);
        }
    }
    Ok(batches.len())
}

fn apply(catalog: &Catalog, batch: &RecordBatch, plain: &[u8], bytes_max: usize) -> Result<(), BatchError> {
    let mut state = catalog.write();
    for (index, record) in batch.walk(plain).enumerate() {
        let record = record?;
        state.apply(record.key, record.value, record.timestamp(batch.header()));
        if state.bytes() > bytes_max {
            break;
        }
        if (index + 1).is_multiple_of(RECORDS_PER_LOCK) {
            RwLockWriteGuard::bump(&mut state);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_protocol::batch::RecordBatchBuilder;
    use serde_json::json;

    /// An invalid record of `padding` bytes, then a schema.
    fn batch(id: i32, compression: Compression, padding: usize) -> RecordBatch {
        let key = json!({"keytype": "SCHEMA", "subject": "s", "version": id, "magic": 1}).to_string();
        let schema = json!({"type": "fixed", "name": "F", "size": id}).to_string();
        let value = json!({"subject": "s", "version": id, "id": id, "schema": schema}).to_string();
        let mut builder = RecordBatchBuilder::new().compression(compression);
        builder.push(0, Some(b"invalid"), Some(&vec![0; padding]), &[]);
        builder.push(0, Some(key.as_bytes()), Some(value.as_bytes()), &[]);
        builder.build().unwrap()
    }

    #[tokio::test]
    async fn each_batch_is_applied_once_until_a_memory_limit() {
        for (padding, bytes_max, versions, remedy) in [
            (0, usize::MAX, 3, None),
            (600_000, usize::MAX, 3, None),
            (2_000_000, usize::MAX, 1, Some("memory.budget")),
            (0, 100, 1, Some("schema.registry.max.bytes")),
        ] {
            let catalog = Arc::new(Catalog::new(0));
            let batches = vec![
                batch(1, Compression::None, 0),
                batch(2, Compression::Gzip, padding),
                batch(3, Compression::Gzip, 0),
            ];
            let error = replay(&Decompressors::new(2 << 20), &catalog, batches, bytes_max).await.err();
            assert_eq!(error.as_deref().and_then(|error| error.rsplit(' ').next()), remedy);
            let status = catalog.read().status();
            assert_eq!((status.versions, status.skipped_records), (versions, versions as u64));
        }
    }
}
