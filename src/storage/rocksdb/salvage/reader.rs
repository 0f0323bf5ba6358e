//! Reads the intact batches of one log from a store with a damaged index, so that the report of
//! `rookery salvage` can name their keys.

use super::candidates::Candidates;
use super::logs::is_class;
use super::survey::Survey;
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::Segments;
use crate::log_store::LocalPartitionId;
use crate::rocksdb::keys::offset_key;
use bytes::Bytes;
use rookery_raft::ids::TopicIdPartition;
use std::collections::BTreeMap;
use std::path::PathBuf;

pub struct OldStoreReader {
    pub(super) database: PathBuf,
    pub(super) survey: Survey,
    /// Each partition's log id and local start.
    pub(super) logs: BTreeMap<TopicIdPartition, (LocalPartitionId, i64)>,
}

impl OldStoreReader {
    /// Visits the batches in order, also those that the salvage withholds. **Blocks.**
    pub fn read(&self, partition: TopicIdPartition, mut visit: impl FnMut(Bytes)) -> Result<(), StorageError> {
        let Some(&(id, local_start)) = self.logs.get(&partition) else { return Ok(()) };
        let segments = Segments::new(&self.database).map_err(io_error)?;
        let mut keys = self.survey.merge(is_class, &offset_key(id, 0)[..]..&offset_key(id, i64::MAX)[..]);
        let mut candidates = Candidates::new(&mut keys, &segments, id, local_start);
        while let batches = candidates.read()?
            && !batches.is_empty()
        {
            batches.into_iter().filter(|batch| batch.header.is_some()).for_each(|batch| visit(batch.bytes));
        }
        Ok(())
    }
}
