//! A second copy of `directory.json`, followed by its CRC-32C (u32, big-endian).
//!
//! Older versions and operators change the first file alone, so it takes precedence unless it is
//! provably damaged. If it is missing, it is never restored: it means that the disk is not mounted.

use super::PROPERTIES;
use crate::fs::{remove_durably, write_durably};
use crate::journal::bad_sectors;
use rookery_protocol::checksum::crc32c;
use std::io;
use std::path::Path;

/// Hidden, so that backups skip it and an otherwise empty directory counts as empty.
const COPY: &str = ".directory.json";

/// Makes the copy equal to `content`. Fails only if an outdated copy remains. Blocks.
pub fn write(directory: &Path, content: &[u8]) -> io::Result<()> {
    if read_copy(directory).is_some_and(|copy| copy == content) {
        return Ok(());
    }
    let path = directory.join(COPY);
    write_durably(&path, &[content, &crc32c(content).to_be_bytes()].concat()).or_else(|_| remove_durably(&path))
}

/// The content of `directory.json`, and whether it comes from the copy. Blocks.
pub fn read(directory: &Path) -> io::Result<(Vec<u8>, bool)> {
    let first = bad_sectors::read_file(&directory.join(PROPERTIES))?.bytes;
    let copy = read_copy(directory).filter(|copy| is_damaged(&first, copy));
    Ok(copy.map_or((first, false), |copy| (copy, true)))
}

fn read_copy(directory: &Path) -> Option<Vec<u8>> {
    let content = bad_sectors::read_file(&directory.join(COPY)).ok()?.bytes;
    let (copy, crc) = content.split_last_chunk()?;
    (crc32c(copy) == u32::from_be_bytes(*crc)).then(|| copy.to_vec())
}

/// Whether `directory.json` is provably damaged: it has the copy's length, and is no JSON or
/// differs in one bit.
fn is_damaged(first: &[u8], copy: &[u8]) -> bool {
    let format = |json| serde_json::from_slice::<serde_json::Value>(json).map(|it| it["format_version"].as_u64()).ok();
    let bits: u32 = first.iter().zip(copy).map(|(one, other)| (one ^ other).count_ones()).sum();
    // The only change of one bit that an older version makes.
    let is_raised = format(copy) == Some(Some(2)) && format(first) == Some(Some(3));
    first.len() == copy.len() && (format(first).is_none() || (bits == 1 && !is_raised))
}

#[cfg(test)]
mod tests {
    use super::super::{DataDirectory, NodeId, PROPERTIES};
    use rookery_raft::ids::ClusterId;
    use std::fs;

    #[test]
    fn a_directory_keeps_its_identity_after_damage_to_any_byte() {
        let temp = tempfile::tempdir().unwrap();
        let open = || DataDirectory::open(temp.path(), NodeId(1)).unwrap();
        open().bind_cluster(ClusterId::random()).unwrap();
        let file = temp.path().join(PROPERTIES);
        let right = fs::read(&file).unwrap();
        let flipped = (0..right.len()).map(|at| [&right[..at], &[right[at] ^ 2], &right[at + 1..]].concat());
        for damaged in flipped.chain([vec![0; right.len()]]) {
            fs::write(&file, damaged).unwrap();
            drop(open());
            assert_eq!(fs::read(&file).unwrap(), right);
        }
        let raised = String::from_utf8(right).unwrap().replace(": 2,", ": 3,");
        fs::write(&file, raised).unwrap();
        assert_eq!(open().properties.format_version, 3);
    }
}
