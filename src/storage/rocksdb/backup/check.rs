//! Checks a fresh backup: opens the copied data directory as a node would, and reads all of it.
//!
//! The open replays the journal, so the copy is left closed cleanly, with a new checkpoint.

use super::super::data_directory::{DataDirectory, Part};
use super::super::database::family_names;
use super::super::errors::store_error;
use super::super::writer::Engine;
use super::super::{RocksDbStore, keys, quorum_recover};
use super::files::{Step, files_below};
use crate::backup::OnProgress;
use crate::fs::io_error;
use crate::journal::{Location, extent};
use crate::{LogStore, Loss, RocksDbConfig, StorageError, batch_header};
use bytes::Bytes;
use rookery_raft::ids::{ClusterId, NodeId};
use std::error::Error;
use std::path::Path;

/// Batches are read in groups of this size.
const GROUP_BYTES: u64 = 1 << 20;

/// What a copy holds.
#[derive(Default)]
pub struct CheckedBackup {
    pub cluster_id: ClusterId,
    pub node_id: NodeId,
    pub metadata_offset: Option<i64>,
    pub is_stamped: bool,
    pub replicas: usize,
    pub damaged: u64,
    pub first_damage: Option<String>,
}

/// Opens and reads the copy. Fails if a node could not start on the copy. Damage that a node
/// tolerates is only counted.
pub fn check(copy: &Path, report: OnProgress) -> Result<CheckedBackup, Box<dyn Error>> {
    let total = files_below(copy, |_| false)?.iter().map(|(_, bytes)| bytes).sum();
    let mut step = Step::begin("checking records", total, report);
    let directory = DataDirectory::open_existing(copy)?;
    let cluster_id = directory.cluster_id().ok_or("the node does not belong to a cluster yet")?;
    let mut checked = CheckedBackup { cluster_id, node_id: directory.voter_id().node_id, ..CheckedBackup::default() };
    if directory.has_had(Part::MetadataLog) {
        let image = quorum_recover::read(&directory)?.image;
        checked.metadata_offset = Some(image.offset.0);
        checked.is_stamped = image.cluster.history().stamp().is_some();
    }
    if directory.has_had(Part::PartitionLogs) {
        let store = RocksDbStore::open(directory, RocksDbConfig::default())?;
        if store.loss() == Loss::Synced {
            checked.count_damage(|| "synced data is missing from the journal".to_owned());
        }
        checked.replicas = store.partitions()?.len();
        checked.is_stamped |= store.stamp()?.is_some();
        store.with_engine(|engine| {
            family_names().try_for_each(|family| checked.read_family(engine, family, &mut step))
        })?;
        store.close()?;
    }
    Ok(checked)
}

impl CheckedBackup {
    fn count_damage(&mut self, describe: impl FnOnce() -> String) {
        self.damaged += 1;
        self.first_damage.get_or_insert_with(describe);
    }

    /// Reads every key of a column family, and the batches that it holds or points to.
    fn read_family(&mut self, engine: &Engine, family: &str, step: &mut Step) -> Result<(), StorageError> {
        let has_batches = ![keys::DEFAULT, keys::TIME].contains(&family);
        let mut entries = engine.index.current()?.raw_iterator_cf(&engine.index.family(family));
        entries.seek_to_first();
        while entries.valid() {
            let mut locations = Vec::new();
            let mut bytes = 0;
            while let Some(value) = entries.value().filter(|_| bytes < GROUP_BYTES) {
                bytes += value.len() as u64;
                if let Some(location) = Location::decode(value).filter(|_| has_batches) {
                    bytes += u64::from(location.length);
                    locations.push(location);
                } else if let Some(batches) = extent::decode(value).filter(|_| has_batches) {
                    bytes += extent::bytes_of(&batches);
                    locations.extend(batches.iter().map(|batch| batch.location));
                } else if has_batches && batch_header::checked(&Bytes::copy_from_slice(value)).is_err() {
                    self.count_damage(|| format!("a batch in the index {family} does not match its checksum"));
                }
                entries.next();
            }
            let batches = engine.segments.reader().read(&locations).map_err(io_error)?;
            for (location, _) in
                locations.iter().zip(batches).filter(|(_, batch)| batch_header::checked(batch).is_err())
            {
                let file = location.segment.name();
                self.count_damage(|| {
                    format!("the batch at byte {} of log/{file} is missing or corrupt", location.offset)
                });
            }
            step.advance(bytes);
        }
        match entries.status().map_err(store_error) {
            Err(StorageError::Corrupt(cause)) => self.count_damage(|| cause.to_string()),
            status => status?,
        }
        Ok(())
    }
}
