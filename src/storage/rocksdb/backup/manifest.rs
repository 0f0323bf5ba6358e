//! The manifest of a backup, `backup.json`, which lists its files with their sizes and checksums.
//! `tests/fixtures/backup-1.json` pins its format.
//!
//! Readers ignore unknown fields. A change that they must not ignore needs a new `format_version`.

use super::DATA;
use super::files::{FileSum, at, refusal};
use super::target::TargetKind;
use crate::backup::BackupSummary;
use crate::fs::if_present;
use crate::rocksdb::data_directory::PROPERTIES;
use rookery_protocol::checksum::crc32c_append;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

const FORMAT_VERSION: u64 = 1;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    format_version: u64,
    #[serde(flatten)]
    pub summary: BackupSummary,
    /// Whether either log has a stamp (the id of a controller decision), which shows that
    /// `metadata.version` 7 was finalized.
    pub is_stamped: bool,
    /// By their paths below `data/`.
    pub files: BTreeMap<PathBuf, FileSum>,
    /// See [`checksum`](Self::checksum).
    crc32c: u32,
}

impl Manifest {
    pub fn new(summary: BackupSummary, is_stamped: bool, files: BTreeMap<PathBuf, FileSum>) -> Self {
        let manifest = Self { format_version: FORMAT_VERSION, summary, is_stamped, files, crc32c: 0 };
        Self { crc32c: manifest.checksum(), ..manifest }
    }

    /// Covers the values as lines of text, so it does not depend on the layout of the JSON.
    fn checksum(&self) -> u32 {
        let BackupSummary { cluster_id, node_id, created_ms, metadata_offset, replicas, damaged, bytes } =
            &self.summary;
        let offset = metadata_offset.unwrap_or(-1);
        let head =
            format!("{cluster_id} {node_id} {created_ms} {offset} {replicas} {damaged} {bytes} {}\n", self.is_stamped);
        let files = self.files.iter().map(|(path, sum)| format!("{} {} {}\n", path.display(), sum.bytes, sum.crc32c));
        [head].into_iter().chain(files).fold(0, |crc, line| crc32c_append(crc, line.as_bytes()))
    }

    pub fn encode(&self) -> io::Result<Vec<u8>> {
        Ok((serde_json::to_string_pretty(self)? + "\n").into_bytes())
    }

    /// Parses a manifest. The error continues a sentence about the file.
    fn decode(text: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Version {
            format_version: u64,
        }
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        let unreadable = |error| format!("is damaged, or not the manifest of a Rookery backup: {error}");
        let Version { format_version } = serde_json::from_slice(text).map_err(unreadable)?;
        if format_version != FORMAT_VERSION {
            return Err(format!("has format version {format_version}; this version reads {FORMAT_VERSION}"));
        }
        let manifest: Self = serde_json::from_slice(text).map_err(unreadable)?;
        if manifest.crc32c != manifest.checksum() {
            return Err("is damaged: it does not match its checksum".to_owned());
        }
        let is_outside = |path: &&PathBuf| path.components().any(|part| !matches!(part, Component::Normal(_)));
        match manifest.files.keys().find(is_outside) {
            Some(path) => Err(format!("names {}, which is outside the backup", path.display())),
            None => Ok(manifest),
        }
    }

    /// Reads the manifest of a backup, and checks that each file is there with its size.
    pub fn read(backup: &Path) -> io::Result<Self> {
        let file = backup.join(TargetKind::Backup.last_file());
        let text = if_present(fs::read(&file)).map_err(at(&file))?;
        let text = text.ok_or_else(|| refusal(backup, why_no_manifest(backup)))?;
        let manifest = Self::decode(&text).map_err(|cause| refusal(&file, cause))?;
        for (name, sum) in &manifest.files {
            let path = backup.join(DATA).join(name);
            let cause = match if_present(path.symlink_metadata()).map_err(at(&path))? {
                None => "is missing".to_owned(),
                Some(found) if !found.is_file() => "is not a regular file".to_owned(),
                Some(found) if found.len() != sum.bytes => {
                    format!("has {} bytes instead of {}", found.len(), sum.bytes)
                }
                Some(_) => continue,
            };
            return Err(refusal(&path, format!("{cause}: the backup is incomplete or damaged")));
        }
        Ok(manifest)
    }
}

fn why_no_manifest(backup: &Path) -> &'static str {
    if !backup.exists() {
        "does not exist"
    } else if backup.join(TargetKind::Backup.marker()).exists() {
        "is a partial backup: `rookery backup` was interrupted, or is still running"
    } else if backup.join(PROPERTIES).exists() {
        "is a data directory, not a backup: `rookery backup --data-dir` makes one from it"
    } else {
        "is not a complete Rookery backup: it has no backup.json"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXTURE: &str = include_str!("../../../../tests/fixtures/backup-1.json");

    #[test]
    fn format_1_is_read_and_written_as_in_its_fixture() {
        let read = Manifest::decode(FIXTURE.as_bytes()).unwrap();
        assert_eq!((read.summary.node_id.0, read.summary.metadata_offset), (2, Some(57)));
        assert_eq!(read.files[Path::new("log/0000000000.journal")].bytes, 40_960);
        let written = Manifest::new(read.summary, read.is_stamped, read.files).encode().unwrap();
        assert_eq!(str::from_utf8(&written).unwrap(), FIXTURE);
    }

    #[test]
    fn layout_and_unknown_fields_do_not_matter() {
        let changed = FIXTURE.replace('\n', "\r\n").replacen('{', "\u{feff}{\"later\": 1,", 1);
        assert_eq!(Manifest::decode(changed.as_bytes()), Manifest::decode(FIXTURE.as_bytes()));
    }

    #[test]
    fn every_flipped_bit_is_refused() {
        for bit in 0..FIXTURE.len() * 8 {
            let mut text = FIXTURE.as_bytes().to_vec();
            text[bit / 8] ^= 1 << (bit % 8);
            assert!(Manifest::decode(&text).is_err(), "{}", String::from_utf8_lossy(&text));
        }
    }

    #[test]
    fn paths_outside_the_backup_are_refused() {
        for path in ["../file", "/file", "log/../../file"] {
            let summary = Manifest::decode(FIXTURE.as_bytes()).unwrap().summary;
            let text = Manifest::new(summary, true, [(path.into(), FileSum::default())].into()).encode().unwrap();
            assert!(Manifest::decode(&text).unwrap_err().contains("outside the backup"));
        }
    }
}
