//! The file that `rookery restore` leaves in a data directory until the node has caught up.
//!
//! While it exists, a metadata quorum voter waits for all other voters, and a broker permits an
//! unclean election where no complete replica remains.
//!
//! Invariant: a restore ends once. A marker that returned after a power loss would permit an
//! unclean election that the operator has not accepted.

use super::blocking;
use super::fs::remove_durably;
use rookery_base::stalls::{Kind, Stalls, Work};
use std::path::{Path, PathBuf};

pub(super) const RESTORED: &str = "restored.json";
/// Left by `rookery salvage`, which rebuilds a damaged index, after a loss. It has the same effect
/// on a broker, and none on a voter.
pub(super) const SALVAGED: &str = "log.salvaged";
/// Left by an open that finds synced data missing, so that a salvage can accept the loss later. It
/// permits nothing, and is removed with the others.
pub(super) const DROPPED: &str = "log.dropped";

pub struct RestoreMarker {
    paths: Vec<PathBuf>,
    /// Whether each of the directories that were searched has the file.
    pub restored: Vec<bool>,
}

impl RestoreMarker {
    pub fn find(data_dir: &Path) -> Option<Self> {
        Self::of_files(&[data_dir.to_owned()], &[RESTORED])
    }

    /// One marker for those of `directories` that were restored or salvaged, or have lost data.
    pub fn find_in(directories: &[PathBuf]) -> Option<Self> {
        Self::of_files(directories, &[RESTORED, SALVAGED, DROPPED])
    }

    fn of_files(directories: &[PathBuf], names: &[&str]) -> Option<Self> {
        let files = directories.iter().flat_map(|directory| names.iter().map(|name| directory.join(name)));
        let paths: Vec<_> = files.filter(|path| path.exists()).collect();
        let has_file =
            |directory: &PathBuf| [RESTORED, SALVAGED].iter().any(|name| paths.contains(&directory.join(name)));
        let restored = directories.iter().map(has_file).collect();
        (!paths.is_empty()).then_some(Self { paths, restored })
    }

    pub fn directory_count(&self) -> usize {
        self.restored.iter().filter(|is_restored| **is_restored).count()
    }

    /// Removes the marker's files, and returns whether that is durable. A failure is reported to
    /// `stalls`, the node's list of work that keeps failing.
    pub async fn remove(&self, stalls: &Stalls) -> bool {
        let work = Work::new(Kind::Storage, format!("remove {}", self.paths[0].display()));
        let paths = self.paths.clone();
        let remove = move || paths.iter().try_for_each(|path| remove_durably(path));
        let Some(removed) = blocking(remove).await else { return false };
        match &removed {
            Ok(()) => stalls.clear(work),
            Err(error) => stalls.failed(work, error),
        }
        removed.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[tokio::test]
    async fn a_restore_ends_only_once_the_directory_is_synced() {
        let temp = tempfile::tempdir().unwrap();
        let [data_dir, elsewhere] = ["data", "elsewhere"].map(|name| temp.path().join(name));
        fs::create_dir(&data_dir).unwrap();
        fs::write(data_dir.join(RESTORED), "{}").unwrap();
        let marker = RestoreMarker::find(&data_dir).unwrap();
        let stalls = Stalls::default();

        fs::rename(&data_dir, &elsewhere).unwrap();
        assert!(!marker.remove(&stalls).await);
        fs::rename(&elsewhere, &data_dir).unwrap();
        assert!(marker.remove(&stalls).await);
        assert!(RestoreMarker::find(&data_dir).is_none());
    }
}
