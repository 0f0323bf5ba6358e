//! Opens the directories of `log.dirs` after the first, which remembers their paths and ids.
//!
//! | a path that was | and now | is |
//! |---|---|---|
//! | not listed | is empty | formatted |
//! | listed | is empty or unreadable | offline under its old id: the disk may only be unmounted |
//! | listed | holds nothing but [`REPLACED`] | formatted; the old id is gone |
//! | listed | is not listed, but still holds its directory | refused, as a likely mistake |
//!
//! The controller takes the replicas of an id that is gone for wiped. Those of an offline directory
//! stay eligible, so that a partition's last copy can return.

use super::{DataDirectory, DirectoryError, PROPERTIES, Part, Properties};
use crate::error::UnavailableDirectory;
use crate::fs::remove_durably;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The file with which an operator confirms that an empty directory is a new disk.
const REPLACED: &str = ".replaced";

impl DataDirectory {
    /// Locks the directories at the absolute `paths`, and records them in this one. Blocks.
    #[doc(hidden)]
    pub fn open_others(
        &mut self,
        paths: &[PathBuf],
    ) -> Result<Vec<Result<Self, UnavailableDirectory>>, DirectoryError> {
        if self.properties.is_secondary {
            let why = "it holds only partition logs; the metadata directory, or an empty one, must stay \
                       the first of log.dirs";
            return Err(refusal(&self.path, why));
        }
        let mut others = Vec::new();
        let mut listed = BTreeMap::new();
        let mut ids = BTreeSet::from([self.directory_id()]);
        for path in paths {
            let other = self.open_other(path)?;
            let id = other.as_ref().map_or_else(|unavailable| unavailable.id, Self::directory_id);
            if !ids.insert(id) {
                return Err(refusal(path, "it has the id of another of log.dirs; check the mounts, and remove copies"));
            }
            listed.insert(path.display().to_string(), id);
            others.push(other);
        }
        for (path, id) in &self.properties.other_directories {
            let path = Path::new(path);
            let is_ours = |found: Properties| found.directory_id == *id && found.cluster_id.is_some();
            if !ids.contains(id) && read_properties(path).is_some_and(is_ours) {
                let why = "this log directory is missing from log.dirs; list it again or, to discard its replicas, \
                           unmount or rename it";
                return Err(refusal(path, why));
            }
        }
        if listed != self.properties.other_directories {
            self.change(|properties| properties.other_directories = listed)?;
        }
        Ok(others)
    }

    fn open_other(&self, path: &Path) -> Result<Result<Self, UnavailableDirectory>, DirectoryError> {
        let known = self.properties.other_directories.iter().find(|(known, _)| Path::new(known) == path);
        let marker = path.join(REPLACED);
        if let Some((_, &id)) = known
            && !path.join(PROPERTIES).exists()
            && !marker.exists()
        {
            let cause = format!(
                "it has no {PROPERTIES}; mount its disk or, if that was replaced, create the file {}; then restart \
                 this node",
                marker.display()
            );
            return Ok(Err(UnavailableDirectory { id, cause }));
        }
        let mut other = match (Self::open(path, self.properties.node_id), known) {
            (Err(error @ (DirectoryError::Io { .. } | DirectoryError::Damaged { .. })), Some((_, &id))) => {
                return Ok(Err(UnavailableDirectory { id, cause: error.to_string() }));
            }
            (opened, _) => opened?,
        };
        if other.has_had(Part::MetadataLog) || !other.properties.other_directories.is_empty() {
            return Err(refusal(path, "it holds this node's metadata, so it must stay the first of log.dirs"));
        }
        if !other.properties.is_secondary {
            other.change(|properties| properties.is_secondary = true)?;
        }
        if marker.exists() {
            remove_durably(&marker).map_err(|source| DirectoryError::Io { path: marker, source })?;
        }
        Ok(Ok(other))
    }

    /// The node's other log directories, if `path` is its first. Takes no lock. Blocks.
    #[doc(hidden)]
    pub fn other_paths(path: &Path) -> Vec<PathBuf> {
        read_properties(path)
            .into_iter()
            .flat_map(|found| found.other_directories.into_keys())
            .map(PathBuf::from)
            .collect()
    }
}

fn read_properties(path: &Path) -> Option<Properties> {
    serde_json::from_slice(&fs::read(path.join(PROPERTIES)).ok()?).ok()
}

fn refusal(path: &Path, why: &str) -> DirectoryError {
    DirectoryError::Io { path: path.to_owned(), source: io::Error::other(why) }
}
