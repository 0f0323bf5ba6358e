//! The file that `rookery restore` leaves in a data directory until the node has caught up.
//!
//! While it exists, a voter waits for all other voters, and a broker permits an unclean election
//! where no complete replica remains.
//!
//! Invariant: a restore ends once. A marker that returned after a power loss would permit an
//! unclean election that the operator has not accepted.

use super::blocking;
use super::fs::remove_durably;
use rookery_base::stalls::{Kind, Stalls, Work};
use std::path::{Path, PathBuf};

pub(super) const RESTORED: &str = "restored.json";

pub struct RestoreMarker(PathBuf);

impl RestoreMarker {
    pub fn find(data_dir: &Path) -> Option<Self> {
        let path = data_dir.join(RESTORED);
        path.exists().then_some(Self(path))
    }

    /// Returns whether the removal is durable. A failure is reported as a stall.
    pub async fn remove(&self, stalls: &Stalls) -> bool {
        let work = Work::new(Kind::Storage, format!("remove {}", self.0.display()));
        let path = self.0.clone();
        let Some(removed) = blocking(move || remove_durably(&path)).await else { return false };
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
