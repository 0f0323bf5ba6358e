//! The names of the topics in a log directory, for the report of `rookery salvage`.
//!
//! A store knows only topic ids, and most directories have no metadata log. The file is JSON and
//! its CRC-32C (u32, big-endian). It may be a few seconds old, and nothing else depends on it.

use crate::fs::write_durably;
use crate::rocksdb::data_directory::PROPERTIES;
use rookery_protocol::checksum::crc32c;
use rookery_raft::ids::{TopicId, TopicName};
use rookery_raft::image::MetadataImage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

const FILE: &str = "log.topics";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedTopic {
    pub name: TopicName,
    pub is_compacted: bool,
}

impl NamedTopic {
    pub fn of(id: TopicId, image: &MetadataImage) -> Option<Self> {
        let name = image.topics.by_id(id)?.name.clone();
        Some(Self { is_compacted: image.is_compacted(&name), name })
    }
}

pub type TopicNames = BTreeMap<TopicId, NamedTopic>;

/// The stored names; none if the file is missing or damaged. **Blocks.**
pub fn read(data_dir: &Path) -> TopicNames {
    let content = fs::read(data_dir.join(FILE)).unwrap_or_default();
    let intact = content.split_last_chunk().filter(|(json, crc)| crc32c(json) == u32::from_be_bytes(**crc));
    let topics: Option<Vec<(TopicId, NamedTopic)>> = intact.and_then(|(json, _)| serde_json::from_slice(json).ok());
    topics.into_iter().flatten().collect()
}

/// Replaces the stored names. **Blocks.**
pub fn write(data_dir: &Path, names: &TopicNames) -> io::Result<()> {
    // A file would make the mount point of an unmounted disk look like a foreign directory.
    fs::metadata(data_dir.join(PROPERTIES))?;
    let json = serde_json::to_vec(&Vec::from_iter(names))?;
    write_durably(&data_dir.join(FILE), &[&json[..], &crc32c(&json).to_be_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_names_keep_their_format_and_damage_hides_them() {
        let temp = tempfile::tempdir().unwrap();
        let json = br#"[["00000000-0000-0000-0000-000000000007",{"name":"orders","is_compacted":true}]]"#;
        let mut stored = [&json[..], &crc32c(json).to_be_bytes()].concat();
        fs::write(temp.path().join(FILE), &stored).unwrap();
        let names = read(temp.path());
        assert_eq!(Vec::from_iter(names.values().map(|topic| &*topic.name)), ["orders"]);

        assert!(write(temp.path(), &names).is_err(), "it is not a log directory");
        fs::write(temp.path().join(PROPERTIES), "").unwrap();
        write(temp.path(), &names).unwrap();
        assert_eq!(fs::read(temp.path().join(FILE)).unwrap(), stored);

        stored[52] ^= 1;
        fs::write(temp.path().join(FILE), &stored).unwrap();
        assert!(read(temp.path()).is_empty());
    }
}
