//! Checks a metadata log and its snapshot before Raft starts. That gives typed errors, whereas
//! openraft reports most of them only as text.
//!
//! The `meta` calls only decode the single values beside the log, such as the vote, to verify their
//! checksums.

use super::formation::Standing;
use super::log_store::{READ_BYTES, meta, unseal_entry};
use super::snapshot_store::{FORMAT, MAGIC, SnapshotStore, VerifiedSnapshot};
use super::storage::{MetaKey, QuorumStorage, QuorumStorageError};
use super::types::{LogIndexId, VoteValue};
use std::io;

/// Verifies every checksum. Damage is `Corrupt` or `Lost`. Changes nothing, and blocks.
pub fn check_log(log: &mut dyn QuorumStorage, snapshots: &dyn SnapshotStore) -> Result<(), QuorumStorageError> {
    let saved = log.load()?;
    meta::<Standing>(&saved, MetaKey::Formation)?;
    meta::<VoteValue>(&saved, MetaKey::Vote)?;
    meta::<LogIndexId>(&saved, MetaKey::Committed)?;
    let purged = meta::<LogIndexId>(&saved, MetaKey::Purged)?;
    if let Some((mut next, last)) = saved.log {
        while next <= last {
            let entries = log.read(next, last.saturating_add(1), READ_BYTES)?;
            if entries.is_empty() {
                return Err(QuorumStorageError::Corrupt(format!("entry {next} is missing")));
            }
            for entry in entries {
                unseal_entry(next, &entry)?;
                next += 1;
            }
        }
    }
    let Some(blob) = snapshots.current().map_err(snapshot_error)? else {
        return purged.map_or(Ok(()), |_| Err(QuorumStorageError::Lost("its snapshot is missing".into())));
    };
    match blob.read_at(0, MAGIC.len() + 1).map_err(snapshot_error)?.strip_prefix(MAGIC) {
        Some(&[found]) if found > FORMAT => Err(QuorumStorageError::TooNew { found, supported: FORMAT }),
        _ => VerifiedSnapshot::verify(blob).map(drop).map_err(snapshot_error),
    }
}

fn snapshot_error(error: io::Error) -> QuorumStorageError {
    match error.kind() {
        io::ErrorKind::InvalidData => QuorumStorageError::Corrupt(error.to_string()),
        _ => QuorumStorageError::Io(format!("snapshot: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::codec::Encode;
    use crate::quorum::types::CommittedLeader;
    use crate::quorum::types::LogEntry;
    use crate::quorum::{Durability, LogWrite, MemoryDisk, MemorySnapshots};

    fn id(index: u64) -> LogIndexId {
        LogIndexId { leader_id: CommittedLeader::new(1), index }
    }

    fn check(writes: &[LogWrite]) -> Result<(), QuorumStorageError> {
        let mut log = MemoryDisk::new().open();
        log.write(writes, Durability::Synced).unwrap();
        check_log(&mut log, &MemorySnapshots::default())
    }

    #[test]
    fn damage_is_distinguished_from_a_newer_format() {
        let with_middle_entry = |edit: fn(&mut [u8])| {
            check(&[0, 1, 2].map(|index| {
                let mut entry =
                    LogEntry { log_id: id(index), payload: openraft::EntryPayload::Blank }.to_sealed().to_vec();
                if index == 1 {
                    edit(&mut entry);
                }
                LogWrite::Append { index, entry: entry.into() }
            }))
        };
        assert_eq!(with_middle_entry(|_| {}), Ok(()));
        assert!(matches!(with_middle_entry(|entry| entry[6] ^= 1), Err(QuorumStorageError::Corrupt(_))));
        assert!(matches!(with_middle_entry(|entry| entry[0] = 99), Err(QuorumStorageError::TooNew { .. })));
        let purged = LogWrite::Put { key: MetaKey::Purged, value: id(5).to_sealed() };
        assert!(matches!(check(&[purged]), Err(QuorumStorageError::Lost(_))));
    }
}
